package offline

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"ringkv/node/store"
	"ringkv/node/store/disk"
)

// A header is the first line of a segment, as far as all formats have it.
type header struct {
	Format, Segment, From int
	Node, Disk, ID        string
}

// firstHeader returns the first header that can be read, nil if there are no segments. If all are
// damaged, node.json has the IDs, and the lines show their format.
func firstHeader(files disk.Disk) (*header, error) {
	names, err := segments(files)
	if err != nil || len(names) == 0 {
		return nil, err
	}
	for _, name := range names {
		if h, err := readHeader(files, name); err != nil || h != nil {
			return h, err
		}
	}
	var h header
	if text, err := disk.ReadFile(files, "node.json", 64<<10); err == nil {
		_ = json.Unmarshal(text, &h) // the data is usable even without the IDs
	}
	for _, name := range names {
		start, err := readStart(files, name)
		if err != nil {
			return nil, err
		}
		switch {
		case bytes.Contains(start, []byte(`,"head":"`)):
			h.Format = 2
			return &h, nil
		case bytes.Contains(start, []byte(`,"head_crc":"`)):
			h.Format = 4
			return &h, nil
		}
	}
	return nil, fmt.Errorf("%w: nothing in its segments can be read. Leave this directory out",
		store.ErrLost)
}

// readHeader returns the header of a segment, nil if it can't be read.
func readHeader(files disk.Disk, name string) (*header, error) {
	start, err := readStart(files, name)
	if err != nil {
		return nil, err
	}
	line, _, _ := bytes.Cut(start, []byte{'\n'})
	var h header
	if json.Unmarshal(line, &h) != nil || h.Format == 0 {
		return nil, nil
	}
	return &h, nil
}

// readStart returns the first bytes of a file.
func readStart(files disk.Disk, name string) (start []byte, err error) {
	f, err := files.Open(name)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	return io.ReadAll(io.NewSectionReader(f, 0, 4<<10))
}

// segments returns the names of the files with records, in order.
func segments(files disk.Disk) ([]string, error) {
	names, err := files.List()
	return slices.DeleteFunc(names, func(name string) bool {
		matched, _ := filepath.Match("segment-*.jsonl", name) // the pattern is valid
		return !matched
	}), err
}

// isTruncated reports whether a segment is shorter than it once was, as in an interrupted copy. To
// a reader of the segment, that looks like a torn write, but the hint file has the earlier size.
func isTruncated(files disk.Disk) (bool, error) {
	names, err := segments(files)
	if err != nil {
		return false, err
	}
	for _, name := range names {
		number := strings.TrimSuffix(strings.TrimPrefix(name, "segment-"), ".jsonl")
		hint, err := disk.ReadFile(files, "hint-"+number+".bin", 1<<30)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return false, err
		}
		h, err := readHeader(files, name)
		if err != nil {
			return false, err
		}
		f, err := files.Open(name)
		if err != nil {
			return false, err
		}
		size, err := f.Size()
		if err := errors.Join(err, f.Close()); err != nil {
			return false, err
		}
		if h != nil && size < hintedSize(hint, h.ID) {
			return true, nil
		}
	}
	return false, nil
}

// hintedSize returns how long a segment was when its hint file was written, 0 if that isn't known.
// All formats begin with a line, the segment's id, and this number.
func hintedSize(hint []byte, id string) int64 {
	end := len(hint) - 4
	_, rest, _ := bytes.Cut(hint, []byte{'\n'})
	if len(rest) < len(id)+12 || id == "" || !bytes.HasPrefix(rest, []byte(id)) ||
		crc32.Checksum(hint[:end], castagnoli) != binary.LittleEndian.Uint32(hint[end:]) {
		return 0
	}
	return int64(binary.LittleEndian.Uint64(rest[len(id):]))
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)
