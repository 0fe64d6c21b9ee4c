package backups

import (
	"encoding/json"
	"reflect"
	"testing"
	"time"

	"ringkv/deploy/internal/place"
)

// Package deploy/ringkv restores the keys of these backups of release 0.5. Retention and the guards of a restore
// depend on their labels and manifests.
func TestManifestsAndLabelsOfAReleasedVersion(t *testing.T) {
	const testdata = "../../ringkv/testdata/backups/"
	keys, err := ReadIdentities(testdata + "identity.txt")
	if err != nil {
		t.Fatal(err)
	}
	first := time.Date(2026, 12, 30, 3, 21, 35, 0, time.UTC)
	for folder, made := range map[string]time.Time{"plain": first, "encrypted": first.Add(time.Second)} {
		t.Run(folder, func(t *testing.T) {
			in, err := place.Open(testdata+"262088aa/"+folder, false)
			if err != nil {
				t.Fatal(err)
			}
			from := Source{Place: in, Identities: keys}
			if err := from.Choose(t.Context()); err != nil {
				t.Fatal(err)
			}
			found, err := Check(t.Context(), from, nil)
			if err != nil || found.Foreign {
				t.Fatalf("Check = %+v, %v, want a backup of ringkv", found, err)
			}
			var owners map[string]struct{ In string }
			if err := json.Unmarshal(found.About.Folders, &owners); err != nil || owners["adopted/"].In != "ringkv" ||
				owners["returned/"].In != "consul" {
				t.Errorf("the manifest has the folders %s (%v), want an adopted and a released one", found.About.Folders, err)
			}
			want := Manifest{Cluster: "ringkv-node:8e8dc8d91e094922", Time: made, Keys: 52, FirstBackup: first,
				InConsul: "returned/, stays/, pinned/", ConsulKeys: []string{"pinned/"}, Folders: found.About.Folders}
			if !reflect.DeepEqual(found.About, want) {
				t.Errorf("the manifest is %+v, want %+v", found.About, want)
			}

			// Retention has no private key.
			inv, err := newInventory(t.Context(), Source{Place: in})
			if err != nil {
				t.Fatal(err)
			}
			b := inv.all[0]
			inv.parse(t.Context(), b)
			if wantLabel := (label{originOf(want), want.Keys, b.size}); b.label != wantLabel || !b.isWhole {
				t.Errorf("retention sees %+v, want a whole backup with the label %v", b, wantLabel)
			}
		})
	}
}
