package wire

import (
	"slices"
	"time"

	"ringkv/hashring"
)

// A Proof says that a node has every write of some slots that was acknowledged more than Age ago. It counts only for
// the slots that the node holds whole: see SlotHold.
type Proof struct {
	Age   time.Duration
	Slots []int // sorted
}

// ProofAge returns the age of the node's proof for a slot. ok is false if it has sent none.
func (p *SlotReport) ProofAge(slot int) (age time.Duration, ok bool) {
	for _, proof := range p.Proofs {
		if _, found := slices.BinarySearch(proof.Slots, slot); found {
			return proof.Age, true
		}
	}
	return 0, false
}

func (c *codec) proof(p *Proof) {
	c.duration(&p.Age)
	list(c, &p.Slots, hashring.Slots, errMalformed, c.uint16)
}
