package jsonl

import (
	"bufio"
	"bytes"
	"errors"
	"io"
)

const readChunk = 1 << 20

// A Piece is a byte range of a segment, normally one line, together with its decoded form. A piece
// that is neither OK nor Dropped is damaged. If it is HeadOK, the key or slot of the damaged line is known.
type Piece struct {
	Line
	Raw  []byte // valid until the next piece is read
	Off  int64
	Size int
}

// End returns the offset of the first byte after the piece.
func (p *Piece) End() int64 { return p.Off + int64(p.Size) }

// A Reader iterates over the lines of a file.
type Reader struct {
	in     *bufio.Reader
	off    int64  // offset of the piece that Next will return
	size   int64  // where reading ends
	second []byte // a line that was read together with the previous one: see secondLine

	omitsValues bool
}

// NewReader returns a reader of the bytes of f between the offsets from and size.
func NewReader(f io.ReaderAt, from, size int64) *Reader {
	section, chunk := io.NewSectionReader(f, from, size-from), min(readChunk, size-from)
	return &Reader{in: bufio.NewReaderSize(section, int(chunk)), off: from, size: size}
}

// WithoutValues makes l return Line.OmittedSize in place of the values of records, and returns l. Checksums are still
// checked. Decoding the values would be most of the work for large ones.
func (l *Reader) WithoutValues() *Reader {
	l.omitsValues = true
	return l
}

// Next returns the next line, with its line end unless the file ends before it. At the end it
// returns io.EOF. Any other error is the disk's.
func (l *Reader) Next() (Piece, error) {
	raw := l.second
	if l.second = nil; raw == nil {
		var err error
		if raw, err = l.read(); err != nil {
			return Piece{}, err
		}
	}
	p := Piece{Raw: raw, Off: l.off}
	// A line without its end is torn, whatever it says.
	if body, whole := bytes.CutSuffix(raw, []byte{'\n'}); whole {
		p.Line = decode(body, l.omitsValues)
	}
	if n := secondLine(&p); n > 0 {
		p.Raw, l.second = raw[:n], raw[n:]
		p.Line = Decode(raw[:n-1])
		p.OK = false
	}
	p.Size = len(p.Raw)
	l.off += int64(p.Size)
	return p, nil
}

func (l *Reader) read() ([]byte, error) {
	raw, err := l.in.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		long := bytes.Clone(raw)
		raw, err = l.in.ReadBytes('\n')
		raw = append(long, raw...)
	}
	switch {
	case !errors.Is(err, io.EOF):
		return raw, err
	case l.off+int64(len(raw)) < l.size: // the file has become shorter
		return nil, io.ErrUnexpectedEOF
	case len(raw) == 0:
		return nil, io.EOF
	}
	return raw, nil
}

// secondLine returns where the second of two lines begins that have become one, because the line
// end between them is damaged. It returns 0 if that isn't so.
func secondLine(p *Piece) int {
	if p.OK || p.Dropped || p.Kind == KindForeign {
		return 0
	}
	for n := 2; n < len(p.Raw); n++ {
		i := bytes.Index(p.Raw[n:], []byte(`{"`))
		if i < 0 {
			return 0
		}
		n += i
		body, whole := bytes.CutSuffix(p.Raw[n:], []byte{'\n'})
		if !whole || p.Raw[n-2] != '}' {
			continue
		}
		if l := Decode(body); l.OK || l.Dropped {
			return n
		}
	}
	return 0
}
