package backups

import (
	"fmt"
	"slices"
	"time"
)

// This file says when the last name in a place may not be the best backup. It goes by names and sizes, which are
// known of encrypted backups too.

// maxDateAhead is how far a backup's name may lie ahead of the clock without suspicion.
const maxDateAhead = time.Hour

// lastLarger returns the newest backup before the named one that is more than twice its size, "" if there is none.
// A cluster that was lost and set up again has few keys, and that one is then its last good backup.
func lastLarger(all []stored, name string) string {
	at := slices.IndexFunc(all, func(b stored) bool { return b.name == name })
	for i := at - 1; i >= 0; i-- {
		if all[i].size > 2*all[at].size {
			return all[i].name
		}
	}
	return ""
}

// doubtOf says what speaks against the last of the backups, "" if nothing does.
func doubtOf(all []stored, now time.Time) string {
	last := all[len(all)-1].name
	for _, b := range slices.Backward(all) {
		if t, _ := timeOf(b.name); t.After(now.Add(maxDateAhead)) {
			continue
		}
		if b.name != last {
			return fmt.Sprintf("%s is dated in the future, so a clock is or was wrong, and %s may be newer", last, b.name)
		}
		break
	}
	if larger := lastLarger(all, last); larger != "" {
		return fmt.Sprintf("%s is less than half as large as %s, so the cluster may have lost keys before it", last, larger)
	}
	return ""
}
