package mirror

import (
	"slices"
	"strings"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/capacity"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/protocol/record"
)

// An effect is what some changes would do to the copy. The guards judge that, and not the changes, which may not fit into
// memory.
type effect struct {
	keys       int // the change of checkpoint.Checkpoint.Keys
	newKeys    int
	old, young guardedKeys

	// These are set only during the first copy.
	need       capacity.Need
	changes    int
	valueBytes int64
	// losses are the keys that a new mirror, or Options.Replace, would destroy without the user's consent so far.
	losses    output.Spool[Loss]
	lossCount int
}

// guardedKeys counts keys of the copy that have no TTL.
type guardedKeys struct {
	lost    int // are deleted, or get a TTL
	leftOut int // are deleted since they end with their session, which is no loss
}

func (e *effect) close() {
	if e != nil {
		e.losses.Close()
	}
}

func (r *run) addEffect(e *effect, changes []*change) error {
	e.keys += after(checkpoint.Checkpoint{}, changes).Keys
	var losses []Loss
	for _, c := range changes {
		if !c.before.exists() {
			e.newKeys++
		}
		r.inheritYouth(c)
		if r.young.has(c.key) {
			e.young.add(c)
		} else {
			e.old.add(c)
		}
		if !r.isFirstCopy() {
			continue
		}
		e.addNeed(c)
		if r.isUnconfirmedLoss(c) {
			losses = append(losses, lossOf(c))
		}
	}
	slices.SortFunc(losses, func(a, b Loss) int { return strings.Compare(a.Key, b.Key) })
	e.lossCount += len(losses)
	for _, loss := range losses {
		if err := e.losses.Add(loss); err != nil {
			return err
		}
	}
	return nil
}

func (g *guardedKeys) add(c *change) {
	switch {
	case !c.before.isPermanent():
	case c.endsWithSession():
		g.leftOut++
	case c.isDeletion() || c.expires != 0:
		g.lost++
	}
}

// addNeed counts deletions as room, since they go first once the target is full.
func (e *effect) addNeed(c *change) {
	if e.need == nil {
		e.need = capacity.Need{}
	}
	var before capacity.Bytes
	if c.before.exists() {
		before = capacity.Of(record.Record{Key: c.key, Expires: c.before.expires})
		before.Disk += int64(c.before.valueBytes)
	}
	e.need.Add(c.key, before, capacity.Of(record.Record{Key: c.key, Type: c.contentType, Value: c.value, Expires: c.expires,
		Deleted: c.isDeletion()}))
	e.changes, e.valueBytes = e.changes+1, e.valueBytes+int64(len(c.value))
}
