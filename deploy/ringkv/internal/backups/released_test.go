package backups

import (
	"encoding/json"
	"io"
	"reflect"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/blobstore"
	"ringkv/deploy/ringkv/internal/output"
)

// Package deploy/ringkv restores the keys of these backups of releases 0.5 and 0.6. Retention and the guards of a
// restore depend on their labels and manifests.
func TestManifestsAndLabelsOfReleasedVersions(t *testing.T) {
	for _, r := range []releasedBackups{
		{"262088aa", "ringkv-node:8e8dc8d91e094922", 52,
			time.Date(2026, 12, 30, 3, 21, 35, 0, time.UTC), time.Second},
		{"33f96a0e", "ringkv-node:34f21f6564c742b3", 58,
			time.Date(2026, 12, 31, 6, 51, 30, 0, time.UTC), 2 * time.Second},
	} {
		t.Run(r.release, r.check)
	}
}

// releasedBackups describes the plain backup of a release's cluster, and the encrypted one that followed it.
type releasedBackups struct {
	release, cluster string
	keys             int
	first            time.Time
	encryptedAfter   time.Duration
}

func (r releasedBackups) check(t *testing.T) {
	const testdata = "../../testdata/backups/"
	keys, err := ReadIdentities(testdata + "identity.txt")
	if err != nil {
		t.Fatal(err)
	}
	for folder, made := range map[string]time.Time{"plain": r.first, "encrypted": r.first.Add(r.encryptedAfter)} {
		t.Run(folder, func(t *testing.T) {
			in, err := blobstore.Open(&output.Console{Err: io.Discard}, testdata+r.release+"/"+folder, false)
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
			want := Manifest{Cluster: r.cluster, Time: made, Keys: r.keys, FirstBackup: r.first,
				InConsul: "returned/, stays/, pinned/", Shadowed: Pins{"pinned/"}, Folders: found.About.Folders}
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
