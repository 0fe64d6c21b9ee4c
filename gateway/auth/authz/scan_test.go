package authz

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/integration/harness/tier"
)

// A scanned is all that a Scanner has revealed.
type scanned struct {
	names []string
	pages string // all that they reveal
}

// scanAll reads all pages. With a separator, it has the nodes skip subfolders at random.
func scanAll(t *testing.T, s *ConsulStore, c Client, names Range, random *rand.Rand) (all scanned) {
	t.Helper()
	scan := s.Scan(c, names)
	scan.Limit, scan.SkipShown = 1+random.IntN(4), random.IntN(2) == 0
	for page, err := range scan.Pages(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		for i := range page.Len() {
			if strings.Contains(page.Name(i), "secret") {
				t.Fatalf("%+v has the key %q", names, page.Name(i))
			}
			name, _ := names.NameOf(page.Name(i))
			all.names = append(all.names, name)
		}
		all.pages += fmt.Sprintln(page.Len(), page.Filtered, page.FilteredAt, page.Summary, page.Undecided, page.Skipped)
		scan.FirstOnly = !page.Undecided && random.IntN(2) == 0
	}
	return all
}

// For random keys and sizes of pages, a scan shows the names of the readable keys. With a cursor, nothing that it reveals
// depends on where that lies among denied keys.
func TestScansShowWhatTheClientMayRead(t *testing.T) {
	tier.CI(t)
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		rules, keys := acltest.Rules{"": Read}, []string{}
		for range 16 {
			key := fmt.Sprintf("%c%s%d", 'a'+random.IntN(4), []string{"/", "-"}[random.IntN(2)], random.IntN(9))
			if random.IntN(2) == 0 {
				key += "secret"
				rules[key] = "deny"
			}
			keys = append(keys, key)
		}
		slices.Sort(keys)
		keys = slices.Compact(keys)
		s, _ := storeWith(t, keys...)
		c := clientWith(t, rules, nil)
		for _, separator := range []string{"", "/"} {
			revealed := map[string]scanned{} // by the names that are left to show
			for _, after := range append([]string{""}, keys...) {
				names := Range{Separator: separator, After: after}
				first, _ := names.NameOf(after)
				var want []string
				for _, key := range keys {
					if name, _ := names.NameOf(key); key > after && name != first && rules[key] == "" {
						want = append(want, name)
					}
				}
				want = slices.Compact(want)
				got := scanAll(t, s, c, names, rand.New(rand.NewPCG(seed, 1)))
				if !slices.Equal(got.names, want) {
					t.Errorf("seed %d, %+v of %q: %q, want %q", seed, names, keys, got.names, want)
				}
				other, seen := revealed[fmt.Sprint(want)]
				if after == "" {
					continue
				} else if seen && got.pages != other.pages {
					t.Errorf("seed %d, %+v of %q reveals %+v, and an earlier cursor %+v", seed, names, keys, got, other)
				}
				revealed[fmt.Sprint(want)] = got
			}
		}
	}
}
