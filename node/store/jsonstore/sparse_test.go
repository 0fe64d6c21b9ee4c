package jsonstore

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"ringkv/node/store/disk"
	"ringkv/node/store/internal/reserve"
)

// Tools such as cp --sparse=always keep the length of the reserve, and none of its blocks.
func TestAStartFillsASparseReserve(t *testing.T) {
	dir := t.TempDir()
	d, err := disk.OpenOS(dir)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, reserve.Name)
	if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, minReserve)); err != nil {
		t.Fatal(err)
	}
	s, err := Open(d, Options{Manual: true})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var stat syscall.Stat_t
	if err := syscall.Stat(path, &stat); err != nil || stat.Blocks*512 < s.reserve.Size() {
		t.Errorf("a reserve of %d bytes takes up %d (%v)", s.reserve.Size(), stat.Blocks*512, err)
	}
}
