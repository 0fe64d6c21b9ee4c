package replica

import (
	"sync"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/store"
)

// This file makes the pages of wire.ReadSnapshot. The gateway has checked the snapshots against each other, so a page has no
// ballots, and tombstones only for the slots that the gateway merges.

const (
	// maxWalkedForPage bounds the keys that one page looks at, and so the time for which it keeps its turn.
	maxWalkedForPage = 1 << 15
	// pageKeyBytes is about what a key takes in a page, besides its name and value.
	pageKeyBytes = 24
)

// A pageDraft is a page as far as memory knows it. It encodes names at once, while the CPU has them cached, up to the first key
// that needs the disk.
type pageDraft struct {
	writer *wire.PageWriter
	count  int // all keys of the page
	walked int
	next   string // see wire.SnapshotReport

	keys    []wire.PageKey  // those that aren't encoded yet
	size    int             // their bytes
	onDisk  []store.Listed  // those that have to be read
	places  []int           // their indexes in keys
	records []record.Record // what was read of them
}

var pageDrafts = sync.Pool{New: func() any { return new(pageDraft) }}

func (d *pageDraft) release() {
	clear(d.keys)
	clear(d.onDisk)
	clear(d.records)
	*d = pageDraft{keys: d.keys[:0], onDisk: d.onDisk[:0], places: d.places[:0], records: d.records[:0]}
	pageDrafts.Put(d)
}

func (r *Replica) snapshotPage(q *listQuery) (*wire.SnapshotReport, error) {
	d := pageDrafts.Get().(*pageDraft)
	defer d.release()
	d.writer = new(wire.PageWriter)
	if err := r.walkForPage(q, d); err != nil {
		return nil, err
	}
	if err := r.readForPage(q, d); err != nil {
		return nil, err
	}
	d.writer.Grow(d.size)
	for _, k := range d.keys {
		d.writer.Add(k)
	}
	return &wire.SnapshotReport{Page: d.writer.Bytes(), Next: d.next}, nil
}

// walkForPage adds keys to d until it is full, or the list ends.
func (r *Replica) walkForPage(q *listQuery, d *pageDraft) (failure error) {
	o := q.List.Snapshot
	mostKeys, mostBytes := int(min(o.PageKeys, wire.MaxPageKeys)), int(min(o.PageBytes, wire.MaxPageBytes))
	for position, seeks := q.After, true; seeks && failure == nil; {
		seeks = false
		skipped := 0
		err := r.listAfterDeletions(q, position, func(k store.Listed) bool {
			if k.Key < position { // it is hidden, or in a subfolder that the page has already
				skipped++
				seeks = skipped == seekAfter
				return !seeks
			}
			isFull := d.count >= mostKeys || len(d.writer.Bytes())+d.size >= mostBytes || d.walked >= maxWalkedForPage
			if isFull && d.walked > 0 {
				d.next = position
				return false
			}
			d.walked++
			skipped = 0
			position, failure = d.add(q, &k)
			return failure == nil
		})
		if err != nil {
			return err
		}
	}
	return failure
}

// add adds a key, if the page needs it. It returns the position behind which the page goes on.
func (d *pageDraft) add(q *listQuery, k *store.Listed) (position string, _ error) {
	if record.Hidden(q.Key, k.Key) {
		return record.SkipHidden(q.Key, k.Key), nil
	}
	isMerged := q.List.Snapshot.Merged.Has(k.Slot)
	switch {
	case k.Damaged && !isMerged:
		return "", store.ErrCorrupt
	case k.Damaged || k.Version.IsZero() || (k.Deleted && !isMerged):
		return k.Key, nil
	case k.Deleted:
		d.addName(wire.PageKey{Key: k.Key, Stored: k.Version})
		return k.Key, nil
	}
	subfolder, isNested := wire.Subfolder(k.Key, q.Key, q.List.Separator)
	sendsRecord := !q.HeadOnly && !isNested && (q.List.Sizes || !k.Large)
	if sendsRecord || !k.IsSettled {
		k.SkipValue = !sendsRecord || q.List.Sizes
		d.onDisk, d.places = append(d.onDisk, *k), append(d.places, len(d.keys))
	}
	known := k.Version
	if !k.Origin.IsZero() {
		known = k.Origin
	}
	d.addName(wire.PageKey{Key: k.Key, Stored: k.Version, Known: known})
	if sendsRecord && q.List.Sizes {
		d.size += recordBytes
	} else if sendsRecord {
		d.size += int(k.Place.Size) - len(k.Key) // the line on disk is longer than the record
	}
	if isNested && !isMerged {
		return wire.Behind(subfolder), nil
	}
	return k.Key, nil
}

func (d *pageDraft) addName(k wire.PageKey) {
	d.count++
	if len(d.onDisk) == 0 {
		d.writer.Add(k)
		return
	}
	d.keys = append(d.keys, k)
	d.size += pageKeyBytes + len(k.Key)
}

// readForPage completes the keys that need the disk.
func (r *Replica) readForPage(q *listQuery, d *pageDraft) (err error) {
	d.records = append(d.records, make([]record.Record, len(d.onDisk))...)
	q.from.Read(d.onDisk, func(i int, rec record.Record, failed error) bool {
		if err = failed; err != nil {
			return false
		}
		listed, k := &d.onDisk[i], &d.keys[d.places[i]]
		k.Known = rec.Known()
		_, isNested := wire.Subfolder(k.Key, q.Key, q.List.Separator)
		switch {
		case q.HeadOnly || isNested:
			return true
		case q.List.Sizes:
			rec.Omitted, rec.Value = uint32(rec.Size()), nil
		case listed.SkipValue:
			return true
		}
		rec.Ballot = record.Version{}
		d.records[i] = rec
		k.Record = &d.records[i]
		return true
	})
	return err
}
