package status

import (
	"net/http"
	"slices"

	"ringkv/gateway/monitor/diagnosis"
)

// visibleDeletions returns deletions without the prefixes that the client of r may not read.
func (o *overview) visibleDeletions(r *http.Request, deletions []diagnosis.Deletion) []diagnosis.Deletion {
	if len(deletions) == 0 {
		return nil
	}
	prefixes := map[string]string{}
	for _, d := range deletions {
		prefixes[*d.Prefix] = ""
	}
	delete(prefixes, "")
	readable := readableLocks(o.router, r, prefixes)
	visible := slices.Clone(deletions)
	for i, d := range visible {
		if *d.Prefix != "" && !slices.Contains(readable, *d.Prefix) {
			visible[i].Prefix = nil
		}
	}
	return visible
}
