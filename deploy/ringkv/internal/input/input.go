// Package input reads a file or standard input so that it can be read several times, and interrupted.
package input

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"ringkv/deploy/ringkv/internal/output"
)

const (
	// MaxValue is the largest value that any gateway can be configured to take.
	MaxValue = 64 << 20
	// MaxLine is the length limit of a line of JSON: twice that, and room for the other members.
	MaxLine = 2*MaxValue + 64<<10
)

// PipeInMemory is how many bytes from a pipe are kept in memory. More go to a temporary file.
const PipeInMemory = 32 << 20

// A File is the file of an import. It can be read several times, even if it comes from a pipe.
type File struct {
	*io.SectionReader
	Piped bool
	named *os.File // nil for standard input
	copy  output.TempBuffer
}

// Open opens what the arguments name: standard input for none or "-", else a file. As for
// `consul kv import`, its name may have an @ before it.
func Open(ctx context.Context, console *output.Console, args []string) (*File, error) {
	in, file := new(File), console.In
	if len(args) > 0 && args[0] != "-" {
		var err error
		file, err = os.Open(args[0])
		if name, marked := strings.CutPrefix(args[0], "@"); marked && errors.Is(err, fs.ErrNotExist) {
			file, err = os.Open(name)
		}
		if err != nil && (strings.HasPrefix(args[0], "[") || strings.HasPrefix(args[0], "{")) {
			err = errors.New("the argument is a file's name: send JSON to standard input")
		} else if err != nil && strings.Contains(args[0], "://") { // a URL may have a password
			err = errors.New("the argument is a file's name, and no URL. For a backup in S3, use ringkv " +
				"restore. Pipe in anything else")
		}
		if err != nil {
			return nil, err
		}
		in.named = file
	}
	if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
		start, _ := file.Seek(0, io.SeekCurrent) // a shell may have read a part of standard input
		in.SectionReader = io.NewSectionReader(file, start, info.Size()-start)
		return in, nil
	} else if err == nil && info.IsDir() {
		in.Close()
		return nil, fmt.Errorf("%s is a directory. For a folder of backups, use ringkv restore, and for one "+
			"file a key, ringkv apply", output.Printable(file.Name()))
	}
	if output.IsTerminal(file) {
		console.Hint("type the keys, and Ctrl-D after them, or name a file: see ringkv import -h")
	}
	if err := in.copyFrom(ctx, file); err != nil {
		in.Close()
		return nil, err
	}
	return in, nil
}

// PartlyRead reports whether somebody has read the beginning of a file, as a shell's read does with standard
// input. A pipe doesn't tell: see SharedWithShell.
func PartlyRead(file *os.File) bool {
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return false
	}
	offset, err := file.Seek(0, io.SeekCurrent)
	return err == nil && offset > 0
}

// SharedWithShell reports whether a pipe is also the standard input of a shell that has started this program, as in a
// loop, perhaps by way of a command such as timeout. It isn't if the pipe leads to this program alone. Only Linux tells.
func SharedWithShell(pipe *os.File) bool {
	ours, err := pipe.Stat()
	if err != nil || ours.Mode().IsRegular() {
		return false
	}
	for pid := os.Getppid(); ; {
		process := fmt.Sprint("/proc/", pid)
		if theirs, _ := os.Stat(process + "/fd/0"); !os.SameFile(ours, theirs) {
			return false
		}
		if program, _ := os.Readlink(process + "/exe"); strings.HasSuffix(program, "sh") || strings.HasSuffix(program, "/busybox") {
			return true
		}
		status, _ := os.ReadFile(process + "/status")
		_, parent, _ := strings.Cut(string(status), "\nPPid:")
		if _, err := fmt.Sscan(parent, &pid); err != nil {
			return false
		}
	}
}

// copyFrom buffers everything that comes from a pipe or a terminal.
func (in *File) copyFrom(ctx context.Context, from io.Reader) error {
	pipe, stop := Interruptible(ctx, from)
	defer stop()
	start, err := io.ReadAll(io.LimitReader(pipe, PipeInMemory))
	in.SectionReader, in.Piped = io.NewSectionReader(bytes.NewReader(start), 0, int64(len(start))), true
	if err != nil || len(start) < PipeInMemory {
		return err
	}
	if _, err = io.Copy(&in.copy, io.MultiReader(in.SectionReader, pipe)); err == nil {
		in.SectionReader, err = in.copy.Reader()
	}
	if err != nil {
		return fmt.Errorf("keep a copy of the input, since it is no file: %w", err)
	}
	return nil
}

// Interruptible returns a reader of from that fails once ctx is done, even while from blocks.
func Interruptible(ctx context.Context, from io.Reader) (_ io.Reader, stop func()) {
	pipe, feed := io.Pipe()
	go func() { // A read from a terminal can't be cancelled, so this may last until the program exits.
		_, err := io.Copy(feed, from)
		_ = feed.CloseWithError(err) // returns nil
	}()
	unwatch := context.AfterFunc(ctx, func() { _ = feed.CloseWithError(context.Cause(ctx)) })
	return pipe, func() {
		unwatch()
		_ = pipe.Close() // returns nil
	}
}

// Close releases the file and its temporary copy.
func (in *File) Close() {
	_ = in.named.Close() // it was only read
	in.copy.Close()
}

// Track returns a reader of a file that fails once ctx is done, and reports the offset of each read to progress, which
// may be nil.
func Track(ctx context.Context, file io.ReaderAt, size int64, progress *output.Progress) *io.SectionReader {
	return io.NewSectionReader(trackedFile{ctx, file, progress}, 0, size)
}

type trackedFile struct {
	ctx      context.Context
	file     io.ReaderAt
	progress *output.Progress
}

func (f trackedFile) ReadAt(b []byte, offset int64) (int, error) {
	if err := context.Cause(f.ctx); err != nil {
		return 0, err
	}
	f.progress.SetOffset(offset)
	return f.file.ReadAt(b, offset)
}
