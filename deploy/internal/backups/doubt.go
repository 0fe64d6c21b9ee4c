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

// larger returns the newest backup before the named one that is more than twice as large, then the same for that one,
// and so on. A cluster that was lost and set up again has few keys, so each may be the last good backup before a loss.
func larger(ctx context.Context, in place.Place, all []stored, name string) (names []string) {
	keysOf := func(b stored) int { // 0 if that isn't known
		if b.size > maxSmall {
			return 0
		}
		found, _ := Check(ctx, Source{Place: in, Name: b.name}, nil)
		return found.Keys
	}
	at := indexOf(all, name)
	if at <= 0 {
		return nil
	}
	keys := keysOf(all[at])
	for _, b := range slices.Backward(all[:at]) {
		if b.size > 2*all[at].size || keys > 0 && keysOf(b) > 2*keys {
			return append([]string{b.name}, larger(ctx, in, all, b.name)...)
		}
	}
	return nil
}

// Doubts says what speaks against the backup that Choose has taken. about is its manifest, zero if that isn't known.
func Doubts(ctx context.Context, from Source, about Manifest, now time.Time) (doubts []string) {
	all, _ := list(ctx, from.Place) // without the list, there is no other backup to name
	at := indexOf(all, from.Name)
	if at < 0 {
		return nil
	}
	ahead := slices.IndexFunc(all, func(b stored) bool { return b.time.After(now.Add(maxDateAhead)) })
	if 0 < ahead && ahead <= at {
		doubts = append(doubts, fmt.Sprintf("%s is dated in the future, so a clock is or was wrong, and %s may be newer",
			from.Name, all[ahead-1].name))
	}
	others := larger(ctx, from.Place, all, from.Name)
	for _, other := range others {
		doubts = append(doubts, fmt.Sprintf("%s is less than half as large as %s, so the cluster may have lost keys "+
			"before it", from.Name, other))
	}
	if i := indexOf(all, about.Predecessor); i >= 0 && all[i].size > all[at].size &&
		!slices.Contains(others, about.Predecessor) {
		doubts = append(doubts, fmt.Sprintf("%s is of a cluster that was founded anew, and smaller than %s, the last "+
			"backup of the cluster before it", from.Name, about.Predecessor))
	}
	return doubts
}

func indexOf(all []stored, name string) int {
	return slices.IndexFunc(all, func(b stored) bool { return b.name == name })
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
