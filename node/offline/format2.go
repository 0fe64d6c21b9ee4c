package offline

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"syscall"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/node/replica"
	"ringkv/node/store"
	"ringkv/node/store/disk"
	"ringkv/node/store/jsonstore"
)

// Segments of format 2 had 1,024 slots, and other names for some members.
const slotsPerOldSlot = hashring.Slots / 1024

// A line2 is a line of format 2.
type line2 struct {
	Key      string
	Key64    []byte `json:"key_base64"`
	Version  record.Version
	Deleted  bool
	Derived  bool
	Type     string
	Type64   []byte `json:"type_base64"`
	Origin   record.Version
	Ballot   record.Version
	Value    string
	Value64  []byte `json:"value_base64"`
	Slot     *int
	Dropped  bool
	Repaired bool
	Sealed   bool
	State    json.RawMessage
	Write    [3]uint64 // [812,3,64] means line 3 of 64 of the 812th write
	CRC      string
}

// A state2 is the State of a line2.
type state2 struct {
	Promised *set2
	Settled  *set2
	History  []*set2
	Floor    record.Version
}

type set2 struct {
	Generation uint64
	Owners     []string
}

func (s *set2) current() *placement.ReplicaSet {
	if s == nil {
		return nil
	}
	return &placement.ReplicaSet{Epoch: s.Generation, Nodes: s.Owners}
}

// A converted store is a copy in the current format, in a temporary directory that Close removes.
type converted struct {
	*jsonstore.Store
	dir string
}

// Close implements store.Store.
func (c *converted) Close() error { return errors.Join(c.Store.Close(), os.RemoveAll(c.dir)) }

// convert copies segments of format 2 into a temporary store. It reports whether nothing is missing.
func convert(files disk.Disk) (_ store.Store, whole bool, err error) {
	dir, err := os.MkdirTemp("", "ringkv-export-")
	if err != nil {
		return nil, false, err
	}
	d, err := disk.OpenOS(dir)
	if err != nil {
		return nil, false, errors.Join(err, os.RemoveAll(dir))
	}
	s, err := jsonstore.Open(d, jsonstore.Options{Manual: true})
	if err != nil {
		return nil, false, errors.Join(err, os.RemoveAll(dir))
	}
	c := &converted{s, dir}
	whole, err = c.fill(files)
	if errors.Is(err, syscall.ENOSPC) {
		err = fmt.Errorf("%w in %s, which has to take a copy of the data: name a larger place in TMPDIR",
			syscall.ENOSPC, os.TempDir())
	}
	if err != nil {
		return nil, false, errors.Join(err, c.Close())
	}
	return c, whole, nil
}

// fill copies all live segments, and reports whether nothing is missing.
func (c *converted) fill(files disk.Disk) (whole bool, err error) {
	names, err := segments(files)
	if err != nil {
		return false, err
	}
	var live []string // excludes segments that compaction replaced but a crash left behind
	from, missing := 0, false
	for _, name := range slices.Backward(names) {
		h, err := readHeader(files, name)
		switch {
		case err != nil:
			return false, err
		case h == nil: // made just before a crash, or damaged: its lines tell
			h = &header{From: max(0, from-1)}
		case from > 0 && h.Segment >= from:
			continue
		case from > 0 && h.Segment < from-1:
			missing = true
		}
		live, from = append(live, name), h.From
	}
	whole = from == 1 && !missing
	for i, name := range slices.Backward(live) {
		lines, complete, err := readLines2(files, name, i == 0)
		if err == nil {
			err = c.apply(lines)
		}
		if err != nil {
			return false, fmt.Errorf("%s: %w", name, err)
		}
		whole = whole && complete
	}
	return whole, nil
}

