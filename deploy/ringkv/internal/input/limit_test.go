package input

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestReadAtMost(t *testing.T) {
	path := filepath.Join(t.TempDir(), "value")
	if err := os.WriteFile(path, []byte("12345"), 0o600); err != nil {
		t.Fatal(err)
	}
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	_, err = ReadAtMost(t.Context(), file, 4)
	if read, _ := file.Seek(0, io.SeekCurrent); !errors.Is(err, ErrTooLarge) || read != 0 {
		t.Errorf("a file beyond the limit: %v after %d bytes, want ErrTooLarge before the first", err, read)
	}
	_, _ = file.Seek(1, io.SeekStart)
	if rest, err := ReadAtMost(t.Context(), file, 4); string(rest) != "2345" || err != nil {
		t.Errorf("the rest of a file, at the limit: %q, %v", rest, err)
	}
	endless, err := os.Open("/dev/zero")
	if err != nil {
		t.Fatal(err)
	}
	defer endless.Close()
	if _, err := ReadAtMost(t.Context(), endless, 4); !errors.Is(err, ErrTooLarge) {
		t.Errorf("an input without an end: %v, want ErrTooLarge", err)
	}
}

func TestReadTextCutsNothingOff(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(path, []byte(strings.Repeat("#\n", maxText/2)+"key"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadText(path); err == nil || !strings.Contains(err.Error(), "more than 16 MiB") {
		t.Errorf("ReadText of too long a text: %v", err)
	}
}
