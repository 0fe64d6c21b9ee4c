package wire

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
)

// A codec writes the fields of a message, or reads them into a message that is still zero. So each
// message names its fields only once, in the order in which they travel. Writing changes no field,
// since several connections may write the same Request at a time.
type codec struct {
	buf   []byte // encoded output, or the input that remains to be decoded
	value []byte // encoding: value of the last record, sent after buf without a copy

	reading bool
	owned   bool        // decoding: buf isn't shared, so values may alias it
	known   replicaSets // decoding: cache of replica sets seen before
	err     error       // decoding: the first error, after which no field is read
}

// replicaSets are those that came over one connection, by their encoding. Nearly all requests name
// one of the same few.
type replicaSets map[string]*placement.ReplicaSet

const maxReplicaSets = 2048 // bounds the cache, at about two per slot; it is cleared when full

func (c *codec) fail(err error) {
	if c.err == nil {
		c.buf, c.err = nil, err
	}
}

// end returns what was wrong with a message, nil if it was read to its end.
func (c *codec) end() error {
	if len(c.buf) > 0 {
		c.fail(errMalformed)
	}
	return c.err
}

// take reads the next n bytes, which still belong to buf. It returns nil if there are fewer.
func (c *codec) take(n int) []byte {
	if uint(n) > uint(len(c.buf)) {
		c.fail(errMalformed)
		return nil
	}
	next := c.buf[:n:n]
	c.buf = c.buf[n:]
	return next
}

func (c *codec) uint8(v *uint8) {
	if !c.reading {
		c.buf = append(c.buf, *v)
	} else if b := c.take(1); b != nil {
		*v = b[0]
	}
}

func (c *codec) uint16(v *int) {
	if !c.reading {
		c.buf = binary.LittleEndian.AppendUint16(c.buf, uint16(*v))
	} else if b := c.take(2); b != nil {
		*v = int(binary.LittleEndian.Uint16(b))
	}
}

func (c *codec) uint64(v *uint64) {
	if !c.reading {
		c.buf = binary.LittleEndian.AppendUint64(c.buf, *v)
	} else if b := c.take(8); b != nil {
		*v = binary.LittleEndian.Uint64(b)
	}
}

func (c *codec) int64(v *int64) {
	bits := uint64(*v)
	if c.uint64(&bits); c.reading {
		*v = int64(bits)
	}
}

func (c *codec) duration(d *time.Duration) { c.int64((*int64)(d)) }

// optional returns the member that p points to. A reader gets a new one to fill.
func optional[T any](c *codec, p **T) *T {
	if c.reading {
		*p = new(T)
	}
	return *p
}

func (c *codec) version(v *record.Version) {
	c.uint64(&v.HLC)
	c.uint64(&v.Writer)
}

func (c *codec) cursor(v *Cursor) {
	c.uint64(&v.Feed)
	c.uint64(&v.Seq)
}

// flags are up to eight bits of one byte.
func (c *codec) flags(flags ...*bool) {
	var bits uint8
	if !c.reading {
		for i, flag := range flags {
			if *flag {
				bits |= 1 << i
			}
		}
		c.buf = append(c.buf, bits)
		return
	}
	c.uint8(&bits)
	for i := 0; bits>>i != 0 && i < len(flags); i++ { // usually no flag is set
		*flags[i] = bits&(1<<i) != 0
	}
	if bits>>len(flags) != 0 { // an unknown flag announces fields that would be lost
		c.fail(errUnknownFlag)
	}
}

// string has its length before it, in two bytes.
func (c *codec) string(s *string) {
	if !c.reading {
		c.buf = append(binary.LittleEndian.AppendUint16(c.buf, uint16(len(*s))), *s...)
		return
	}
	var n int
	c.uint16(&n)
	*s = string(c.take(n))
}

// list has the number of its items before it, in two bytes. If there are more than `most`, none is
// read.
func list[T any](c *codec, items *[]T, most int, tooMany error, item func(*T)) {
	n := len(*items)
	if c.uint16(&n); c.reading && n > most {
		c.fail(tooMany)
	}
	if c.reading && c.err == nil && n > 1 {
		const least = 16                                   // minimum bytes per item in a long list
		*items = make([]T, 0, min(n, 16+len(c.buf)/least)) // n is untrusted input
	}
	for i := 0; i < n && c.err == nil; i++ {
		if c.reading {
			*items = append(*items, *new(T))
		}
		item(&(*items)[i])
	}
}

