package wire

import (
	"bufio"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"sync"
)

// A frame is a header and a payload. Many frames travel in one write.
//
//	length of the payload (4) | its CRC32C (4) | kind (1) | id (8) and body of a request or response
//
// Numbers are little-endian.
const (
	headerSize = 8
	idSize     = 8
	readBuffer = 32 << 10 // read buffer size on the requesting side
	// nodeReadBuffer is smaller, since a node has one for each of thousands of gateways. It holds
	// some 40 requests.
	nodeReadBuffer = 8 << 10
)

// A kind says what a frame is.
type kind uint8

const (
	kindRequest  kind = 1 + iota // gateway or node to node: id, op, body
	kindResponse                 // the answer: id, body
	kindPing                     // to be answered by a pong at once
	kindPong
	kindLeaving  // from a node that shuts down: send nothing new, close once all is answered
	kindGateOpen // from a node: the upgrade to the connection's version is final. The rest is the ID of its cluster
	kindHeld     // from a node: the request with this id waits for a hold
)

var (
	errFrameLength = errors.New("a frame's length is out of bounds")
	errFrameSum    = errors.New("a frame's checksum is wrong")
	errFrameKind   = errors.New("a frame is of an unknown kind")
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A frameReader cuts a stream into frames.
type frameReader struct {
	buffered *bufio.Reader
	max      int // largest accepted payload, in bytes
	used     int // bytes of buffered that the last payload still occupies

	// borrows says that frames of up to pageFrame bytes are read into pooled memory. A page's records are copied out anyway,
	// and a single value is copied instead of its memory being cleared first.
	borrows  bool
	borrowed *[pageFrame]byte // the memory of the last payload; nil if it isn't pooled
}

// pageFrame is room for a page of a list with small values.
const pageFrame = 256 << 10

var pageFrames = sync.Pool{New: func() any { return new([pageFrame]byte) }}

// newFrameReader returns the reader of a node's end.
func newFrameReader(r io.Reader, max int) *frameReader {
	return &frameReader{buffered: bufio.NewReaderSize(r, nodeReadBuffer), max: max}
}

// length waits for the next frame, and returns how long its payload is. The error is io.EOF when
// the stream ends between two frames.
func (f *frameReader) length() (int, error) {
	if _, err := f.buffered.Discard(f.used); err != nil {
		return 0, err
	}
	f.used = 0
	if f.borrowed != nil {
		pageFrames.Put(f.borrowed)
		f.borrowed = nil
	}
	header, err := f.buffered.Peek(headerSize)
	if err != nil {
		return 0, cutShort(len(header), err)
	}
	length := binary.LittleEndian.Uint32(header)
	if length == 0 || int64(length) > int64(f.max) {
		return 0, fmt.Errorf("%w: %d bytes, at most %d are accepted", errFrameLength, length, f.max)
	}
	return int(length), nil
}

// next returns the payload of the next frame. Unless owned is true it is valid until the following
// call only. With idOnly, a long payload takes no memory: all behind its id is left out.
func (f *frameReader) next(idOnly bool) (payload []byte, owned bool, err error) {
	length, err := f.length()
	if err != nil {
		return nil, false, err
	}
	size := headerSize + length
	if size > f.buffered.Size() {
		payload, err = f.long(length, idOnly)
		return payload, f.borrowed == nil, err
	}
	whole, err := f.buffered.Peek(size)
	if err != nil {
		return nil, false, cutShort(len(whole), err)
	}
	f.used, payload = size, whole[headerSize:]
	if crc32.Checksum(payload, castagnoli) != binary.LittleEndian.Uint32(whole[4:]) {
		return nil, false, errFrameSum
	}
	return payload, false, nil
}

// long returns a payload that doesn't fit into the buffer, in borrowed memory or in memory of its own.
func (f *frameReader) long(length int, idOnly bool) ([]byte, error) {
	keep := length
	if idOnly {
		keep = 1 + idSize
	}
	var frame []byte
	if size := headerSize + keep; f.borrows && size <= pageFrame {
		f.borrowed = pageFrames.Get().(*[pageFrame]byte)
		frame = f.borrowed[:size]
	} else {
		frame = make([]byte, size)
	}
	if _, err := io.ReadFull(f.buffered, frame); err != nil {
		return nil, err
	}
	sum := crc32.New(castagnoli)
	_, _ = sum.Write(frame[headerSize:]) // writing to a hash never fails
	if _, err := io.CopyN(sum, f.buffered, int64(length-keep)); err != nil {
		return nil, cutShort(headerSize, err)
	}
	if sum.Sum32() != binary.LittleEndian.Uint32(frame[4:]) {
		return nil, errFrameSum
	}
	return frame[headerSize:], nil
}

// more reports whether a whole frame lies in the buffer already, so that next won't wait.
func (f *frameReader) more() bool {
	rest := f.buffered.Buffered() - f.used
	if rest < headerSize {
		return false
	}
	ahead, _ := f.buffered.Peek(f.used + headerSize) // can't fail: the bytes are buffered
	return uint64(rest) >= headerSize+uint64(binary.LittleEndian.Uint32(ahead[f.used:]))
}

// cutShort turns the end of a stream within a frame into io.ErrUnexpectedEOF.
func cutShort(got int, err error) error {
	if got > 0 && errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// largeValue is from which size on a value goes to the kernel from where it lies. Below, copying it
// is cheaper.
const largeValue = 4 << 10

// A batch is frames that go out together. The zero batch is empty. Large values are not copied into
// it.
type batch struct {
	buf   []byte      // the frames, without large values
	from  int         // offset in buf of the first byte not yet in parts
	parts net.Buffers // frames with large values, and the frames before them
	size  int         // total bytes of all frames
	lent  *[]byte     // the pooled buffer behind buf, if any: see borrow
}

func (b *batch) request(id uint64, req *Request) {
	c := codec{buf: b.begin(kindRequest)}
	c.uint64(&id)
	c.request(req)
	b.end(&c)
}

func (b *batch) response(id uint64, resp *Response) {
	c := codec{buf: b.begin(kindResponse)}
	c.uint64(&id)
	c.response(resp)
	b.end(&c)
}

// signal adds a frame that is its kind alone, or a ping or pong with a note.
func (b *batch) signal(k kind, note ...byte) { b.end(&codec{buf: append(b.begin(k), note...)}) }

// begin returns the memory of the batch, with an empty header and the kind behind its frames.
func (b *batch) begin(k kind) []byte { return append(b.buf, 0, 0, 0, 0, 0, 0, 0, 0, byte(k)) }

// end fills in the header of the frame that c has written, and adds it.
func (b *batch) end(c *codec) {
	if len(c.value) < largeValue {
		c.valueInPlace()
	}
	frame := c.buf[len(b.buf):]
	payload := frame[headerSize:]
	sum := crc32.Update(crc32.Checksum(payload, castagnoli), castagnoli, c.value)
	binary.LittleEndian.PutUint32(frame, uint32(len(payload)+len(c.value)))
	binary.LittleEndian.PutUint32(frame[4:], sum)
	b.buf = c.buf
	b.size += len(frame) + len(c.value)
	if c.value != nil {
		b.parts = append(b.parts, b.buf[b.from:], c.value)
		b.from = len(b.buf)
	}
}

// writeTo writes all of the batch in one call, or goes on where an earlier call ended with an
// error. It returns how many bytes this call has given away.
func (b *batch) writeTo(conn net.Conn) (int64, error) {
	if len(b.parts) == 0 {
		n, err := conn.Write(b.buf[b.from:])
		b.from += n
		return int64(n), err
	}
	if b.from < len(b.buf) {
		b.parts = append(b.parts, b.buf[b.from:])
		b.from = len(b.buf)
	}
	if secure, ok := conn.(*tls.Conn); ok {
		return writeRecords(secure, b.parts)
	}
	return b.parts.WriteTo(conn)
}

// recordSize is how many bytes one record of TLS takes. Each write makes at least one, with a
// system call of its own.
const recordSize = 16 << 10

var records = sync.Pool{New: func() any { return new([recordSize]byte) }}

// writeRecords writes parts so that all records but the last are full. Where there is a whole record
// in one part, it isn't copied.
func writeRecords(conn *tls.Conn, parts net.Buffers) (wrote int64, err error) {
	buf := records.Get().(*[recordSize]byte)
	defer records.Put(buf)
	held := 0
	write := func(b []byte) {
		var n int
		if err == nil && len(b) > 0 {
			n, err = conn.Write(b)
			wrote += int64(n)
		}
	}
	for _, part := range parts {
		for len(part) > 0 && err == nil {
			if held == 0 && len(part) >= recordSize {
				whole := len(part) / recordSize * recordSize
				write(part[:whole])
				part = part[whole:]
				continue
			}
			n := copy(buf[held:], part)
			part, held = part[n:], held+n
			if held == recordSize {
				write(buf[:])
				held = 0
			}
		}
	}
	write(buf[:held])
	return wrote, err
}

// keptBuffer is how much of a buffer's memory is kept for the next batch.
const keptBuffer = 256 << 10

// borrow gives a batch that has no memory some from pool.
func (b *batch) borrow(pool *sync.Pool) {
	if b.lent != nil {
		return
	}
	if b.lent, _ = pool.Get().(*[]byte); b.lent == nil {
		b.lent = new([]byte)
	}
	b.buf = *b.lent
}

// giveBack empties a batch that has borrowed, and returns its memory to pool.
func (b *batch) giveBack(pool *sync.Pool) {
	lent := b.lent
	b.reset()
	*lent, b.buf = b.buf, nil
	pool.Put(lent)
}

// reset empties the batch, and lets go of what it held.
func (b *batch) reset() {
	clear(b.parts)
	*b = batch{buf: b.buf[:0], parts: b.parts[:0]}
	if cap(b.buf) > keptBuffer {
		b.buf = nil
	}
}
