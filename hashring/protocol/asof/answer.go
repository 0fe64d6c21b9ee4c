package asof

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"

	"ringkv/hashring/protocol/record"
)

// This file has the binary encoding of an Answer. Decoding JSON would take most of the CPU time
// that a gateway spends on a backup.
//
//	answer  | "ringkv past 1\n" | head: s | number of lines: v | line | line | … |
//	line    | flags: v | key: s | version: 16 | origin: 16 | expires: v | size: v | lock: s |
//	        | created: v | type: s | flags of the value: v | value: s |
//
// v is a uvarint, and s is a uvarint with as many bytes behind it. A version is its HLC and its Writer, little-endian.
// Origin, lock and created are present only if the flags say so. The rare and small parts are JSON: the lock, and the
// head, which is a binaryHead.
//
// A new field in a line needs a new flag, which earlier releases reject, or else a new binaryVersion.
const (
	binaryVersion = "1"
	binaryMagic   = "ringkv past " + binaryVersion + "\n"
	minLineBytes  = 23
)

// The flags of a line.
const (
	flagDeleted = 1 << iota
	flagDamaged
	flagOrigin
	flagLock
	flagVoid
	flagCreated
	flagsEnd
)

// A binaryHead is an Answer without its lines.
type binaryHead struct {
	Answer
	// Dropped has the indexes of the lines with Line.Dropped.
	Dropped []int `json:"dropped,omitempty"`
}

// EncodeAnswer encodes a in binary.
func EncodeAnswer(a *Answer) ([]byte, error) {
	withoutLines := binaryHead{Answer: *a}
	withoutLines.Lines = nil
	for i := range a.Lines {
		if a.Lines[i].Dropped {
			withoutLines.Dropped = append(withoutLines.Dropped, i)
		}
	}
	head, err := json.Marshal(&withoutLines)
	if err != nil {
		return nil, err
	}
	size := len(binaryMagic) + len(head) + 2*binary.MaxVarintLen64
	for i := range a.Lines {
		const usualOverhead = 64
		size += usualOverhead + len(a.Lines[i].Key) + len(a.Lines[i].Type) + len(a.Lines[i].Value)
	}
	b := appendSized(append(make([]byte, 0, size), binaryMagic...), head)
	b = binary.AppendUvarint(b, uint64(len(a.Lines)))
	for i := 0; i < len(a.Lines) && err == nil; i++ {
		b, err = appendLine(b, &a.Lines[i])
	}
	return b, err
}

func appendLine(b []byte, l *Line) ([]byte, error) {
	b = binary.AppendUvarint(b, flagIf(l.Deleted, flagDeleted)|flagIf(l.Damaged, flagDamaged)|
		flagIf(!l.Origin.IsZero(), flagOrigin)|flagIf(l.Lock != nil, flagLock)|flagIf(l.Void, flagVoid)|
		flagIf(l.Created != 0, flagCreated))
	b = appendVersion(appendSized(b, l.Key), l.Version)
	if !l.Origin.IsZero() {
		b = appendVersion(b, l.Origin)
	}
	b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(l.Expires)), uint64(l.Size))
	if l.Lock != nil {
		lock, err := json.Marshal(l.Lock)
		if err != nil {
			return nil, err
		}
		b = appendSized(b, lock)
	}
	if l.Created != 0 {
		b = binary.AppendUvarint(b, l.Created)
	}
	return appendSized(binary.AppendUvarint(appendSized(b, l.Type), l.Flags), l.Value), nil
}

func flagIf(set bool, flag uint64) uint64 {
	if set {
		return flag
	}
	return 0
}

func appendSized[T string | []byte](b []byte, text T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(text))), text...)
}

func appendVersion(b []byte, v record.Version) []byte {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, v.HLC), v.Writer)
}

// ParseAnswer decodes what EncodeAnswer encodes. The answer shares no memory with body, so a
// caller that keeps a few lines keeps no more than these.
func ParseAnswer(body []byte) (*Answer, error) {
	head := new(binaryHead)
	a := &head.Answer
	rest, isBinary := bytes.CutPrefix(body, []byte(binaryMagic))
	if !isBinary {
		return nil, errors.New("the answer to a history query has an unknown encoding")
	}
	p := parser{rest: rest}
	p.fail(json.Unmarshal(p.sized(), head))
	a.Lines = nil
	if n := p.uvarint(); n > uint64(len(p.rest)/minLineBytes) {
		p.fail(errShort)
	} else if n > 0 {
		a.Lines = make([]Line, n)
	}
	for i := 0; i < len(a.Lines) && p.err == nil; i++ {
		p.line(&a.Lines[i])
	}
	for _, i := range head.Dropped {
		if i < 0 || i >= len(a.Lines) || !a.Lines[i].Damaged {
			p.fail(errors.New("it calls a line dropped that isn't marked as lacking its value"))
			break
		}
		a.Lines[i].Dropped = true
	}
	if len(p.rest) > 0 {
		p.fail(errors.New("it goes on after its last line"))
	}
	if p.err != nil {
		return nil, fmt.Errorf("the answer to a history query is malformed: %w", p.err)
	}
	return a, nil
}

var errShort = errors.New("it is cut short")

// A parser takes a binary answer apart from its front. After an error, it returns zero values.
type parser struct {
	rest []byte
	err  error // the first one
}

func (p *parser) fail(err error) {
	if p.err == nil && err != nil {
		p.rest, p.err = nil, err
	}
}

func (p *parser) line(l *Line) {
	flags := p.uvarint()
	if flags >= flagsEnd {
		p.fail(errors.New("a line has an unknown flag"))
	}
	l.Deleted, l.Damaged, l.Void = flags&flagDeleted != 0, flags&flagDamaged != 0, flags&flagVoid != 0
	l.Key, l.Version = string(p.sized()), p.version()
	if flags&flagOrigin != 0 {
		l.Origin = p.version()
	}
	l.Expires, l.Size = int64(p.uvarint()), int(p.uvarint())
	if flags&flagLock != 0 {
		l.Lock = new(record.Lock)
		p.fail(json.Unmarshal(p.sized(), l.Lock))
	}
	if flags&flagCreated != 0 {
		l.Created = p.uvarint()
	}
	l.Type, l.Flags, l.Value = bytes.Clone(p.sized()), p.uvarint(), bytes.Clone(p.sized())
}

// take returns the next n bytes, which still belong to the body. No bytes are nil, as JSON has them.
func (p *parser) take(n uint64) (taken []byte) {
	if n > uint64(len(p.rest)) {
		p.fail(errShort)
	} else if n > 0 {
		taken, p.rest = p.rest[:n], p.rest[n:]
	}
	return taken
}

func (p *parser) sized() []byte { return p.take(p.uvarint()) }

func (p *parser) uvarint() uint64 {
	v, n := binary.Uvarint(p.rest)
	if n <= 0 {
		p.fail(errors.New("a number is cut short or too large"))
		return 0
	}
	p.rest = p.rest[n:]
	return v
}

func (p *parser) version() (v record.Version) {
	if b := p.take(16); b != nil {
		v.HLC, v.Writer = binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint64(b[8:])
	}
	return v
}
