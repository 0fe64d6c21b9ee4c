package keyspace

import (
	"errors"
	"io"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
)

// exportBufferSize is how many bytes of an export are collected for one write.
const exportBufferSize = 256 << 10

// An ExportWriter prints the lines of an export so that import rejects a part of them. After a failure, the output ends
// with keyfile.IncompleteLine. If the program is killed between two writes, the output ends in the middle of a line.
type ExportWriter struct {
	Out     io.Writer
	pending []byte
	err     error // the error of the first write that has failed
}

// WriteLine takes a whole line, with its newline.
func (w *ExportWriter) WriteLine(line []byte) error {
	w.pending = append(w.pending, output.EscapeJSON(line, w.Out)...)
	if len(w.pending) < exportBufferSize || w.err != nil {
		return w.err
	}
	end := len(w.pending) - len("}\n")
	_, w.err = w.Out.Write(w.pending[:end])
	w.pending = append(w.pending[:0], w.pending[end:]...)
	return w.err
}

// Finish prints the rest of an export that has ended with err, and returns the error to report.
func (w *ExportWriter) Finish(err error) error {
	if w.err != nil {
		return err // WriteLine has returned w.err
	}
	_, isEmpty := errors.AsType[cli.NoError](err)
	if err != nil && !isEmpty && !output.IsTerminal(w.Out) {
		w.pending = append(w.pending, keyfile.IncompleteLine...)
	}
	if len(w.pending) > 0 {
		_, w.err = w.Out.Write(w.pending)
	}
	return errors.Join(err, w.err)
}
