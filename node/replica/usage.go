package replica

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/usage"
	"ringkv/node/store"
)

// The first node ends a range at one of these. The others hold about as much of it, and give up at
// usageSlack times as much.
const (
	usageKeys  = 16384
	usageNames = 512 << 10 // bytes of folder names in one answer
	usageReads = 8 << 20   // bytes read for one answer, of records whose size the index lacks
	usageSlack = 8
)

var (
	errNotAsPlaced  = errors.New("this node doesn't hold its slots as that placement says")
	errBeingDeleted = errors.New("a recursive delete of some of these keys isn't finished")
)

// Usage adds up the sizes of a range of keys: see package usage. It returns an error unless this
// node is in sync in all slots that the placement gives it.
func (r *Replica) Usage(q usage.Query) (*usage.Answer, error) {
	before := r.standing()
	if !before.knows(q.Generation) || len(before.others) > 0 {
		return nil, errNotAsPlaced
	}
	if len(r.deletions.Standing(q.Prefix)) > 0 { // the index still has its keys
		return nil, errBeingDeleted
	}
	t := &tally{q: q, self: r.self, view: before.view, own: usage.Folder{Name: q.Prefix}}
	if err := errors.Join(r.store.List(q.Prefix, q.After, t.add), t.err); err != nil {
		return nil, err
	}
	r.store.Read(t.unsized, func(i int, rec record.Record, err error) bool {
		if t.err = err; err == nil && rec.Version != t.unsized[i].Version {
			t.answer.Balance++ // the key was written meanwhile, which invalidates the range
		}
		t.folder(t.folderOf[i]).Bytes += int64(len(rec.Value))
		return err == nil
	})
	if t.err != nil {
		return nil, t.err
	}
	if !r.standing().isUnchangedSince(before) {
		return nil, errNotAsPlaced
	}
	if t.own.Keys > 0 {
		t.answer.Folders = slices.Insert(t.answer.Folders, 0, t.own)
	}
	return &t.answer, nil
}

// A tally makes the answer to one query.
type tally struct {
	q    usage.Query
	self string
	view *placement.View

	answer usage.Answer
	own    usage.Folder // totals of the keys directly under the prefix
	shares [hashring.Slots]share
	err    error

	unsized  []store.Listed // keys that are counted, and whose sizes have to be read
	folderOf []int          // folder index of each key in unsized: see folder

	keys, names, reads int // progress towards usageKeys, usageNames and usageReads
}

// A share says what this node does with the keys of a slot.
type share struct {
	known, counts bool
	weight        int8 // factor of a key's fingerprint in the balance
}

func (t *tally) share(slot int) share {
	s := &t.shares[slot]
	if s.known {
		return *s
	}
	asked := make([]string, 0, 8)
	for _, identity := range t.view.ReplicaSet(slot).Nodes {
		if !slices.Contains(t.q.Without, identity) {
			asked = append(asked, identity)
		}
	}
	switch s.known = true; {
	case !slices.Contains(asked, t.self):
	case asked[slot%len(asked)] == t.self:
		s.counts, s.weight = true, int8(len(asked)-1)
	default:
		s.weight = -1
	}
	return *s
}

// add takes in the next key, and reports whether the range goes on.
func (t *tally) add(k store.Listed) bool {
	if !t.q.First && t.q.Until != "" && k.Key > t.q.Until {
		return false
	}
	hidden := record.Hidden(t.q.Prefix, k.Key)
	if k.Damaged && !hidden {
		t.err = fmt.Errorf("%w: %q", store.ErrCorrupt, k.Key)
		return false
	}
	// Tombstones count for nothing: replicas forget them at different times.
	if !k.Deleted && !k.Version.IsZero() && !hidden {
		s := t.share(k.Slot)
		t.answer.Balance += uint64(s.weight) * store.Fingerprint(k.Key, k.Version, false)
		if s.counts {
			t.count(k)
		}
	}
	t.keys++
	switch used := max(t.keys/usageKeys, t.names/usageNames, t.reads/usageReads); {
	case t.q.First && used > 0:
		t.answer.Until = strings.Clone(k.Key)
		return false
	case used >= usageSlack:
		t.err = errors.New("this node holds too much of the range for one answer")
		return false
	}
	return true
}

// count adds a key to its folder.
func (t *tally) count(k store.Listed) {
	at := -1
	if slash := strings.IndexByte(k.Key[len(t.q.Prefix):], '/'); slash >= 0 {
		name, folders := k.Key[:len(t.q.Prefix)+slash+1], t.answer.Folders
		if len(folders) == 0 || folders[len(folders)-1].Name != name { // keys come in order
			t.answer.Folders = append(folders, usage.Folder{Name: strings.Clone(name)})
			t.names += len(name)
		}
		at = len(t.answer.Folders) - 1
	}
	f := t.folder(at)
	f.Keys++
	if k.ValueSize >= 0 {
		f.Bytes += int64(k.ValueSize)
		return
	}
	t.unsized, t.folderOf = append(t.unsized, k), append(t.folderOf, at)
	t.reads += int(k.Place.Size)
}

// folder returns a folder of the answer, and for -1 the prefix itself.
func (t *tally) folder(at int) *usage.Folder {
	if at < 0 {
		return &t.own
	}
	return &t.answer.Folders[at]
}
