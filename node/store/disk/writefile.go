package disk

import (
	"errors"
	"fmt"
	"io"
	"iter"
)

// TempSuffix ends the names of files that are being written. After a crash they may be removed.
const TempSuffix = ".tmp"

// ErrSync says that a sync failed. Nothing about the file may then be taken as durable.
var ErrSync = errors.New("sync")

// WriteFile gives the file name the content data, durably and as a whole. After a crash the file
// holds what was there before, or all of data. Don't call it concurrently for one name.
func WriteFile(d Disk, name string, data []byte) error {
	return WriteChunks(d, name, func(yield func([]byte) bool) { yield(data) })
}

// WriteChunks is WriteFile for content that comes in one or more chunks. It syncs each of them, since
// one large sync would hold up those of other files.
func WriteChunks(d Disk, name string, chunks iter.Seq[[]byte]) error {
	temp := name + TempSuffix
	err := writeTemp(d, temp, chunks)
	if err == nil {
		err = d.Rename(temp, name)
	}
	if err != nil {
		_ = d.Remove(temp) // if this fails too, the next Create removes it
		return fmt.Errorf("write %s: %w", name, err)
	}
	if err := d.SyncDir(); err != nil {
		return fmt.Errorf("write %s: %w: %w", name, ErrSync, err)
	}
	return nil
}

func writeTemp(d Disk, temp string, chunks iter.Seq[[]byte]) (err error) {
	f, err := d.Create(temp)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	var size int64
	for chunk := range chunks {
		if _, err := f.WriteAt(chunk, size); err != nil {
			return err
		}
		if err := f.Sync(); err != nil {
			return fmt.Errorf("%w: %w", ErrSync, err)
		}
		size += int64(len(chunk))
	}
	return nil
}

// ReadFile returns the content of the file name. More than limit bytes are an error.
func ReadFile(d Disk, name string, limit int64) (data []byte, err error) {
	f, err := d.Open(name)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	if size > limit {
		return nil, fmt.Errorf("read %s: it has %d bytes, more than %d", name, size, limit)
	}
	data = make([]byte, size)
	if err := ReadFull(f, data, 0); err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return data, nil
}

// ReadFull fills p from offset off. Fewer bytes are io.ErrUnexpectedEOF.
func ReadFull(f io.ReaderAt, p []byte, off int64) error {
	n, err := f.ReadAt(p, off)
	if n == len(p) {
		return nil
	}
	if err == nil || errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
