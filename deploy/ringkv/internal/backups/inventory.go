package backups

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"

	"golang.org/x/sync/errgroup"
)

// maxCounted bounds the bytes that are read to count the keys of backups without a label.
const maxCounted = 16 << 20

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
	keys               int  // 0 if that isn't known
	isOpened, isParsed bool // its first bytes, or all of them, have been asked for
	isWhole, isDamaged bool // neither is set if that isn't known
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
	if !isInaccessible(err) {
		inv.err = cmp.Or(inv.err, err)
	}
}

// labelOf returns the label of a backup. It is zero if there is none, or the file can't be read.
func (inv *inventory) labelOf(ctx context.Context, b *backup) label {
	inv.openAll(ctx, []*backup{b})
	return b.label
}

// openAll reads the labels of some backups, several at a time.
func (inv *inventory) openAll(ctx context.Context, some []*backup) {
	var reads errgroup.Group
	reads.SetLimit(concurrency)
	errs := make([]error, len(some))
	for i, b := range some {
		if b.isOpened || ctx.Err() != nil {
			continue
		}
		b.isOpened = true
		reads.Go(func() error {
			b.label, errs[i] = readLabel(ctx, inv.from.Place, b.name)
			if errs[i] == nil && b.label.keys > 0 {
				b.keys, b.isDamaged = b.label.keys, b.label.size != b.size
			}
			return nil
		})
	}
	_ = reads.Wait() // errs has the failures
	for i, err := range errs {
		if err != nil {
			inv.noteFailure(&readError{Source{Place: inv.from.Place, Name: some[i].name}, err})
		}
	}
}

// keysOf returns the number of keys in a backup, 0 if that can't be had at little cost.
func (inv *inventory) keysOf(ctx context.Context, b *backup) int {
	if inv.labelOf(ctx, b).keys == 0 && !b.isParsed && inv.counted+b.size <= maxCounted {
		inv.counted += b.size
		inv.parse(ctx, b)
	}
	return b.keys
}

// parse reads all of a backup. Without its private key, that takes a label.
func (inv *inventory) parse(ctx context.Context, b *backup) {
	if inv.labelOf(ctx, b); b.isParsed || b.isDamaged || ctx.Err() != nil {
		return
	}
	from := Source{inv.from.Place, b.name, inv.from.Identities}
	found, err := Check(ctx, from, nil)
	b.isParsed, b.isWhole, b.keys = true, err == nil, cmp.Or(found.Keys, b.keys)
	if errors.Is(err, errNoIdentity) || errors.Is(err, errWrongIdentity) {
		if err = nil; b.label.keys > 0 {
			err = checkEncrypted(ctx, from)
			b.isWhole = err == nil
		}
	}
	if _, unread := errors.AsType[*readError](err); unread {
		inv.noteFailure(err)
		b.isDamaged = errors.Is(err, fs.ErrNotExist)
	} else {
		b.isDamaged = err != nil
	}
}

// lastGood returns the newest whole backup among those that match, preceded by all newer ones that can't be verified, such
// as encrypted ones of release 0.4. If all that match are damaged, it returns the newest of them.
func (inv *inventory) lastGood(ctx context.Context, among []*backup, matches func(*backup) bool) (found []*backup) {
	var newest *backup
	for _, b := range slices.Backward(among) {
		if !matches(b) {
			continue
		}
		if inv.parse(ctx, b); !b.isDamaged {
			found = append(found, b)
		}
		if newest = cmp.Or(newest, b); b.isWhole {
			break
		}
	}
	if found == nil && newest != nil {
		return []*backup{newest}
	}
	return found
}
