package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
)

// pipeInMemory is how many bytes from a pipe are kept in memory. More go to a temporary file.
const pipeInMemory = 32 << 20

// An input is the file of an import. It can be read several times, even if it comes from a pipe.
type input struct {
	*io.SectionReader
	piped bool
	files []*os.File // the files that close has to close
}

// openInput opens what the arguments name: standard input for none or "-", else a file. As for
// `consul kv import`, its name may have an @ before it.
func openInput(ctx context.Context, args []string) (*input, error) {
	in, file := new(input), os.Stdin
	if len(args) > 0 && args[0] != "-" {
		var err error
		file, err = os.Open(args[0])
		if name, marked := strings.CutPrefix(args[0], "@"); marked && errors.Is(err, fs.ErrNotExist) {
			file, err = os.Open(name)
		}
		if err != nil && (strings.HasPrefix(args[0], "[") || strings.HasPrefix(args[0], "{")) {
			err = errors.New("the argument is a file's name: send JSON to standard input")
		}
		if err != nil {
			return nil, err
		}
		in.files = append(in.files, file)
	}
	if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
		start, _ := file.Seek(0, io.SeekCurrent) // a shell may have read a part of standard input
		in.SectionReader = io.NewSectionReader(file, start, info.Size()-start)
		return in, nil
	}
	if isTerminal(file) {
		hint("type the keys, and Ctrl-D after them, or name a file: see ringkv import -h")
	}
	if err := in.copyFrom(ctx, file); err != nil {
		in.close()
		return nil, err
	}
	return in, nil
}

// copyFrom buffers everything that comes from a pipe or a terminal.
func (in *input) copyFrom(ctx context.Context, from io.Reader) error {
	pipe, stop := interruptible(ctx, from)
	defer stop()
	start, err := io.ReadAll(io.LimitReader(pipe, pipeInMemory))
	in.SectionReader, in.piped = io.NewSectionReader(bytes.NewReader(start), 0, int64(len(start))), true
	if err != nil || len(start) < pipeInMemory {
		return err
	}
	file, err := tempFile()
	if err == nil {
		var size int64
		size, err = io.Copy(file, io.MultiReader(in.SectionReader, pipe))
		in.SectionReader, in.files = io.NewSectionReader(file, 0, size), append(in.files, file)
	}
	if err != nil {
		return fmt.Errorf("keep a copy of the input: %w. Name a file, or set TMPDIR", err)
	}
	return nil
}

// interruptible returns a reader of from that fails once ctx is done, even while from blocks.
func interruptible(ctx context.Context, from io.Reader) (_ io.Reader, stop func()) {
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

// reader reads the input from its beginning, until ctx is done.
func (in *input) reader(ctx context.Context) io.Reader {
	return contextReader{ctx, io.NewSectionReader(in, 0, in.Size())}
}

func (in *input) close() {
	for _, file := range in.files {
		_ = file.Close() // nothing is read from it afterwards
	}
}

type contextReader struct {
	ctx context.Context
	in  io.Reader
}

func (s contextReader) Read(b []byte) (int, error) {
	if err := s.ctx.Err(); err != nil {
		return 0, err
	}
	return s.in.Read(b)
}

// tempFile returns a file that is gone once it is closed.
func tempFile() (*os.File, error) {
	file, err := os.CreateTemp("", "ringkv-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}
