package output

import (
	"bytes"
	"io"
	"testing"
)

func TestATemporaryFileHasNoPlainText(t *testing.T) {
	var b TempBuffer
	defer b.Close()
	text := bytes.Repeat([]byte("a secret!"), spillSize/4)
	if _, err := b.Write(text); err != nil {
		t.Fatal(err)
	}
	plain, err := b.Reader()
	if err != nil {
		t.Fatal(err)
	}
	const offset = 100_003 // within a block of the cipher
	if got, err := io.ReadAll(io.NewSectionReader(plain, offset, plain.Size())); err != nil || !bytes.Equal(got, text[offset:]) {
		t.Errorf("the buffer returns %d other bytes (%v)", len(got), err)
	}
	stored, err := io.ReadAll(io.NewSectionReader(b.file.file, 0, plain.Size()))
	if err != nil || len(stored) != len(text) || bytes.Contains(stored, []byte("secret")) {
		t.Errorf("the file has %d bytes (%v), which begin with %.20q", len(stored), err, stored)
	}
}
