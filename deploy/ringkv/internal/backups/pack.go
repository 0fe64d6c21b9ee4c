package backups

import (
	"bufio"
	"crypto/sha256"
	"fmt"
	"hash"
	"io"

	"github.com/klauspost/compress/gzip"

	"ringkv/deploy/ringkv/internal/output"
)

// A packer compresses lines into a temporary file, and encrypts them if there are recipients.
type packer struct {
	file    output.TempBuffer
	lines   *bufio.Writer
	textSum hash.Hash
	ownKey  Identities // nil if the file is not encrypted

	zipped    *gzip.Writer
	encrypted io.WriteCloser // nil if the file is not encrypted
}

// begin starts the file. Its label is the stanza if it is encrypted, and otherwise gzip's Extra field.
func (p *packer) begin(to Recipients, stanza *labelStanza, extra []byte) (err error) {
	if len(to) > 0 {
		if p.encrypted, p.ownKey, err = to.encrypt(&p.file, stanza); err != nil {
			p.Close()
			return fmt.Errorf("encrypt: %w", err)
		}
		extra = nil
	}
	p.zipped, _ = gzip.NewWriterLevel(p.belowGzip(), gzipLevel) // it only fails for an invalid level
	p.zipped.Extra, p.textSum = extra, sha256.New()
	p.lines = bufio.NewWriterSize(io.MultiWriter(p.zipped, p.textSum), bufferSize)
	return nil
}

func (p *packer) belowGzip() io.Writer {
	if p.encrypted != nil {
		return p.encrypted
	}
	return &p.file
}

// finish completes the file, and returns its bytes. The manifest may be nil.
func (p *packer) finish(about *Manifest) (*io.SectionReader, error) {
	err := p.lines.Flush()
	if err == nil {
		err = p.zipped.Close()
	}
	if err == nil && about != nil {
		err = about.writeTo(p.belowGzip())
	}
	if err == nil && p.encrypted != nil {
		err = p.encrypted.Close()
	}
	if err != nil {
		return nil, err
	}
	return p.file.Reader()
}

// Close removes the temporary file.
func (p *packer) Close() { p.file.Close() }
