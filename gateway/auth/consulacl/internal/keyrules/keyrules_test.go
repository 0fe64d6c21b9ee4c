package keyrules

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func mustParse(t testing.TB, text string) *Policy {
	t.Helper()
	p, err := Parse(text)
	if err != nil {
		t.Fatalf("Parse(%q): %v", text, err)
	}
	return p
}

func TestEverySpellingOfARule(t *testing.T) {
	for _, text := range []string{
		`key_prefix "a/" { policy = "read" } key "a/é" { policy = "deny" }`,
		"# key \"a/b\" { policy = \"deny\" }\r\nkey_prefix \"a/\" {\r\n  policy = \"read\" // why\r\n}\r\n" +
			`/* key "a/b" { policy = "deny" } */ key "a/\u00e9" { policy = "deny" }`,
		`KEY_PREFIX "a/" { Policy = "read" } "key" "a/é" { "policy" = "deny" }`,
		`key_prefix = { "a/" = { policy = "read" } } key { "a/é" { policy = "deny" } }`,
		`acl = "write" service "x" { policy = "write" intentions = "read" } node_prefix "" { policy = "deny" } ` +
			`key_prefix "a/" { policy = "read" } key "a/é" { policy = "write" } key "a/é" { policy = "deny" }`,
		`{"key_prefix": {"a/": {"policy": "read"}}, "key": {"a/\u00e9": {"policy": "deny"}}, "operator": "read"}`,
		` {"key_prefix": [{"a/": [{"policy": "read"}]}], "key": [{"a/é": [{"policy": "deny"}]}]}`,
	} {
		r := Rules{Policies: []*Policy{mustParse(t, text)}, Default: Deny}
		if !r.Allow(Read, "a/b") || r.Allow(List, "a/b") || r.Allow(Read, "a/é") || !r.Allow(Read, "a/é/") || r.Allow(Read, "a") {
			t.Errorf("%s\ngives the rules %+v", text, r.Policies[0])
		}
	}
	for _, text := range []string{"", " \n", "{}", `{"key": {}}`, `mesh = "write"`} {
		if !mustParse(t, text).IsEmpty() {
			t.Errorf("%q has rules on keys", text)
		}
	}
}

var notUnderstood = map[string]string{
	`namespace "team" { key_prefix "" { policy = "deny" } }`:                  unknownKind,
	`partition_prefix "" { key_prefix "" { policy = "deny" } }`:               unknownKind,
	`{"namespace_prefix": {"": {"key": {"a": {"policy": "deny"}}}}}`:          unknownKind,
	`key_regexp "secret.*" { policy = "deny" }`:                               unknownKind,
	`key "secret" { policy = "write" sentinel { code = "main = false" } }`:    badBlock,
	`{"key": {"secret": {"policy": "write", "sentinel": {"code": "false"}}}}`: badBlock,
	`key "secret" { policy = "read" policy = "deny" }`:                        badBlock,
	`key "secret" { until = "noon" }`:                                         badBlock,
	`key "secret" "b" { policy = "deny" }`:                                    badBlock,
	`key "secret" { policy = "DENY" }`:                                        badSpelling,
	`key "secret" { policy = "append" }`:                                      badSpelling,
	`key = "secret"`:                                                          badSyntax,
	`key "secret" { policy = "deny"`:                                          badSyntax,
	`{"key": {"secret\/": {"policy": "deny"}}}`:                               badSyntax,
}

func TestWhatIsNotUnderstoodIsRejected(t *testing.T) {
	for text, want := range notUnderstood {
		p, err := Parse(text)
		if got, ok := errors.AsType[*ParseError](err); !ok || got.Problem != want {
			t.Errorf("Parse(%s) = %+v, %v, want %q", text, p, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for text := range notUnderstood {
		f.Add(text)
	}
	f.Add(`key_prefix "a/" { policy = "read" } key { "a/b" { policy = "deny" } }`)
	f.Fuzz(func(t *testing.T, text string) {
		p, err := Parse(text)
		if _, isParseError := errors.AsType[*ParseError](err); (p == nil) != isParseError {
			t.Fatalf("Parse = %v, %v, want either a policy or a ParseError", p, err)
		} else if p == nil {
			return
		}
		r := Rules{Policies: []*Policy{p}, Default: Write}
		for _, exact := range p.keys {
			if r.Allow(Read, exact.name) != (exact.access != Deny) {
				t.Errorf("the rule %+v doesn't apply", exact)
			}
		}
	})
}

// A plainRule is a rule of the model, which looks at all rules for each key.
type plainRule struct {
	isPrefix bool
	name     string
	policy   string
}

func modelOf(rules []plainRule, key, defaultPolicy string) string {
	precedence := []string{"read", "list", "write", "deny"}
	best, bestRank := defaultPolicy, -1
	for _, r := range rules {
		rank := 4*len(r.name) + slices.Index(precedence, r.policy)
		if !r.isPrefix {
			rank += 4
		}
		if (r.name == key || (r.isPrefix && strings.HasPrefix(key, r.name))) && rank > bestRank {
			best, bestRank = r.policy, rank
		}
	}
	return best
}

func TestRandomRulesAgreeWithAModel(t *testing.T) {
	names := []string{""}
	for i := 0; len(names) < 15; i++ {
		names = append(names, names[i]+"a", names[i]+"b")
	}
	keys := slices.Clone(names) // a key that ends in z stands for all that no rule names
	for _, name := range names {
		keys = append(keys, name+"z")
	}
	granting := map[Access][]string{Read: {"read", "list", "write"}, List: {"list", "write"}, Write: {"write"}}
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		defaultPolicy := []string{"deny", "write"}[random.IntN(2)]
		rules, plain := Rules{Default: accessNames[defaultPolicy]}, []plainRule{}
		for range random.IntN(4) {
			text := ""
			for range random.IntN(6) {
				r := plainRule{random.IntN(3) > 0, names[random.IntN(len(names))],
					[]string{"read", "list", "write", "write", "deny"}[random.IntN(5)]}
				plain = append(plain, r)
				text += fmt.Sprintf("%s %q { policy = %q }\n", map[bool]string{false: "key", true: "key_prefix"}[r.isPrefix], r.name, r.policy)
			}
			rules.Policies = append(rules.Policies, mustParse(t, text))
		}
		for needed, policies := range granting {
			var denied []string
			for _, key := range keys {
				want := slices.Contains(policies, modelOf(plain, key, defaultPolicy))
				if !want {
					denied = append(denied, key)
				}
				if rules.Allow(needed, key) != want {
					t.Fatalf("seed %d: Allow(%d, %q) = %v, with %v and the default %s", seed, needed, key, !want, plain, defaultPolicy)
				}
			}
			for _, prefix := range names {
				want := !slices.ContainsFunc(denied, func(key string) bool { return strings.HasPrefix(key, prefix) })
				if rules.AllowAll(needed, prefix) != want {
					t.Fatalf("seed %d: AllowAll(%d, %q) = %v, with %v and the default %s", seed, needed, prefix, !want, plain, defaultPolicy)
				}
			}
		}
	}
}
