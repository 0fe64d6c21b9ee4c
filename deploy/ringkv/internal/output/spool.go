package output

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
)

const (
	// spillSize is the size at which a TempBuffer moves to a file.
	spillSize = 1 << 20
	// maxWithoutFile is how much a TempBuffer keeps in memory if it can't create a file.
	maxWithoutFile = 32 << 20
)

// A TempBuffer holds data that may not fit in memory. Only a large one uses a temporary file, which is encrypted, and
// unlinked so that nothing stays behind however the program ends. The zero value is empty. It is not safe for concurrent use.
type TempBuffer struct {
	memory []byte
	file   *sealedFile // nil while the data is in memory
	toFile *bufio.Writer
	noFile error // why the file couldn't be created
	size   int64
}

// Write appends p.
func (b *TempBuffer) Write(p []byte) (int, error) {
	if b.size += int64(len(p)); b.size > spillSize && b.file == nil && b.noFile == nil {
		b.noFile = b.spill()
	}
	switch {
	case b.file != nil:
		n, err := b.toFile.Write(p)
		return n, ExplainTempFile(err)
	case b.size > maxWithoutFile:
		return 0, ExplainTempFile(b.noFile)
	}
	b.memory = append(b.memory, p...)
	return len(p), nil
}

func (b *TempBuffer) spill() error {
	file, err := os.CreateTemp("", "ringkv-")
	if err != nil {
		return err
	}
	sealed := seal(file)
	out := io.NewOffsetWriter(sealed, 0)
	if err = os.Remove(file.Name()); err == nil {
		_, err = out.Write(b.memory)
	}
	if err != nil {
		return errors.Join(err, file.Close())
	}
	b.memory, b.file, b.toFile = nil, sealed, bufio.NewWriterSize(out, 64<<10)
	return nil
}

// Overwrite replaces bytes that have been written. Existing readers see the change.
func (b *TempBuffer) Overwrite(p []byte, offset int64) error {
	if b.file == nil {
		copy(b.memory[offset:], p)
		return nil
	}
	err := b.toFile.Flush()
	if err == nil {
		_, err = b.file.WriteAt(p, offset)
	}
	return ExplainTempFile(err)
}

// Reader returns a new reader of all that has been written.
func (b *TempBuffer) Reader() (*io.SectionReader, error) {
	if b.file == nil {
		return io.NewSectionReader(bytes.NewReader(b.memory), 0, b.size), nil
	}
	return io.NewSectionReader(b.file, 0, b.size), ExplainTempFile(b.toFile.Flush())
}

// Close discards the data, and leaves the buffer empty.
func (b *TempBuffer) Close() {
	if b.file != nil {
		_ = b.file.file.Close() // nothing is read from it afterwards
	}
	*b = TempBuffer{}
}

// ExplainTempFile adds the next step to an error of a temporary file. It returns nil for nil.
func ExplainTempFile(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("this command needs a temporary file for its data: %w. Set TMPDIR to a writable directory "+
		"with enough disk space", err)
}

// A Spool collects items in a TempBuffer. The zero value is empty. It is not safe for concurrent use.
type Spool[T any] struct {
	buffer TempBuffer
	added  int
}

// Add appends the JSON encoding of an item.
func (s *Spool[T]) Add(item T) error {
	s.added++
	return json.NewEncoder(&s.buffer).Encode(item)
}

// All returns the items, after the last Add. An error ends them.
func (s *Spool[T]) All() iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		in, err := s.decoder()
		for range s.added {
			var item T
			if err == nil {
				err = in.Decode(&item)
			}
			if !yield(item, err) || err != nil {
				return
			}
		}
	}
}

func (s *Spool[T]) decoder() (*json.Decoder, error) {
	data, err := s.buffer.Reader()
	return json.NewDecoder(data), err
}

// Close discards the items, and leaves the spool empty.
func (s *Spool[T]) Close() {
	s.buffer.Close()
	s.added = 0
}
