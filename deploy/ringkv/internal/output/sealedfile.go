package output

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"os"
)

// A sealedFile is a temporary file that is encrypted with a key which only this process has. So the values of an
// encrypted backup never reach a disk as plain text, whichever command sorts or plans them. It uses AES-CTR, which allows
// reads at any offset. It doesn't detect changes, since no other process can open an unlinked file by name.
type sealedFile struct {
	file    *os.File
	block   cipher.Block
	scratch []byte // the encrypted bytes of a write
}

func seal(file *os.File) *sealedFile {
	key := make([]byte, 32)
	_, _ = rand.Read(key)          // never fails
	block, _ := aes.NewCipher(key) // fails only for another size
	return &sealedFile{file: file, block: block}
}

// streamAt returns the key stream from an offset on.
func (f *sealedFile) streamAt(offset int64) cipher.Stream {
	var counter, skipped [aes.BlockSize]byte
	binary.BigEndian.PutUint64(counter[8:], uint64(offset/aes.BlockSize))
	stream := cipher.NewCTR(f.block, counter[:])
	stream.XORKeyStream(skipped[:offset%aes.BlockSize], skipped[:offset%aes.BlockSize])
	return stream
}

// ReadAt implements io.ReaderAt.
func (f *sealedFile) ReadAt(p []byte, offset int64) (int, error) {
	n, err := f.file.ReadAt(p, offset)
	f.streamAt(offset).XORKeyStream(p[:n], p[:n])
	return n, err
}

// WriteAt implements io.WriterAt, but is not safe for concurrent use.
func (f *sealedFile) WriteAt(p []byte, offset int64) (int, error) {
	f.scratch = append(f.scratch[:0], p...)
	f.streamAt(offset).XORKeyStream(f.scratch, f.scratch)
	return f.file.WriteAt(f.scratch, offset)
}
