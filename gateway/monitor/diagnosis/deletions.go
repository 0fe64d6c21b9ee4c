package diagnosis

import (
	"fmt"
	"maps"
	"slices"

	"ringkv/hashring/protocol/record"
)

// This file reports the recursive deletes whose tombstones some nodes are still writing. Requests don't wait for those, so
// they change neither the Level nor the Todo of a Status.

// maxDeletions bounds the deletions in a status.
const maxDeletions = 10

// A Deletion is a recursive delete that has committed, and isn't finished.
type Deletion struct {
	// Prefix is nil if the client may not read it.
	Prefix *string `json:"prefix"`
	// Progress is the share of its tombstones that the slowest node has written, from 0 to 1.
	Progress float64 `json:"progress"`
}

// Deletions returns the oldest deletions that nodes have reported. Judge leaves them out, since not every client may see
// their prefixes.
func (f *Facts) Deletions() (deletions []Deletion) {
	byID := map[record.Version]Deletion{}
	for _, d := range f.Copies.Deletions {
		progress := float64(d.Written) / float64(max(d.Keys, 1))
		if known, ok := byID[d.ID]; !ok || progress < known.Progress {
			byID[d.ID] = Deletion{Prefix: &d.Prefix, Progress: progress}
		}
	}
	for _, id := range slices.SortedFunc(maps.Keys(byID), record.Version.Compare) {
		deletions = append(deletions, byID[id])
	}
	return deletions[:min(len(deletions), maxDeletions)]
}

func (d Deletion) sentence() string {
	what := "a folder that your token may not read"
	switch {
	case d.Prefix == nil:
	case *d.Prefix == "":
		what = "all keys"
	default:
		what = fmt.Sprintf("%.200q", *d.Prefix)
	}
	return fmt.Sprintf("Writing the tombstones for the deletion of %s: %d %% done.", what, int(100*d.Progress))
}
