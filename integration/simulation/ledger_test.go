package simulation

import (
	"maps"
	"slices"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/integration/harness/oracle"
)

// A ledger keeps the books of disks that were destroyed or damaged: the judge has to know what that
// may have cost. It knows more than any node does. It is guarded by world.mu.
type ledger struct {
	documents []*placement.Document // all since every replica was last in sync
	gone      map[string]bool       // identities of nodes that lost their disk
	left      map[string]bool       // identities of nodes that left in order
	damaged   map[string]bool       // identities of nodes with damage that may not be repaired yet
	losses    []oracle.Op           // of keys that may have lost acknowledged writes
}

func newLedger() ledger {
	return ledger{gone: map[string]bool{}, left: map[string]bool{}, damaged: map[string]bool{}}
}

func (l *ledger) lacks(identity string) bool {
	return l.gone[identity] || l.left[identity] || l.damaged[identity]
}

// lost reports whether writes of the key may be lost.
func (l *ledger) lost(key string) bool {
	return slices.ContainsFunc(l.losses, func(op oracle.Op) bool { return op.Key == key })
}

// lostSlotOf reports whether writes may be lost in the slot of an operation.
func (l *ledger) lostSlotOf(op oracle.Op) bool {
	return slices.ContainsFunc(l.losses, func(loss oracle.Op) bool { return slotOf(loss.Key) == slotOf(op.Key) })
}

// atRisk returns the slots with keys that may lose acknowledged writes if the disks of these
// identities are lost as well. There, a replica set that may still count has lost its majority.
func (w *world) atRisk(identities ...string) (slots []int) {
	sets := w.counting()
	w.mu.Lock()
	defer w.mu.Unlock()
	for slot := range w.trace.slots {
		if slices.ContainsFunc(sets(slot), func(set *placement.ReplicaSet) bool {
			lost := 0
			for _, node := range set.Nodes {
				if w.ledger.lacks(node) || slices.Contains(identities, node) {
					lost++
				}
			}
			return lost > len(set.Nodes)/2
		}) {
			slots = append(slots, slot)
		}
	}
	slices.Sort(slots)
	return slots
}

// counting returns the replica sets of a slot that may still count. Only the newest does if all its
// remaining replicas are in sync. Otherwise, so do all others since they last were.
func (w *world) counting() func(slot int) []*placement.ReplicaSet {
	d, _ := w.consul.stored()
	settled := d != nil && w.unsettledBut(w.without()) == ""
	w.mu.Lock()
	defer w.mu.Unlock()
	if settled && d.Generation == w.highest {
		w.ledger.documents = []*placement.Document{d}
	}
	documents := slices.Clone(w.ledger.documents)
	return func(slot int) (all []*placement.ReplicaSet) {
		for _, d := range documents {
			all = append(all, w.replicaSet(d, slot))
		}
		return all
	}
}

// replicaSet returns the replica set of a slot in d.
func (w *world) replicaSet(d *placement.Document, slot int) *placement.ReplicaSet {
	if known, ok := w.tables.Load(d); ok {
		return known.([]*placement.ReplicaSet)[slot]
	}
	sets := d.ReplicaSets()
	w.tables.Store(d, sets)
	return sets[slot]
}

// without says which identities no longer exist.
func (w *world) without() map[string]bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.ledger.gone)
}

// maySpare reports whether no acknowledged write is lost if the node's disk is lost or damaged.
func (w *world) maySpare(n *node) bool {
	d, _ := w.consul.stored()
	return d != nil && len(d.Nodes) >= d.Replicas && w.unsettled() == "" &&
		len(w.atRisk(n.identity())) == 0
}

// lose enters into the books that the disks of these nodes are gone, and what that may cost.
func (w *world) lose(nodes ...*node) (slots []int) {
	var identities []string
	for _, n := range nodes {
		identities = append(identities, n.identity())
	}
	slots = w.atRisk(identities...)
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, identity := range identities {
		w.ledger.gone[identity] = true
	}
	for _, key := range w.plan.keys {
		if slices.Contains(slots, hashring.SlotOf(key)) {
			w.ledger.losses = append(w.ledger.losses, oracle.Op{
				Client: users + 1, Kind: oracle.Loss, Key: key,
				Call: w.history.Now(), Return: oracle.Never,
			})
		}
	}
	return slots
}

// enter notes one more identity in one of the books.
func (w *world) enter(book map[string]bool, n *node) {
	w.mu.Lock()
	defer w.mu.Unlock()
	book[n.identity()] = true
}

// goneOf returns the identities in the placement d that no longer exist, except those that d gives
// up. Without a placement, the last one that was written says who was there.
func (w *world) goneOf(d *placement.Document) (names []string) {
	forgotten := d == nil // then nobody may know that they were given up already
	if forgotten {
		w.mu.Lock()
		if n := len(w.ledger.documents); n > 0 {
			d = w.ledger.documents[n-1]
		}
		w.mu.Unlock()
	}
	if d == nil {
		return nil
	}
	for identity := range w.without() {
		id, _, _ := cutIdentity(identity)
		if slices.Contains(d.Identities(id), identity) && (forgotten || !d.IsLost(identity)) {
			names = append(names, identity)
		}
	}
	slices.Sort(names)
	return names
}

// onlyDamaged notes that the node's disk is damaged, unless another one may be damaged too.
//
// Say a slot moves, and two of its replicas know that they have lost something, but not what. Then
// nobody can say any more what the slot held. No node knows which disks were damaged at once, so a
// placement may bring any two of them together.
func (w *world) onlyDamaged(n *node) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for other := range w.ledger.damaged {
		if !w.ledger.gone[other] {
			return false
		}
	}
	w.ledger.damaged[n.identity()] = true
	return true
}

// unhurt notes that a node's disk wasn't damaged in the end.
func (w *world) unhurt(n *node) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.ledger.damaged, n.identity())
}

// isDamaged reports whether the node's disk was damaged.
func (n *node) isDamaged() bool {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	return n.w.ledger.damaged[n.identity()]
}
