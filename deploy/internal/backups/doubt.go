package backups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringkv/deploy/internal/place"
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

// LastOfAnother returns the newest backup in a place, unless that is damaged or says that it is of this cluster. It is
// for a cluster that knows of no backup. It returns "" if there is none, or if the place can't be listed.
func LastOfAnother(ctx context.Context, in place.Place, cluster string) string {
	all, err := list(ctx, in)
	if err != nil || len(all) == 0 {
		return ""
	}
	last := all[len(all)-1].name
	found, err := Check(ctx, Source{Place: in, Name: last}, nil)
	if _, damaged := errors.AsType[*damageError](err); damaged || cluster != "" && found.About.Cluster == cluster {
		return ""
	}
	return last
}

// DoubtOfSuccessor says what speaks against a backup whose cluster has replaced another one in the same place, "" if
// nothing does.
func DoubtOfSuccessor(ctx context.Context, from Source, about Manifest) string {
	if about.Predecessor == "" {
		return ""
	}
	all, _ := list(ctx, from.Place) // without the list, there is no other backup to name
	sizes := map[string]int64{}
	for _, b := range all {
		sizes[b.name] = b.size
	}
	if sizes[about.Predecessor] <= sizes[from.Name] {
		return ""
	}
	return fmt.Sprintf("%s is of a cluster that was founded anew, and smaller than %s, the last backup of the cluster "+
		"before it", from.Name, about.Predecessor)
}
