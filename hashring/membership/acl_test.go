package membership

import (
	"strings"
	"testing"

	"ringkv/integration/harness/consultest"
)

func TestRealConsulWithACLs(t *testing.T) {
	consul := consultest.StartACL(t)
	for _, id := range []string{"a", "b"} {
		enlist(t, consul, id, "1s")
	}
	const (
		service = `service "ringkv-node" { policy = "read" }`
		nodes   = `node_prefix "" { policy = "read" }`
		key     = `key_prefix "ringkv/" { policy = "read" }`
	)
	for right, rules := range map[string]string{
		"node:read": service + key, "service:read": nodes + key, "key:read": service + nodes,
	} {
		s := watchReal(t, consul, consul.Grant(rules).SecretID)
		consultest.Await(t, "what is missing is said: "+right,
			func() bool { return strings.Contains(s.Waits(), right) })
	}
	token := consul.Grant(service + nodes + key)
	s := watchReal(t, consul, token.SecretID)
	consultest.Await(t, "both pass", func() bool { return shown(s.Members.Snapshot()) == "a b" })
	if _, err := consul.Client.ACL().TokenDelete(token.AccessorID, nil); err != nil {
		t.Fatal(err)
	}
	consultest.Await(t, "the token is refused", func() bool { return !s.Outage().IsZero() })
	if got := shown(s.Members.Snapshot()); got != "a b" {
		t.Errorf("after the token was deleted, %q is known, want both as before", got)
	}
}
