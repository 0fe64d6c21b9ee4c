//go:build integration && linux

package processes

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// newJWTMethod adds the auth method ci to Consul, and returns a function that logs a team in with the role of its name.
func newJWTMethod(t *testing.T, acl *api.ACL) (login func(team string) *api.ACLToken) {
	check := func(_, _ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(nil, nil, err)
	public, err := x509.MarshalPKIXPublicKey(key.Public())
	check(nil, nil, err)
	check(acl.AuthMethodCreate(&api.ACLAuthMethod{Name: "ci", Type: "jwt", Config: map[string]any{
		"JWTValidationPubKeys": []string{string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: public}))},
		"JWTSupportedAlgs":     []string{"ES256"}, "ClaimMappings": map[string]string{"sub": "team"}}}, nil))
	check(acl.BindingRuleCreate(&api.ACLBindingRule{AuthMethod: "ci", BindType: api.BindingRuleBindTypeRole,
		BindName: "${value.team}"}, nil))
	check(acl.PolicyCreate(&api.ACLPolicy{Name: "app", Rules: `key_prefix "app/" { policy = "write" }`}, nil))
	return func(team string) *api.ACLToken {
		check(acl.RoleCreate(&api.ACLRole{Name: team, Policies: []*api.ACLLink{{Name: "app"}}}, nil))
		encode := base64.RawURLEncoding.EncodeToString
		jwt := encode([]byte(`{"alg":"ES256"}`)) + "." +
			encode(fmt.Appendf(nil, `{"sub":%q,"exp":%d}`, team, time.Now().Add(time.Minute).Unix()))
		hash := sha256.Sum256([]byte(jwt))
		r, s, err := ecdsa.Sign(rand.Reader, key, hash[:])
		check(nil, nil, err)
		jwt += "." + encode(append(r.FillBytes(make([]byte, 32)), s.FillBytes(make([]byte, 32))...))
		token, _, err := acl.Login(&api.ACLLoginParams{AuthMethod: "ci", BearerToken: jwt}, nil)
		check(nil, nil, err)
		return token
	}
}

func TestLoginsHaveTheirOwnNames(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	consul := consultest.StartACL(t)
	env := []string{"RINGKV_TRUST=loopback", "CONSUL_HTTP_TOKEN=" + consultest.Root}
	c := NewCluster(t, Options{Nodes: 1, Replicas: 1, Consul: consul, NodeEnv: env, GatewayEnv: env})
	gateway, login := c.Address(t, "g1"), newJWTMethod(t, consul.Client.ACL())
	for _, team := range []string{"team-a", "team-b"} {
		token := login(team)
		want := token.AccessorID[:8] + " " + team + ` via ci"`
		for _, route := range []string{"/log/app/k", "/top"} {
			load.Eventually(t, patience, route+" names the login of "+team, func() error {
				// The header ends the trust in loopback.
				c.ask(t, gateway, "X-Consul-Token: "+token.SecretID, "PUT /kv/app/k | X-Forwarded-For: 127.0.0.1")
				if r := c.ask(t, gateway, "", "GET "+route); !strings.Contains(r.Text, want) {
					return fmt.Errorf("%s is missing in %v", want, r)
				}
				return nil
			})
		}
	}
}
