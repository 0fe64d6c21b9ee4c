//go:build integration && linux

package processes

import (
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// mirrorUnitSetting returns the values of a setting of the mirror's unit, from its files in the order of systemd.
func mirrorUnitSetting(t *testing.T, name string) (values []string) {
	for _, file := range []string{"ringkv-mirror@.service", "ringkv-.service.d/common.conf",
		"ringkv-mirror@.service.d/restart.conf"} {
		text := string(read(t, "../../deploy/package/"+file))
		for _, m := range regexp.MustCompile(`(?m)^`+name+`=(.*)`).FindAllStringSubmatch(text, -1) {
			if m[1] == "" {
				values = nil
			}
			values = append(values, strings.Fields(m[1])...)
		}
	}
	return values
}

// The package's unit restarts a mirror after each cause that may pass, and the first start after its end succeeds.
func TestAMirrorResumesAfterAPassingCause(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	pauses := mirrorUnitSetting(t, "RestartSec")
	if seconds, err := strconv.Atoi(pauses[len(pauses)-1]); err != nil || seconds < 10 || seconds > 30 {
		t.Errorf("RestartSec is %v, want a pause that spares the target, and leaves most of a minute", pauses)
	}
	dir := t.TempDir()
	write := func(name string, text []byte) {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	renewCertificate := func() (authority []byte) {
		certificate := newCertificate(t, "gw.dc1")
		key, err := x509.MarshalPKCS8PrivateKey(certificate.PrivateKey)
		if err != nil {
			t.Fatal(err)
		}
		authority = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate.Certificate[0]})
		write("cert", authority)
		write("key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))
		return authority
	}
	write("ca", renewCertificate())
	source := newGuarded(t, "loopback", Options{Nodes: 1, Replicas: 1,
		GatewayEnv: []string{"RINGKV_TLS_CERT_FILE=" + dir + "/cert", "RINGKV_TLS_KEY_FILE=" + dir + "/key"}})
	const rules = `key_prefix "app/" { policy = "read" }`
	token := source.Consul.Grant(rules)
	p := newMirrorPair(t, source, oneNode)
	source.fillApp(t, 100)
	service := p.mirror(t, "g1")
	service.Env = []string{"RINGKV_FROM_TOKEN_FILE=" + dir + "/token", "RINGKV_FROM_CACERT=" + dir + "/ca",
		"RINGKV_FROM_SSL=true", "RINGKV_FROM_TLS_SERVER_NAME=gw.dc1"}
	mirror := startForTest(t, service)
	resumeAfter := func(cause string, end func()) {
		t.Helper()
		status := strconv.Itoa(awaitExit(t, mirror))
		isFinal := status == "0" || slices.Contains(mirrorUnitSetting(t, "RestartPreventExitStatus"), status)
		if isFinal || !strings.Contains(mirror.Tail(1<<10), cause) {
			t.Fatalf("the mirror exits with %s, want a status that the unit restarts, and %q", status, cause)
		}
		end()
		began := time.Now()
		mirror = startForTest(t, service)
		awaitOutput(t, mirror, "Keys: 100")
		t.Logf("%s: up to date %v after the start", cause, time.Since(began))
	}
	resumeAfter("RINGKV_FROM_TOKEN_FILE", func() { write("token", []byte(token.SecretID)) })

	if _, err := source.Consul.Client.ACL().TokenDelete(token.AccessorID, nil); err != nil {
		t.Fatal(err)
	}
	resumeAfter("a valid token", func() { write("token", []byte(source.Consul.Grant(rules).SecretID)) })

	source.Kill(t, "g1")
	write("ca", append(read(t, dir+"/ca"), renewCertificate()...))
	source.Start(t, "g1")
	resumeAfter("certificate", func() { source.WaitWhole(t) })

	client := p.target.consulClient(t, "g1")
	acquire(t, client, &api.KVPair{Key: "app/job/.lock", Session: newSession(t, client, api.SessionBehaviorRelease)})
	resumeAfter("somebody else", func() { p.target.awaitOK(t, "DELETE", "g1", "/v1/kv/app/job/.lock", "") })

	gateway, before := source.Address(t, "g1"), time.Now().UTC().Format(time.RFC3339Nano)
	command(t, program("ringkv"), "rm", "-gateway", gateway, "-r", "-yes", "app/")
	resumeAfter("has lost 100", func() {
		command(t, program("ringkv"), "undo", "-gateway", gateway, "-yes", "-to", before, "app/")
	})

	source.store(t, "g1", load.KeySet{"app/last": "1"})
	p.awaitCheckpoint(t)
	if err := source.appKeys(t).Differences(p.target.appKeys(t)); err != nil {
		t.Error(err)
	}
}
