package keyfile

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"

	"ringkv/gateway/formats/valuetext"
)

const (
	gzipMagic = "\x1f\x8b"
	tarMagic  = "ustar"
	tarOffset = 257
)

// unsupported has the first bytes of formats that are named in an error, but not read.
var unsupported = map[string]string{gzipMagic: "gzip a second time", "\x28\xb5\x2f\xfd": "zstd",
	"\xfd7zXZ": "xz", "BZh": "bzip2", "PK\x03\x04": "zip", "\x04\x22\x4d\x18": "lz4"}

// A FormatError says that a file is of a known kind that can't be read, and what to do with it.
type FormatError string

func (e FormatError) Error() string { return string(e) }

// ErrEncrypted is the error for a file that age has encrypted.
const ErrEncrypted = FormatError("it is encrypted with age. Restore a backup with ringkv restore -identity, or " +
	"decrypt it with age -d")

// IsPlain reports whether a file begins as JSON in UTF-8 does, and so needs no Unpack.
func IsPlain(file []byte) bool {
	start := file[:min(len(file), 2)]
	return len(bytes.Trim(start, "[]{}\" \t\r\n")) == 0
}

// Unpack returns the text of a file in UTF-8, without its first byte order mark. The file may be compressed
// with gzip, and may be in UTF-16, as PowerShell writes it.
func Unpack(file io.Reader) (io.Reader, error) {
	in := bufio.NewReader(file)
	if start, _ := in.Peek(len(gzipMagic)); string(start) == gzipMagic {
		unzipped, err := gzip.NewReader(in)
		if err != nil {
			return nil, gzipError(err)
		}
		in = bufio.NewReader(gzipReader{unzipped})
	}
	start, err := in.Peek(tarOffset + len(tarMagic))
	if err != nil && err != io.EOF {
		return nil, err
	}
	for magic, name := range unsupported {
		if bytes.HasPrefix(start, []byte(magic)) {
			return nil, FormatError("it is compressed with " + name + ": unpack it first")
		}
	}
	switch hasNUL := bytes.IndexByte(start, 0) >= 0; {
	case bytes.HasPrefix(start, []byte("age-encryption.org/")), bytes.HasPrefix(start, []byte("-----BEGIN AGE ")):
		return nil, ErrEncrypted
	case hasNUL && string(start[min(len(start), tarOffset):]) == tarMagic:
		return nil, FormatError("it is a tar archive: unpack it first. If it is a snapshot of Consul, " +
			"restore it there, and use `consul kv export`")
	case bytes.IndexByte(start[:min(len(start), 2)], 0) >= 0:
		return nil, errors.New("it is binary, or UTF-16 without a byte order mark: save it as UTF-8")
	}
	return valuetext.NewReader(in), nil
}

// A gzipReader wraps the errors of decompression, so that they name gzip as their cause.
type gzipReader struct{ io.Reader }

func (r gzipReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	if err != nil && err != io.EOF {
		err = gzipError(err)
	}
	return n, err
}

func gzipError(err error) error {
	return fmt.Errorf("its gzip data is cut off or damaged: %w", err)
}
