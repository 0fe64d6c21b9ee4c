package backups

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"
)

// This file says when the last name in a place may not be the best backup. It goes by names, sizes and labels, which are
// known of encrypted backups too.

const (
	// maxDateAhead is how far a backup's name may lie ahead of the clock without suspicion.
	maxDateAhead = time.Hour
	// doubtTimeout bounds the reads for Doubts, which keep a restore waiting. Names and sizes count in any case.
	doubtTimeout = 10 * time.Second
	// sampleSize is how many of the newest backups Doubts looks at first, and how many of the older ones.
	sampleSize = 64
)

// isLarger compares two backups by their keys, or by their bytes if those of b can't be counted.
func (inv *inventory) isLarger(ctx context.Context, b, than *backup) bool {
	return b.keys > inv.keysOf(ctx, than) || (b.keys == 0 && b.size > than.size)
}

// isMuchLarger reports whether b has more than twice the bytes of each of some backups, or twice their keys.
func (inv *inventory) isMuchLarger(ctx context.Context, b *backup, than ...*backup) bool {
	size, keys := int64(0), 0
	for _, other := range than {
		size, keys = max(size, other.size), max(keys, inv.keysOf(ctx, other))
	}
	return b.size > 2*size || (keys > 0 && inv.keysOf(ctx, b) > 2*keys)
}

// larger returns the lastGood of the earlier backups that are much larger than one, then of those that are much larger
// still, and so on. A cluster that was lost and set up again has few keys, so each may be the last before a loss.
func (inv *inventory) larger(ctx context.Context, last *backup) (losses [][]*backup) {
	for than := []*backup{last}; ; than = append(than, last) {
		earlier := inv.all[:slices.Index(inv.all, last)]
		found := inv.lastGood(ctx, earlier, func(b *backup) bool { return inv.isMuchLarger(ctx, b, than...) })
		if found == nil {
			return losses
		}
		losses, last = append(losses, found), found[0]
	}
}

// A series has the backups of one cluster, oldest first.
type series struct {
	origin
	backups []*backup
}

// byCluster groups the backups up to the given one. Its own cluster comes first, then the one before, and so on.
func (inv *inventory) byCluster(ctx context.Context, last *backup) (all []*series) {
	upToLast := inv.all[:slices.Index(inv.all, last)+1]
	inv.openAll(ctx, upToLast)
	for _, b := range slices.Backward(upToLast) {
		o := inv.labelOf(ctx, b).origin
		if b == last && b.label.keys > 0 && o == (origin{}) { // nothing says that it is of an earlier backup's cluster
			o.cluster = math.MaxUint32
		}
		at := slices.IndexFunc(all, func(s *series) bool { return s.mayHaveMade(o, b.time) })
		if at < 0 {
			at, all = len(all), append(all, new(series))
		}
		s := all[at]
		s.origin = origin{cmp.Or(s.cluster, o.cluster), cmp.Or(s.firstBackup, o.firstBackup)}
		s.backups = append(s.backups, b)
	}
	for _, s := range all {
		slices.Reverse(s.backups)
	}
	return all
}

// lastOf returns the lastGood of a series, and then the larger ones, since the cluster may have lost keys before its end.
// It returns nothing if all files of the series are damaged.
func (inv *inventory) lastOf(ctx context.Context, s *series) [][]*backup {
	found := inv.lastGood(ctx, s.backups, func(*backup) bool { return true })
	if found[0].isDamaged {
		return nil
	}
	return append([][]*backup{found}, inv.larger(ctx, found[0])...)
}

// Doubts says what speaks against the backup that Choose has taken, and what to do instead.
func Doubts(ctx context.Context, from Source, now time.Time) (doubts []string) {
	inv, _ := newInventory(ctx, from) // without the list, there is no other backup to name
	at := inv.indexOf(from.Name)
	if at < 0 {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, doubtTimeout)
	defer cancel()
	ahead := slices.IndexFunc(inv.all, func(b *backup) bool { return b.time.After(now.Add(maxDateAhead)) })
	if 0 < ahead && ahead <= at {
		doubts = append(doubts, fmt.Sprintf("%s has a timestamp in the future, so a clock is or was wrong, and %s may "+
			"be newer. %s", from.Name, inv.all[ahead-1].name, nameAdvice))
	}
	inv.all = inv.all[:at+1]
	// Only a doubt needs the labels of all backups, to name the last good one.
	if sample := inv.sample(); len(sample.all) < len(inv.all) && len(sample.doubtsOfSize(limited)) == 0 {
		return doubts
	}
	for _, d := range inv.doubtsOfSize(limited) {
		doubts = append(doubts, d.text+". "+inv.adviceFor(ctx, d.better))
	}
	return doubts
}

// sample returns an inventory of the newest backups, and of the largest in each of some equal parts of the older ones.
func (inv *inventory) sample() *inventory {
	sample := &inventory{from: inv.from}
	older := inv.all[:max(len(inv.all)-sampleSize, 0)]
	for part := range slices.Chunk(older, len(older)/sampleSize+1) {
		sample.all = append(sample.all, slices.MaxFunc(part, func(a, b *backup) int { return cmp.Compare(a.size, b.size) }))
	}
	sample.all = append(sample.all, inv.all[len(older):]...)
	return sample
}

// A doubt says why an earlier backup may be better than the last one.
type doubt struct {
	text   string
	better *backup
}

func (inv *inventory) doubtsOfSize(ctx context.Context) (doubts []doubt) {
	inv.openAll(ctx, inv.all)
	taken := inv.all[len(inv.all)-1]
	losses := inv.larger(ctx, taken)
	for _, before := range losses {
		doubts = append(doubts, doubt{fmt.Sprintf("%s is less than half as large as %s, in keys or bytes, so the cluster may "+
			"have lost keys before it", taken.name, before[0].name), before[0]})
	}
	named := slices.Concat(losses...)
	for _, s := range inv.byCluster(ctx, taken)[1:] {
		for _, found := range inv.lastOf(ctx, s) {
			last := found[0]
			if !slices.Contains(named, last) && inv.isLarger(ctx, last, taken) {
				named = append(named, last)
				doubts = append(doubts, doubt{fmt.Sprintf("%s is of a cluster that was founded anew, and smaller than %s, which "+
					"is of a cluster before it", taken.name, last.name), last})
			}
		}
	}
	return doubts
}

// nameAdvice says how to restore the backup that a doubt names.
const nameAdvice = "To take the other backup, name it as PLACE/NAME"

// adviceFor says how to restore an earlier backup. If its cluster was lost, the change files after it have a later state.
func (inv *inventory) adviceFor(ctx context.Context, b *backup) string {
	next := inv.all[slices.Index(inv.all, b)+1]
	files, _ := listChanges(ctx, inv.from.Place, b.time, next.time) // without the list, there is only the backup
	c := chain{files: chainOf(files)}
	if end := c.reach(b.time); end.After(b.time) && end.Before(next.time) {
		return fmt.Sprintf("To take the other backup with the changes that were saved after it, add -at %s", formatTime(end))
	}
	return nameAdvice
}
