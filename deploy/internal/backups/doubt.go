package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"
)

// This file says when the last name in a place may not be the best backup. It goes by names, sizes and labels, which are
// known of encrypted backups too.

const (
	// maxDateAhead is how far a backup's name may lie ahead of the clock without suspicion.
	maxDateAhead = time.Hour
	// maxCounted bounds the bytes that are read to count the keys of backups without a label.
	maxCounted = 16 << 20
	// doubtTimeout bounds the reads for Doubts, which keep a restore waiting. Names and sizes count in any case.
	doubtTimeout = 10 * time.Second
)

// An inventory has the backups of a place, and reads what it needs of each, once.
type inventory struct {
	from    Source    // the place and the private keys; Name is ignored
	all     []*backup // oldest first
	counted int64     // see maxCounted
	err     error     // the first failure of a read that may succeed another time
}

// A backup is what an inventory knows of a file.
type backup struct {
	stored
	label              label
	keys               int    // 0 if that isn't known
	cluster            string // known only after a check
	isOpened, isParsed bool   // its first bytes, or all of them, have been asked for
	isDamaged          bool
}

func newInventory(ctx context.Context, from Source) (*inventory, error) {
	files, err := list(ctx, from.Place)
	inv := &inventory{from: from}
	for _, file := range files {
		inv.all = append(inv.all, &backup{stored: file})
	}
	return inv, err
}

func (inv *inventory) indexOf(name string) int {
	return slices.IndexFunc(inv.all, func(b *backup) bool { return b.name == name })
}

// noteFailure ignores the errors that would come each time, as for an object in an archive tier of S3.
func (inv *inventory) noteFailure(err error) {
	if !errors.Is(err, fs.ErrPermission) && !errors.Is(err, fs.ErrNotExist) {
		inv.err = cmp.Or(inv.err, err)
	}
}

// keysOf returns the number of keys in a backup, 0 if that can't be had at little cost.
func (inv *inventory) keysOf(ctx context.Context, b *backup) int {
	if b.isOpened || ctx.Err() != nil {
		return b.keys
	}
	var err error
	b.isOpened = true
	if b.label, err = readLabel(ctx, inv.from.Place, b.name); err != nil {
		inv.noteFailure(&readError{Source{Place: inv.from.Place, Name: b.name}, err})
	} else if b.label.keys > 0 {
		b.keys, b.isDamaged = b.label.keys, b.label.size != b.size
	} else if inv.counted+b.size <= maxCounted {
		inv.counted += b.size
		inv.parse(ctx, b)
	}
	return b.keys
}

// parse reads all of a backup, unless it lacks the private key.
func (inv *inventory) parse(ctx context.Context, b *backup) {
	if b.isParsed || b.isDamaged || ctx.Err() != nil {
		return
	}
	found, err := Check(ctx, Source{inv.from.Place, b.name, inv.from.Identities}, nil)
	b.isParsed, b.keys, b.cluster = true, cmp.Or(found.Keys, b.keys), found.About.Cluster
	if _, unread := errors.AsType[*readError](err); unread {
		inv.noteFailure(err)
		b.isDamaged = errors.Is(err, fs.ErrNotExist)
	} else {
		b.isDamaged = err != nil && !errors.Is(err, errNoIdentity) && !errors.Is(err, errWrongIdentity)
	}
}

// lastWhole returns the index of the newest backup before end that matches and isn't known to be damaged. If all
// that match are damaged, it returns the newest of them. It returns -1 if none matches.
func (inv *inventory) lastWhole(ctx context.Context, end int, matches func(*backup) bool) int {
	newest := -1
	for i := end - 1; i >= 0; i-- {
		if b := inv.all[i]; matches(b) {
			inv.keysOf(ctx, b)
			if inv.parse(ctx, b); !b.isDamaged {
				return i
			}
			newest = max(newest, i)
		}
	}
	return newest
}

// isMuchLarger reports whether b has more than twice the bytes or the keys of another backup.
func (inv *inventory) isMuchLarger(ctx context.Context, b, than *backup) bool {
	return b.size > 2*than.size || inv.keysOf(ctx, than) > 0 && inv.keysOf(ctx, b) > 2*than.keys
}

// larger returns the newest backup before the one at an index that is much larger, then the same for that one, and so
// on. A cluster that was lost and set up again has few keys, so each may be the last good backup before a loss.
func (inv *inventory) larger(ctx context.Context, at int) (found []*backup) {
	for at > 0 {
		than := inv.all[at]
		if at = inv.lastWhole(ctx, at, func(b *backup) bool { return inv.isMuchLarger(ctx, b, than) }); at >= 0 {
			found = append(found, inv.all[at])
		}
	}
	return found
}

// predecessor returns the last whole backup of the cluster that used the place before the manifest's, nil if there is none.
func (inv *inventory) predecessor(ctx context.Context, about Manifest) *backup {
	at := inv.lastWhole(ctx, len(inv.all), func(b *backup) bool { return b.time.Before(about.FirstBackup) })
	if at < 0 {
		return nil
	}
	b := inv.all[at]
	if b.isDamaged || b.label.firstBackup == about.FirstBackup.Unix() || b.cluster != "" && b.cluster == about.Cluster {
		return nil
	}
	return b
}

// Doubts says what speaks against the backup that Choose has taken. about is its manifest, zero if that isn't known.
func Doubts(ctx context.Context, from Source, about Manifest, now time.Time) (doubts []string) {
	inv, _ := newInventory(ctx, from) // without the list, there is no other backup to name
	at := inv.indexOf(from.Name)
	if at < 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, doubtTimeout)
	defer cancel()
	ahead := slices.IndexFunc(inv.all, func(b *backup) bool { return b.time.After(now.Add(maxDateAhead)) })
	if 0 < ahead && ahead <= at {
		doubts = append(doubts, fmt.Sprintf("%s is dated in the future, so a clock is or was wrong, and %s may be newer",
			from.Name, inv.all[ahead-1].name))
	}
	taken, others := inv.all[at], inv.larger(ctx, at)
	for _, other := range others {
		doubts = append(doubts, fmt.Sprintf("%s is less than half as large as %s, in keys or bytes, so the cluster may "+
			"have lost keys before it", from.Name, other.name))
	}
	last := inv.predecessor(ctx, about)
	if last == nil || slices.Contains(others, last) {
		return doubts
	}
	if last.keys > about.Keys || last.keys == 0 && last.size > taken.size {
		doubts = append(doubts, fmt.Sprintf("%s is of a cluster that was founded anew, and smaller than %s, the last "+
			"backup of the cluster before it", from.Name, last.name))
	}
	return doubts
}
