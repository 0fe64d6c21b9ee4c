package client

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"net/url"
	"slices"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/base/keyname"
	"ringkv/hashring/protocol/record"
)

// An Export reads the keys that begin with a prefix, in order. It has all of them that are in ringkv, or fails. It is for
// one read, which resumes after a transient failure.
type Export struct {
	Gateway *Client
	Prefix  string
	After   string // the export begins behind this key
	At      string // the point in time, as /at/ takes it; empty for the present
	Future  string // see asof.Cut; empty for none
	Bar     *output.Progress
	// OnDropped gets the keys whose past values were dropped from history. If it is nil, such a key ends the export.
	OnDropped func(key string)

	Keys int    // counts the keys so far, including the dropped ones
	last []byte // the last line, after which a retry resumes
}

// An ExportLine is one key of an Export.
type ExportLine struct {
	Text []byte // without the holder, and with its newline
	keyfile.Holder
}

// Lines yields the remaining lines of the export.
func (e *Export) Lines(ctx context.Context) iter.Seq2[ExportLine, error] {
	return listOf(func(do func(ExportLine) error) error {
		return e.Gateway.Retry(ctx, func() (bool, error) {
			before := e.Keys
			err := e.readRest(ctx, do)
			return e.Keys > before, err
		})
	})
}

// All is Lines with the lines parsed.
func (e *Export) All(ctx context.Context) iter.Seq2[record.Record, error] {
	return listOf(func(do func(record.Record) error) error {
		return ForEach(e.Lines(ctx), func(line ExportLine) error {
			rec, err := line.parse()
			if err != nil {
				return err
			}
			return do(rec)
		})
	})
}

func (l ExportLine) parse() (record.Record, error) {
	rec, err := keyfile.ParseLine(l.Text)
	rec.Lock = l.Lock()
	return rec, err
}

// Records yields the present keys that have a prefix, and shows the progress.
func (c *Client) Records(ctx context.Context, prefix string) iter.Seq2[record.Record, error] {
	return func(yield func(record.Record, error) bool) {
		e := Export{Gateway: c, Prefix: prefix, Bar: output.BeginReading(ctx, prefix, nil)}
		defer e.Bar.Finish()
		e.All(ctx)(yield)
	}
}

// ReadRecord returns what a key holds, with only its Key if it has no value.
func (c *Client) ReadRecord(ctx context.Context, key string) (record.Record, error) {
	return c.ReadRecordAt(ctx, key, "")
}

// ReadRecordAt is ReadRecord for a point in time: see Export.At.
func (c *Client) ReadRecordAt(ctx context.Context, key, at string) (record.Record, error) {
	rec := record.Record{Key: key}
	if err := keyname.Check(key); err != nil {
		return rec, fmt.Errorf("%s: %w", output.Printable(key), err)
	}
	// If a proxy drops ?key, the gateway takes the prefix, whose first line is the key's.
	line, err := FirstLine(c.FetchWithRetry(ctx, Request{Path: exportPath(at),
		Query: url.Values{"key": {key}, "prefix": {key}, "locks": {""}}}))
	if err != nil {
		return rec, fmt.Errorf("read %s: %w", output.Printable(key), err)
	} else if line == nil {
		return rec, nil
	}
	line, holder, err := keyfile.CutHolder(line)
	if err != nil {
		return rec, err
	}
	first, err := ExportLine{line, holder}.parse()
	if first.Key == key {
		rec = first
	}
	return rec, err
}

func exportPath(at string) string {
	if at == "" {
		return "/export"
	}
	return "/at/" + at + "/export"
}

// readRest requests the lines after the last one, and calls do with each.
func (e *Export) readRest(ctx context.Context, do func(ExportLine) error) error {
	query := url.Values{"prefix": {e.Prefix}, "locks": {""}}
	if e.Future != "" {
		query.Set("future", e.Future)
	}
	if e.OnDropped != nil {
		query.Set("mark-dropped", "")
	}
	if e.last != nil {
		last, err := keyfile.ParseLine(e.last)
		if err != nil {
			return err
		}
		query.Set("after", last.Key)
		e.Gateway.NoteTornRead()
	} else if e.After != "" {
		query.Set("after", e.After)
	}
	return e.Gateway.FetchLines(ctx, Request{Path: exportPath(e.At), Query: query}, func(line []byte) error {
		if start, isDropped := bytes.CutSuffix(line, []byte(`,"dropped":true}`+"\n")); isDropped && e.OnDropped != nil {
			return e.skipDropped(start)
		}
		line, holder, err := keyfile.CutHolder(line)
		if err != nil {
			return err
		}
		e.last = line
		e.Bar.Add(1)
		e.Keys++
		return do(ExportLine{line, holder})
	})
}

// skipDropped passes on a key whose value was dropped. start is its line without that mark.
func (e *Export) skipDropped(start []byte) error {
	e.last = slices.Concat(start, []byte(`,"value":""}`)) // ParseLine takes no line without a value
	rec, err := keyfile.ParseLine(e.last)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnreadable, err)
	}
	e.OnDropped(rec.Key)
	e.Keys++
	return nil
}
