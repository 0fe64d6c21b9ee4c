package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/sync/semaphore"

	"ringkv/gateway/jsonfield"
	"ringkv/gateway/keyfile"
	"ringkv/gateway/record"
)

var importCommand = command{
	name: "import", args: "[FILE]",
	about: "stores the keys of FILE, or of standard input",
	more: `
  ringkv import keys.jsonl
  consul kv export app/ | ringkv import

FILE is from ringkv export or consul kv export, and may be compressed with gzip.
As for consul kv import, - is standard input, and @FILE is FILE. All of it is
checked before the first key is stored. If it has a key twice, the last one wins.

Keys that are there already are left alone. So an import that broke off can be
started again.`,
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		replace := flags.Bool("replace", false,
			"also replace the values of keys that are there already")
		return func(ctx context.Context, c call) error { return imports(ctx, c, *replace) }
	},
}

const (
	batchSize = 256 << 10 // bytes of lines that are sent at once; or one line, if that has more
	maxSent   = 16 << 20  // bytes of lines under way, about
	atOnce    = 4         // requests under way
)

var errImportStopped = errors.New("stopped before the end: import the file again")

func imports(ctx context.Context, c call, replace bool) error {
	hint("importing through the gateway %s", c.gateway)
	in, err := openInput(ctx, c.args)
	if err != nil && ctx.Err() != nil {
		return errImportStopped
	} else if err != nil {
		return err
	}
	defer in.close()
	survey, err := check(ctx, in)
	if err != nil {
		return err
	}
	bar := newProgress(in.Size(), nil, progressbar.OptionShowBytes(true))
	text := progressbar.NewReader(in.reader(ctx), bar)
	i := importer{gateway: c.gateway, room: semaphore.NewWeighted(maxSent)}
	if replace {
		i.query = url.Values{"replace": {""}}
	}
	superseded := i.send(ctx, keyfile.NewReader(&text, longest), survey)
	if i.err != nil && ctx.Err() != nil {
		i.err = errImportStopped
	}
	// That no gateway answers says nothing about the first line.
	f, refused := errors.AsType[*failure](i.err)
	if i.err != nil && ctx.Err() == nil && (i.line > 1 || !refused || f.answer.Error != "") {
		but := ""
		if superseded > 0 {
			but = ", unless they come again later"
		}
		i.err = fmt.Errorf("line %d: %w. All keys before it are stored%s: put this right, and import "+
			"the file again", i.line, i.err, but)
	}
	_ = bar.Finish()
	if superseded > 0 {
		hint("skipped %d of the values, since their keys come again later: the last one wins", superseded)
	}
	_, err = fmt.Fprintf(c.out, "%d keys stored, %d left alone since they were there, %d expired\n",
		i.did.Stored, i.did.Kept, i.did.Expired)
	return errors.Join(i.err, err)
}

// check reads all of the input, and returns an error unless it can be imported. To store a part
// would do harm: the next import leaves those keys alone, though the corrected file may mean other
// values.
func check(ctx context.Context, in *input) (*keyfile.Survey, error) {
	slashed, allBase64, padded := "", true, false
	survey := keyfile.NewSurvey(func() *keyfile.Reader {
		return keyfile.NewReader(in.reader(ctx), longest)
	}, func(rec *record.Record) error {
		if !rec.Version.IsZero() { // ringkv has stored it so
			return nil
		}
		if strings.HasPrefix(rec.Key, "/") {
			slashed = rec.Key
		}
		if allBase64 {
			_, allBase64 = jsonfield.Decode(rec.Value, true)
			padded = padded || bytes.HasSuffix(rec.Value, []byte("="))
		}
		return nil
	})
	switch {
	case ctx.Err() != nil:
		return nil, errImportStopped
	case survey.Err != nil:
		return nil, fmt.Errorf("line %d: %w. Nothing was stored", survey.ErrLine, survey.Err)
	case survey.Keys == 0 && in.piped:
		return nil, errors.New("the input has no keys: the command before the pipe has failed, or " +
			"found none")
	case survey.Keys == 0:
		hint("the file has no keys")
	case allBase64 && padded: // as `jq '.[] | {key, value}'` leaves Consul's export
		hint(`all values look like base64, and are stored as that text. To decode them, rename ` +
			`"value" to "value_base64", and import again with -replace`)
	}
	if slashed != "" {
		hint("keys such as %s keep their leading slash: consul kv get won't find them", shown(slashed))
	}
	return survey, nil
}

// An importer sends keys to a gateway, in batches.
type importer struct {
	gateway *client
	query   url.Values
	room    *semaphore.Weighted // for what is under way

	mu   sync.Mutex // guards what follows
	did  answer     // the sum of all
	line int        // the first that failed
	err  error
}

// A batch is some lines, as a gateway takes them.
type batch struct {
	text  []byte
	lines []int // their numbers in the file
}

// send sends the keys of a file, up to the first that fails. All before that one are done then.
// It returns how many it has skipped, since they come again later.
func (i *importer) send(ctx context.Context, file *keyfile.Reader, survey *keyfile.Survey) (
	superseded int,
) {
	var sending sync.WaitGroup
	defer sending.Wait()
	post := func(b batch) {
		room := int64(min(max(len(b.text), maxSent/atOnce), maxSent))
		if err := i.room.Acquire(ctx, room); err != nil {
			i.note(answer{}, b.lines[0], err)
			return
		}
		sending.Go(func() {
			defer i.room.Release(room)
			i.post(ctx, b)
		})
	}
	var b batch
	var line []byte
	for n := 0; !i.failed(); n++ {
		rec, err := file.Next()
		switch {
		case err == nil && survey.Superseded(n, rec.Key):
			superseded++
			continue
		case err == io.EOF && n != survey.Keys:
			err = errors.New("the file has changed during the import")
		}
		line = keyfile.AppendLine(line[:0], rec)
		if len(b.lines) > 0 && (err != nil || len(b.text)+len(line) > batchSize) {
			post(b)
			b = batch{}
		}
		if err == io.EOF {
			break
		} else if err != nil {
			i.note(answer{}, file.Line(), err)
			break
		}
		b.text, b.lines = append(b.text, line...), append(b.lines, file.Line())
	}
	return superseded
}

// post sends a batch until all of it is done, or a line has failed for good.
func (i *importer) post(ctx context.Context, b batch) {
	err := i.gateway.persist(ctx, func() (further bool, err error) {
		did, err := i.try(ctx, b.text)
		i.note(did, 0, nil)
		for range did.Line - 1 {
			b.text, b.lines = b.text[bytes.IndexByte(b.text, '\n')+1:], b.lines[1:]
		}
		return did.Line > 1, err
	})
	if err != nil {
		i.note(answer{}, b.lines[0], err)
	}
}

func (i *importer) try(ctx context.Context, lines []byte) (did answer, err error) {
	resp, err := i.gateway.ask(ctx, request{method: http.MethodPost, path: "/import", query: i.query,
		body: lines})
	if f, ok := errors.AsType[*failure](err); ok {
		return f.answer, err
	} else if err != nil {
		return did, err
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(resp.Body).Decode(&did); err != nil {
		return did, brokenOff(err)
	}
	return did, nil
}

// note adds up what was done, and keeps the error of the first line that has one.
func (i *importer) note(did answer, line int, err error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.did.Stored += did.Stored
	i.did.Kept += did.Kept
	i.did.Expired += did.Expired
	if err != nil && (i.err == nil || line < i.line) {
		i.line, i.err = line, err
	}
}

func (i *importer) failed() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.err != nil
}
