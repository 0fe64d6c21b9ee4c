package keydir

import "ringkv/hashring"

const (
	digestPages    = 64
	digestsPerPage = hashring.Slots / digestPages
)

// frozenDigests has the digests of all slots at one moment. Its pages never change, so snapshots share them.
type frozenDigests [digestPages]*[digestsPerPage]uint64

// digests has a copy of each table's digest, so that a new snapshot needn't visit 4,096 tables. keyOrder.mu guards it.
type digests struct {
	current [digestPages][digestsPerPage]uint64
	frozen  frozenDigests // a page is nil if it has changed since the last freeze
}

func (d *digests) set(slot int, digest uint64) {
	page := slot / digestsPerPage
	d.current[page][slot%digestsPerPage] = digest
	d.frozen[page] = nil
}

// freeze returns the present digests. It copies only the pages that have changed since the last call.
func (d *digests) freeze() frozenDigests {
	for page := range d.frozen {
		if d.frozen[page] == nil {
			d.frozen[page] = new(d.current[page])
		}
	}
	return d.frozen
}

func (f *frozenDigests) of(slot int) uint64 { return f[slot/digestsPerPage][slot%digestsPerPage] }