// readLines2 returns the valid lines of a segment, and whether they include all that were durable.
// The last write to the last segment may be torn, which loses nothing: it was never acknowledged.
func readLines2(files disk.Disk, name string, last bool) (lines []line2, complete bool, err error) {
	f, err := files.Open(name)
	if err != nil {
		return nil, false, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	size, err := f.Size()
	if err != nil {
		return nil, false, err
	}
	in := bufio.NewReaderSize(io.NewSectionReader(f, 0, size), 1<<20)
	header, err := in.ReadBytes('\n')
	compacted := bytes.Contains(header, []byte(`"compacted":true`)) // its lines aren't grouped by write
	whole, torn := 0, false                                         // lines up to the last whole write
	for complete = true; err == nil; {
		var raw []byte
		if raw, err = in.ReadBytes('\n'); err != nil {
			break // a line without a newline is torn
		}
		l, ok := parseLine2(raw)
		switch {
		case l.Sealed:
			complete = complete && !last // a seal means that a next segment exists
			continue
		case !ok:
			torn = true
			continue
		case !compacted && l.Write[1] == 1:
			complete, torn = complete && !torn && whole == len(lines), false
			whole = len(lines)
		}
		lines = append(lines, l)
		if compacted || (l.Write[1] == l.Write[2] && uint64(len(lines)-whole) == l.Write[2]) {
			whole = len(lines)
		}
	}
	if !errors.Is(err, io.EOF) {
		return nil, false, err
	}
	if last {
		return lines[:whole], complete, nil
	}
	return lines, complete && !torn && whole == len(lines), nil
}

func parseLine2(raw []byte) (l line2, ok bool) {
	err := json.Unmarshal(raw, &l)
	l.Key, l.Type = l.Key+string(l.Key64), l.Type+string(l.Type64)
	if len(l.Value64) == 0 {
		l.Value64 = []byte(l.Value)
	}
	return l, err == nil && l.CRC == fmt.Sprintf("%08x", l.sum())
}

// sum is over the members' values, not their JSON text.
func (l *line2) sum() uint32 {
	kind, slot, value := byte('r'), 0, l.Value64
	if l.Slot != nil {
		kind, slot, value = 's', *l.Slot, l.State
		if l.Dropped {
			kind = 'd'
		} else if l.Repaired {
			kind = 'p'
		}
	}
	var bits byte
	for i, set := range []bool{l.Deleted, l.Derived, !l.Origin.IsZero(), !l.Ballot.IsZero()} {
		if set {
			bits |= 1 << i
		}
	}
	order := binary.LittleEndian
	b := order.AppendUint64([]byte{kind, bits}, l.Write[0])
	b = order.AppendUint32(order.AppendUint32(b, uint32(l.Write[1])), uint32(l.Write[2]))
	version := func(v record.Version) { b = order.AppendUint64(order.AppendUint64(b, v.HLC), v.Writer) }
	version(l.Version)
	b = order.AppendUint32(b, uint32(slot))
	b = order.AppendUint32(order.AppendUint32(b, uint32(len(l.Key))), uint32(len(l.Type)))
	for _, v := range []record.Version{l.Origin, l.Ballot} {
		if !v.IsZero() {
			version(v)
		}
	}
	b = append(append(append(b, l.Key...), l.Type...), value...)
	return crc32.Checksum(b, castagnoli)
}

// apply stores the lines of a segment. Drops come first: what they drop lies in earlier segments.
func (c *converted) apply(lines []line2) error {
	var drops, rest store.Batch
	size := 0
	for _, l := range lines {
		if l.Dropped {
			for i := range slotsPerOldSlot {
				drops.Drop = append(drops.Drop, *l.Slot*slotsPerOldSlot+i)
			}
		}
	}
	if err := c.Apply(drops); err != nil {
		return err
	}
	for i, l := range lines {
		switch {
		case l.State != nil:
			state, err := l.state()
			if err != nil {
				return err
			}
			for i := range slotsPerOldSlot {
				slot := *l.Slot*slotsPerOldSlot + i
				rest.Slots = append(rest.Slots, store.SlotState{Slot: slot, State: state})
			}
		case l.Slot == nil:
			rest.Records = append(rest.Records, record.Record{Key: l.Key, Version: l.Version,
				Deleted: l.Deleted, Type: l.Type, Value: l.Value64, Derived: l.Derived,
				Origin: l.Origin, Ballot: l.Ballot})
		}
		if size += len(l.Value64) + len(l.Key); size < 1<<20 && i < len(lines)-1 {
			continue
		}
		if err := c.Apply(rest); err != nil {
			return err
		}
		rest, size = store.Batch{}, 0
	}
	return nil
}

// state returns the state of a slot in the current format.
func (l *line2) state() ([]byte, error) {
	var old state2
	if err := json.Unmarshal(l.State, &old); err != nil {
		return nil, err
	}
	s := replica.State{Promised: old.Promised.current(), InSync: old.Settled.current(),
		Watermark: old.Floor}
	for _, set := range old.History {
		s.History = append(s.History, set.current())
	}
	return json.Marshal(s)
}