// record has all of r but its key.
func (c *codec) record(r *record.Record) {
	origin, ballot := !r.Origin.IsZero(), !r.Ballot.IsZero()
	flags, expires := r.Flags != 0, r.Expires != 0
	lock := r.Lock != nil
	omitted := r.Omitted != 0 // only in answers to ListOptions.Sizes and Unneeded
	c.flags(&r.Deleted, &r.Derived, &origin, &ballot, &flags, &expires, &lock, &omitted)
	c.version(&r.Version)
	if omitted {
		size := uint64(r.Omitted)
		if c.uint64(&size); c.reading {
			r.Omitted = uint32(size)
		}
	}
	if origin {
		c.version(&r.Origin)
	}
	if ballot {
		c.version(&r.Ballot)
	}
	if flags {
		c.uint64(&r.Flags)
	}
	if expires {
		c.int64(&r.Expires)
	}
	if lock {
		c.lock(optional(c, &r.Lock))
	}
	c.typeAndExtension(r)
	if !c.reading {
		c.buf = binary.LittleEndian.AppendUint32(c.buf, uint32(len(r.Value)))
		c.value = r.Value
		return
	}
	if size := c.take(4); size != nil {
		r.Value = c.take(int(binary.LittleEndian.Uint32(size)))
	}
	if !c.owned {
		r.Value = bytes.Clone(r.Value)
	}
}

// extended is a bit in the length of a record's type, which is at most MaxType. It says that the members of version 12
// follow, since the record's first byte has no flag left for them.
const extended = 1 << 15

// typeAndExtension has the type of r, and then a second byte of flags with their members, unless none is set.
func (c *codec) typeAndExtension(r *record.Record) {
	created, length := r.Created != 0, len(r.Type)
	if created {
		length |= extended
	}
	c.uint16(&length)
	if c.reading {
		r.Type = string(c.take(length &^ extended))
	} else {
		c.buf = append(c.buf, r.Type...)
	}
	if length&extended != 0 {
		c.flags(&created)
	}
	if created {
		c.uint64(&r.Created)
	}
}

func (c *codec) lock(l *record.Lock) {
	pending := !l.Pending.IsZero()
	if c.flags(&l.Delete, &pending); pending {
		c.version(&l.Pending)
	}
	c.string(&l.Session)
	c.uint64(&l.Index)
	c.duration(&l.Delay)
	c.int64(&l.Until)
}

func (c *codec) parent(p *lineage.Parent) {
	c.flags(&p.Derived)
	c.version(&p.Version)
}

// valueInPlace writes the value of the last record, since other fields follow.
func (c *codec) valueInPlace() { c.buf, c.value = append(c.buf, c.value...), nil }

// replicaSet has the length of its encoding before it, in two bytes. nil has no bytes.
func (c *codec) replicaSet(set **placement.ReplicaSet) {
	if !c.reading {
		start := len(c.buf)
		c.buf = append(c.buf, 0, 0)
		if *set != nil {
			c.nodes(*set)
		}
		binary.LittleEndian.PutUint16(c.buf[start:], uint16(len(c.buf)-start-2))
		return
	}
	var size int
	c.uint16(&size)
	encoded := c.take(size)
	if len(encoded) == 0 {
		return
	}
	if *set = c.known[string(encoded)]; *set != nil {
		return
	}
	*set = new(placement.ReplicaSet)
	inner := codec{buf: encoded, reading: true}
	inner.nodes(*set)
	if err := cmp.Or(inner.end(), checkReplicaSet(*set)); err != nil {
		c.fail(err)
		return
	}
	if len(c.known) >= maxReplicaSets {
		clear(c.known)
	}
	c.known[string(encoded)] = *set
}

func (c *codec) nodes(set *placement.ReplicaSet) {
	c.uint64(&set.Epoch)
	n := uint8(len(set.Nodes))
	if c.uint8(&n); c.reading {
		set.Nodes = make([]string, n)
	}
	for i := range set.Nodes {
		length := uint8(len(set.Nodes[i]))
		if c.uint8(&length); c.reading {
			set.Nodes[i] = string(c.take(int(length)))
		} else {
			c.buf = append(c.buf, set.Nodes[i]...)
		}
	}
}
