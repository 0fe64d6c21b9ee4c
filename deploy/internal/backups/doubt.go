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
// known of encrypted backups too, and by the keys of files that are quickly read.

// maxDateAhead is how far a backup's name may lie ahead of the clock without suspicion.
const maxDateAhead = time.Hour

// maxSmall is the size up to which a file's headers may weigh as much as its keys, which gzip shrinks to a few bytes.
const maxSmall = 4 << 10

// lastLarger returns the newest backup before the named one that is more than twice as large, "" if there is none.
// A cluster that was lost and set up again has few keys, and that one is then its last good backup.
func lastLarger(ctx context.Context, in place.Place, all []stored, name string) string {
	keysOf := func(b stored) int { // 0 if that isn't known
		if b.size > maxSmall {
			return 0
		}
		found, _ := Check(ctx, Source{Place: in, Name: b.name}, nil)
		return found.Keys
	}
	at := slices.IndexFunc(all, func(b stored) bool { return b.name == name })
	if at <= 0 {
		return ""
	}
	keys := keysOf(all[at])
	for _, b := range slices.Backward(all[:at]) {
		if b.size > 2*all[at].size || keys > 0 && keysOf(b) > 2*keys {
			return b.name
		}
	}
	return ""
}

// doubtOf says what speaks against the last of the backups, "" if nothing does.
func doubtOf(ctx context.Context, in place.Place, all []stored, now time.Time) string {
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
	if larger := lastLarger(ctx, in, all, last); larger != "" {
		return fmt.Sprintf("%s is less than half as large as %s, so the cluster may have lost keys before it", last, larger)
	}
	return ""
}

// maxDamaged is how many damaged backups LastOfAnother reads before it gives up.
const maxDamaged = 5

// LastOfAnother returns the newest backup in a place that isn't damaged, unless it says that it is of this cluster. It
// is for a cluster that knows of no backup. It returns "" if there is none, or if the place can't be listed.
func LastOfAnother(ctx context.Context, in place.Place, cluster string) string {
	all, _ := list(ctx, in)
	for _, b := range slices.Backward(all[max(len(all)-maxDamaged, 0):]) {
		found, err := Check(ctx, Source{Place: in, Name: b.name}, nil)
		if _, damaged := errors.AsType[*damageError](err); damaged {
			continue
		} else if cluster != "" && found.About.Cluster == cluster {
			break
		}
		return b.name
	}
	return ""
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
