package keyspace

import (
	"bytes"
	"context"
	"fmt"
	"net/url"
	"slices"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
)

// An Exporter passes complete lines from a gateway to Write.
type Exporter struct {
	Gateway *client.Client
	Prefix  string
	after   string // the export begins behind this key
	Future  string // see asof.Cut; empty for none
	Write   func(line []byte, holder keyfile.Holder) error
	Bar     *output.Progress
	Keys    int    // includes the dropped ones
	last    []byte // the last line written, after which a retry resumes

	// Dropped collects the keys whose past values were dropped from history. If it is nil, such a key ends the export.
	Dropped *DroppedKeys
}

// Run writes the remaining lines of the export at path. It resumes after a transient failure.
func (e *Exporter) Run(ctx context.Context, path string) error {
	return e.Gateway.Retry(ctx, func() (bool, error) {
		before := e.Keys
		err := e.copy(ctx, path)
		return e.Keys > before, err
	})
}

// copy requests the lines after the last one written, and writes them.
func (e *Exporter) copy(ctx context.Context, path string) error {
	query := url.Values{"prefix": {e.Prefix}, "locks": {""}}
	if e.Future != "" {
		query.Set("future", e.Future)
	}
	if e.Dropped != nil {
		query.Set("mark-dropped", "")
	}
	if e.last != nil {
		last, err := keyfile.ParseLine(e.last)
		if err != nil {
			return err
		}
		query.Set("after", last.Key)
		e.Gateway.NoteTornRead()
	} else if e.after != "" {
		query.Set("after", e.after)
	}
	return e.Gateway.FetchLines(ctx, client.Request{Path: path, Query: query}, func(line []byte) error {
		if start, isDropped := bytes.CutSuffix(line, []byte(`,"dropped":true}`+"\n")); isDropped && e.Dropped != nil {
			return e.skipDropped(start)
		}
		line, holder, err := keyfile.CutHolder(line)
		if err != nil {
			return err
		}
		e.last = line
		e.Bar.Add(1)
		e.Keys++
		return e.Write(line, holder)
	})
}

// skipDropped notes a key whose value was dropped. start is its line without that mark.
func (e *Exporter) skipDropped(start []byte) error {
	e.last = slices.Concat(start, []byte(`,"value":""}`)) // ParseLine takes no line without a value
	rec, err := keyfile.ParseLine(e.last)
	if err != nil {
		return fmt.Errorf("%w: %w", client.ErrUnreadable, err)
	}
	e.Dropped.Note(rec.Key, errDropped)
	e.Gateway.Console.Hint("%s is left out: %s", output.Printable(rec.Key), DroppedReason) // the final error names only some keys
	e.Keys++
	return nil
}
