package reqtrace

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func TestACoverKeepsFoldersApart(t *testing.T) {
	var c cover
	for i := range 300 {
		for _, folder := range []string{"team/", "app/new/", "app/old/", ""} {
			c.add(fmt.Sprint(folder, "k", i))
		}
	}
	if want := []string{"app/new/k", "app/old/k", "k", "team/k"}; !slices.Equal(c.prefixes, want) {
		t.Errorf("the prefixes are %q, want %q", c.prefixes, want)
	}
}

func TestACoverOfManyFoldersIsSmallAndHasEachName(t *testing.T) {
	var c cover
	var names []string
	for _, i := range rand.New(rand.NewPCG(1, 2)).Perm(2000) {
		names = append(names, fmt.Sprintf("%s/%c%d/key", []string{"hosts", "users"}[i%2], 'à'+i%3, i))
		c.add(names[len(names)-1])
	}
	if list, _ := json.Marshal(c.prefixes); len(list) > maxCoverBytes+len("[]") {
		t.Errorf("the prefixes take %d bytes", len(list))
	}
	covers := func(name string) bool {
		return slices.ContainsFunc(c.prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	}
	for _, name := range names {
		if !covers(name) {
			t.Fatalf("%q don't cover %q", c.prefixes, name)
		}
	}
	if covers("app/db/password") || covers("users/admin") {
		t.Errorf("%q cover other folders", c.prefixes)
	}
}
