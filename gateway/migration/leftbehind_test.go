package migration_test

import (
	"maps"
	"slices"
	"testing"
)

func TestOnlyFoldersOfOldCopiesAreNamedForDeletion(t *testing.T) {
	for _, tt := range []struct {
		name, flag, before, folder string
		want                       []string
	}{
		{name: "a folder", flag: "*", folder: "app/", want: []string{"app/"}},
		{name: "a part of the folder is in the flag", flag: "app/a/", folder: "app/", want: []string{"app/a/"}},
		{name: "all folders of the flag", flag: "app/,web/", want: []string{"app/", "web/"}},
		{name: "the root has the placement", flag: "*"},
		{name: "keys that weren't copied", flag: "*", before: "app/b/&no-copy", folder: "app/"},
	} {
		inWorld(t, func(w *world) {
			w.inConsul("1", "app/a/k", "app/b/k")
			g := w.gateway(tt.flag)
			if tt.before != "" {
				g.ok("POST /folders?to=ringkv&folder=" + tt.before)
			}
			var res moveResult
			g.ok("POST /folders?to=ringkv&folder=" + tt.folder).decode(&res)
			if res.OldKeys == nil || !slices.Equal(res.OldKeys.Folders, tt.want) {
				t.Errorf("%s: the old keys are %+v, want %q", tt.name, res.OldKeys, tt.want)
			}
		})
	}
}

func TestAdoptedLocks(t *testing.T) {
	inWorld(t, func(w *world) {
		g := w.gateway("app/,web/")
		g.AdoptedLocks(func() map[string]string {
			t.Error("the nodes are asked although no folder is adopted")
			return nil
		})
		g.ok(`PUT /v1/txn [{"KV":{"Verb":"lock","Key":"app/core/lock","Session":"s"}}]`)
		g.ok(adoptApp)
		w.pin("app/pinned/")
		want := map[string]string{"app/core/lock": "", "app/l": "a"}
		for flag, g := range map[string]*gateway{"with": g, "without": w.gateway("")} {
			got := g.AdoptedLocks(func() map[string]string {
				return map[string]string{"app/l": "a", "app/pinned/l": "b", "web/l": "c", "other/l": "d"}
			})
			if !maps.Equal(got, want) {
				t.Errorf("%s -from-consul, the adopted locks are %v, want %v", flag, got, want)
			}
		}
	})
}
