package output

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
)

func TestTempBuffer(t *testing.T) {
	tier.CI(t)
	dir := t.TempDir()
	missing := filepath.Join(dir, "missing")
	for _, tt := range []struct {
		dir           string
		size          int
		inFile, fails bool
	}{
		{dir: dir, size: spillSize},
		{dir: dir, size: spillSize + 1, inFile: true},
		{dir: missing, size: spillSize + 1},
		{dir: missing, size: maxWithoutFile + 1, fails: true},
	} {
		t.Setenv("TMPDIR", tt.dir)
		var b TempBuffer
		want := bytes.Repeat([]byte("abc"), tt.size/3+1)[:tt.size]
		_, err := io.Copy(&b, io.LimitReader(bytes.NewReader(want), int64(tt.size))) // in several writes
		if tt.fails {
			if err == nil || !strings.Contains(err.Error(), "TMPDIR") {
				t.Errorf("%+v: %v", tt, err)
			}
			continue
		}
		if want[tt.size-1] = '!'; err == nil {
			err = b.Overwrite([]byte("!"), int64(tt.size-1))
		}
		in, readErr := b.Reader()
		got, _ := io.ReadAll(in)
		left, _ := os.ReadDir(dir)
		if err != nil || readErr != nil || !bytes.Equal(got, want) || (b.file != nil) != tt.inFile || len(left) > 0 {
			t.Errorf("%+v: %d bytes, file %v, entries %v (%v, %v)", tt, len(got), b.file, left, err, readErr)
		}
		b.Close()
	}
}
