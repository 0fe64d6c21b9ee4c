package exposure

import (
	"slices"
	"strings"
	"testing"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/monitor/diagnosis"
)

const chartTrust = "auto,10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,100.64.0.0/10,fc00::/7"

// registered returns the Settings that others read from the registration of a program with this -trust and token.
func registered(t *testing.T, value, token string) Settings {
	t.Helper()
	var trust consulacl.Trust
	if err := trust.Set(value); err != nil {
		t.Fatal(err)
	}
	return ParseMeta(Of(&trust, token).Meta())
}

func summary(openings []diagnosis.Opening) string {
	var parts []string
	for _, o := range openings {
		parts = append(parts, strings.Join(append([]string{o.Cause}, o.Programs...), " "))
	}
	return strings.Join(parts, "; ")
}

func TestFind(t *testing.T) {
	acls, noACLs := &consulacl.Tokenless{ACLs: true}, &consulacl.Tokenless{}
	for _, tt := range []struct {
		name   string
		consul *consulacl.Tokenless
		a, b   string // the -trust of two programs
		token  bool
		want   string
	}{
		{name: "the package with ACLs", consul: acls, a: "auto", b: "loopback", token: true},
		{name: "the package without ACLs", consul: noACLs, a: "auto", b: "auto,10.0.0.0/8"},
		{name: "the chart with ACLs", consul: acls, a: chartTrust, b: "none", token: true},
		{name: "the chart without ACLs", consul: noACLs, a: chartTrust, b: "auto"},
		{name: "the tutorial", consul: noACLs, a: "any", b: "any"},
		{name: "nothing secured", consul: &consulacl.Tokenless{ACLs: true, Write: true}, a: "any", b: "any", token: true},
		{name: "no Consul", a: "loopback", b: "loopback", token: true},
		{name: "trusted hosts", consul: acls, a: "auto", b: "10.0.0.5,10.1.0.0/24,127.0.0.0/8,fd00::/64", token: true},
		{name: "a network that all trust", consul: acls, a: "10.0.0.0/8", b: "10.0.0.0/8", token: true},
		{name: "only mutual TLS", consul: noACLs, a: "auto,0.0.0.0/0", b: "auto,0.0.0.0/0"},
		{name: "auto overrides a range", consul: acls, a: "auto", b: "auto,0.0.0.0/0", token: true},

		{name: "no -trust", consul: noACLs, a: "auto", b: "any", want: "no_trust b"},
		{name: "-trust any beside ACLs", consul: acls, a: "auto", b: "any", token: true, want: "no_trust b"},
		{name: "all addresses", consul: noACLs, a: "auto", b: "auto,0.0.0.0/0", want: "trusts_all b"},
		{name: "all addresses everywhere", consul: acls, a: "2000::/3", b: "0.0.0.0/1, 128.0.0.0/1", token: true,
			want: "trusts_all a b"},
		{name: "a large network", consul: acls, a: "auto", b: "10.0.0.0/16", token: true, want: "trusts_networks b"},
		{name: "ACLs were disabled", consul: noACLs, a: chartTrust, b: "auto", token: true, want: "acls_disabled a b"},
		{name: "default policy allow", consul: &consulacl.Tokenless{ACLs: true, Read: true, Write: true, Register: true},
			a: "auto", b: "auto", want: "anonymous_write"},
		{name: "anonymous reads", consul: &consulacl.Tokenless{ACLs: true, Read: true}, a: "auto", b: "auto", token: true,
			want: "anonymous_read"},
		{name: "registered without a token", consul: acls, a: "auto", b: "auto", want: "default_token a b"},
		{name: "the agent's default token", consul: &consulacl.Tokenless{ACLs: true, Register: true}, a: "auto", b: "auto",
			token: true, want: "default_token a"},
	} {
		token := map[bool]string{true: "secret"}[tt.token]
		a, b := Program{"a", registered(t, tt.a, token)}, Program{"b", registered(t, tt.b, token)}
		found := Find(Facts{Programs: []Program{b, a, b}, Consul: tt.consul, Asker: "a"})
		if got := summary(found); got != tt.want || found == nil {
			t.Errorf("%s: found %q, want %q", tt.name, got, tt.want)
		}
		for _, todo := range Todos(found) {
			if todo.Trouble == "" || todo.Do == "" || strings.Contains(todo.Trouble+todo.Do, "{") {
				t.Errorf("%s: the advice is %+v", tt.name, todo)
			}
		}
	}
}

func TestRedactKeepsOnlyWhatIsPublicAnyway(t *testing.T) {
	var all []diagnosis.Opening
	for _, cause := range []string{trustsAll, noTrust, trustsNetworks, anonymousRead, anonymousWrite, defaultToken} {
		all = append(all, diagnosis.Opening{Cause: cause, Programs: []string{"a"}})
	}
	before := slices.Clone(all)
	public, changed := Redact(all)
	if got, want := summary(public), "no_trust a; anonymous_write a; hidden"; got != want || !changed {
		t.Errorf("a stranger sees %q, want %q", got, want)
	}
	if summary(all) != summary(before) {
		t.Errorf("the shared list has changed to %q", summary(all))
	}
}

func TestAdviceNamesTheProgramsAndTheirUnit(t *testing.T) {
	programs := []string{"node n\x1b1", "node n2", "node n3", "node n4", "node n5", "node n6"}
	todo := Todos([]diagnosis.Opening{{Cause: noTrust, Programs: programs}})[0]
	if !strings.Contains(todo.Trouble, "at node n1, node n2, node n3, node n4, node n5 and 1 more,") ||
		!strings.Contains(todo.Do, "/etc/default/ringkv-node") || strings.Contains(todo.Do, "ringkv-gateway") {
		t.Errorf("the advice is %q", todo)
	}
}
