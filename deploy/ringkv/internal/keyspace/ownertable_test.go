package keyspace

import (
	"encoding/json"
	"os"
	"slices"
	"testing"
	"time"
)

// releasedTable returns an ownership table that a released gateway has stored.
func releasedTable(t *testing.T, release string) OwnerTable {
	t.Helper()
	value, err := os.ReadFile("../../../../gateway/migration/testdata/" + release + ".json")
	if err != nil {
		t.Fatal(err)
	}
	return ParseOwnerTable(value)
}

func TestOwnerTableReadsWhatGatewaysHaveStored(t *testing.T) {
	for _, tt := range []struct {
		release, adoptedAt, inConsul string
		enforced, pinned             bool
	}{
		{"9779ff6d", "2026-12-27T11:51:10.506564977Z", "returned/, stays/", false, false},
		{"262088aa", "2026-12-30T03:20:25.804205734Z", "returned/, stays/, pinned/", true, true},
		{"33f96a0e", "2026-12-31T06:51:10.50488244Z", "returned/, stays/, pinned/", true, true},
	} {
		t.Run(tt.release, func(t *testing.T) {
			table := releasedTable(t, tt.release)
			owners := table.Owners()
			if want := NewOwnerTable(nil).Format; table.Format != want {
				t.Errorf("the format is %d, and restore writes %d", table.Format, want)
			}
			for key, want := range map[string]folderOwner{"adopted/a/b": {In: InRingkv, Turn: 1},
				"returned/a": {In: InConsul, Turn: 3}, "stays/a": {In: InConsul}, "adopted": {}, "other/a": {}} {
				if got := owners.Of(key); got.In != want.In || got.Turn != want.Turn {
					t.Errorf("%s has the owner %+v, want %+v", key, got, want)
				}
			}
			at, err := time.Parse(time.RFC3339, tt.adoptedAt)
			if got := owners.adoptedAt(at); err != nil || !slices.Equal(got, []string{"adopted/"}) {
				t.Errorf("the folders adopted at %s are %q (%v), want adopted/", tt.adoptedAt, got, err)
			}
			if got := table.DescribeInConsul(""); got != tt.inConsul {
				t.Errorf("Consul has %q, want %q", got, tt.inConsul)
			}
			if table.IsEnforced("stays/a") != tt.enforced || table.IsEnforced("other/a") {
				t.Errorf("the enforced folders are %q", table.Enforced)
			}
			if table.Pins.Match("pinned/a") != tt.pinned || table.Pins.Match("former/a") {
				t.Errorf("the pins are %q", table.Pins)
			}
		})
	}
}

// A restore sends the table back to a gateway, which needs the members that the commands don't know.
func TestOwnerTableKeepsOtherEntriesWhenAFolderIsLeftToConsul(t *testing.T) {
	entries := func(table OwnerTable) (all map[string]json.RawMessage) {
		if err := json.Unmarshal(table.Folders, &all); err != nil {
			t.Fatal(err)
		}
		return all
	}
	stored := releasedTable(t, "262088aa")
	table := NewOwnerTable(stored.Folders)
	table.LeaveToConsul("adopted/")
	if got := table.Owners().Of("adopted/a"); got != (folderOwner{In: InConsul}) {
		t.Errorf("adopted/ has the owner %+v, want Consul", got)
	}
	if got, want := string(entries(table)["returned/"]), string(entries(stored)["returned/"]); got != want {
		t.Errorf("returned/ has the entry %s, want %s", got, want)
	}
}
