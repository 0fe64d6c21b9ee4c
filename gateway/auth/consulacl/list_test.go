package consulacl

import (
	"errors"
	"fmt"
	"testing"

	"ringkv/integration/harness/consultest"
)

// The Control's own token may read the agent's settings in one case, and not in the other.
func TestListsNeedWhatTheyNeedInARealConsul(t *testing.T) {
	for _, hasPolicy := range []bool{false, true} {
		agent := consultest.StartWith(t, fmt.Sprintf(`acl { enabled = true, default_policy = "deny", `+
			`enable_key_list_policy = %t, tokens { initial_management = %q, default = %[2]q } }`, hasPolicy, consultest.Root))
		token := agent.Grant(`key_prefix "" { policy = "read" } key_prefix "list/" { policy = "list" } ` +
			`key_prefix "list/read/" { policy = "read" } key_prefix "write/" { policy = "write" } key "exact" { policy = "write" }`)
		for _, own := range []string{consultest.Root, token.SecretID} {
			client, err := startControl(t, agent.Addr, own).Client(t.Context(), Request{Token: token.SecretID})
			if err != nil {
				t.Fatal(err)
			}
			for _, prefix := range []string{"", "read/", "list", "list/", "list/a", "list/read/", "write/", "exact"} {
				_, _, inConsul := agent.NewClient(token.SecretID).KV().Keys(prefix, "", nil)
				err := client.MayList(t.Context(), prefix)
				if (err == nil) != (inConsul == nil) || (err != nil && !errors.Is(err, ErrDenied)) {
					t.Errorf("with the policy %v, MayList(%q) = %v, and Consul says %v", hasPolicy, prefix, err, inConsul)
				}
			}
			if err := client.MayList(t.Context(), "list/\xff%20 "); err != nil {
				t.Errorf("with the policy %v, an odd prefix: %v", hasPolicy, err)
			}
		}
	}
}
