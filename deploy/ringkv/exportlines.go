package main

import (
	"errors"
	"io"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
)

// exportBufferSize is how many bytes of an export are collected for one write.
const exportBufferSize = 256 << 10

// An exportWriter prints the lines of an export so that import rejects a part of them. After a failure, the output ends
// with keyfile.IncompleteLine. If the program is killed between two writes, the output ends in the middle of a line.
type exportWriter struct {
	out     io.Writer
	pending []byte
	err     error // the error of the first write that has failed
}

// writeLine takes a whole line, with its newline.
func (w *exportWriter) writeLine(line []byte) error {
	w.pending = append(w.pending, output.EscapeJSON(line, w.out)...)
	if len(w.pending) < exportBufferSize || w.err != nil {
		return w.err
	}
	end := len(w.pending) - len("}\n")
	_, w.err = w.out.Write(w.pending[:end])
	w.pending = append(w.pending[:0], w.pending[end:]...)
	return w.err
}

// finish prints the rest of an export that has ended with err, and returns the error to report.
func (w *exportWriter) finish(err error) error {
	if w.err != nil {
		return err // writeLine has returned w.err
	}
	_, isEmpty := errors.AsType[noError](err)
	if err != nil && !isEmpty && !output.IsTerminal(w.out) {
		w.pending = append(w.pending, keyfile.IncompleteLine...)
	}
	if len(w.pending) > 0 {
		_, w.err = w.out.Write(w.pending)
	}
	return errors.Join(err, w.err)
}
