package mirror

import (
	"context"
	"iter"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/protocol/record"
)

// This file reads ranges of the copy, of which the mirror keeps nothing. lookup.go reads keys by name.

// A recordReader yields the keys with a prefix that sort behind after, in order.
type recordReader func(ctx context.Context, prefix, after string) iter.Seq2[record.Record, error]

func exportsOf(gateway *client.Client) recordReader {
	return func(ctx context.Context, prefix, after string) iter.Seq2[record.Record, error] {
		return (&client.Export{Gateway: gateway, Prefix: prefix, After: after}).All(ctx)
	}
}

// A keyEntry is a key of the target.
type keyEntry struct {
	key string
	entry
}

// targetKeys reads consecutive ranges of the copy from one export, since the start of an export can take a time that
// grows with the folder. The zero value is closed.
type targetKeys struct {
	next     func() (keyEntry, error, bool)
	stop     func()
	position string    // the end of the last range
	ahead    *keyEntry // a key behind position that next has returned
	written  string    // the highest key that the mirror may have written since the export began
}

// isOpen reports whether the export can go on behind its position.
func (t *targetKeys) isOpen() bool { return t.next != nil && t.written <= t.position }

// in yields the keys of a range, in order.
func (t *targetKeys) in(ctx context.Context, r *run, keys keyRange) iter.Seq2[keyEntry, error] {
	return func(yield func(keyEntry, error) bool) {
		if !t.isOpen() || t.position != keys.after {
			t.close()
			t.next, t.stop = iter.Pull2(entriesOf(ctx, r.targetRecords, r.folder(), keys.after))
		}
		for {
			if t.ahead == nil {
				e, err, more := t.next()
				if err != nil {
					yield(e, err)
					return
				}
				if !more {
					break
				}
				t.ahead = &e
			}
			e := *t.ahead
			if !keys.has(e.key) {
				break
			}
			t.ahead = nil
			if !yield(e, nil) {
				return
			}
		}
		t.position = keys.upTo
		if keys.upTo == "" {
			t.close()
		}
	}
}

// invalidate is called before keys up to some key are written. The export may have read them already.
func (t *targetKeys) invalidate(upTo string) { t.written = max(t.written, upTo) }

func (t *targetKeys) close() {
	if t.stop != nil {
		t.stop()
	}
	*t = targetKeys{}
}

// entriesOf yields the keys of a copy behind after.
func entriesOf(ctx context.Context, read recordReader, of checkpoint.Checkpoint, after string) iter.Seq2[keyEntry, error] {
	return func(yield func(keyEntry, error) bool) {
		for rec, err := range read(ctx, of.Folder, after) {
			if (err != nil || of.Covers(rec.Key)) && !yield(keyEntry{rec.Key, entryOf(rec)}, err) {
				return
			}
		}
	}
}
