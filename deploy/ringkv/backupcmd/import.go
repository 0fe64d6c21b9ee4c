package backupcmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"ringkv/deploy/ringkv/internal/backups"
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/guards"
	"ringkv/deploy/ringkv/internal/input"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/gateway/formats/capacity"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/base/keyname"
	"ringkv/hashring/protocol/record"
)

var Import = cli.Command{
	Name: "import", Args: "[FILE]",
	About: "stores the keys of FILE, or of standard input",
	JSON:  "print the counts as a JSON object",
	More: `
  ringkv import keys.jsonl
  consul kv export app/ | ringkv import -replace

FILE is the output of ringkv export or consul kv export, and may be compressed with
gzip. As for consul kv import, - is standard input, and @FILE is FILE. The whole
input is validated before the first key is stored, but the gateway checks its limits
and the token only while it stores the keys. If a key occurs twice, the last value wins.
Files of the same encoding and compression may be joined with cat. More than 32 MiB from a
pipe need space in TMPDIR, and unsorted input takes about 50 bytes of memory for each key.

The field "value" is text in the JSON lines of ringkv export, and base64 in the JSON array
of consul kv export. The field "value_base64" is base64 in both formats. Without -text, JSON
lines without a version are rejected if all their values look like base64 and one ends in =,
since jq '.[] | {key, value}' turns Consul's array into such lines. But if no value decodes
to text, as with random secrets, the values are stored as they are, with a warning.

Existing keys are skipped unless -replace is given. If one of them keeps another value than the
file's, the exit status is 1, and up to 20 are named on standard error. To seed defaults, add
-exit-if-no 0. No key is deleted, and an interrupted import can be repeated. Locks aren't
imported. jq may round flags above 2^53, which import can't detect. If -replace has changed a key,
import prints the ringkv undo command that rolls it back.`,
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		r := importRun{flags: flags, replace: replaceFlags(flags), ask: flags.YesFlag()}
		flags.Lookup("yes").Usage = "on a terminal, don't ask before storing broken JSON or YAML"
		r.guard.DefineFlag(flags)
		flags.BoolVar(&r.asText, "text", false, "store the values of lines as text, even if they all look like base64")
		flags.DryRunVar(&r.dryRun, "print the counts that the import would have, and store nothing. "+
			"Leave out -replace to see the keys whose values it would overwrite")
		return r.run
	},
	Writes: true, CheckArgs: backups.RejectPrivateKeys, NoMeans: "a key is left with another value than the file's",
}

// An importRun is one invocation of import.
type importRun struct {
	flags   *cli.Flags
	replace *replaceMode
	asText  bool
	dryRun  bool
	guard   guards.SyntaxGuard
	ask     cli.AskFunc
}

// A replaceMode says which keys an import writes, besides the new ones.
type replaceMode struct{ existing, locked bool }

func replaceFlags(flags *cli.Flags) *replaceMode {
	var mode replaceMode
	flags.BoolVar(&mode.existing, "replace", false, "overwrite the values of existing keys, except locked keys. "+
		"A key that is equal already counts as stored, and keeps its version")
	guards.IncludeLockedFlag(flags, &mode.locked, guards.HolderStays)
	return &mode
}

const (
	batchSize   = 256 << 10 // bytes per request; a longer line is sent alone
	maxInflight = 16 << 20  // approximate limit on the bytes of all requests in flight
)

// importDryRun is the route that counts as /import does, and stores nothing.
const importDryRun = "/import/dry-run"

const importAgain = "import the file again"

var errImportStopped = errors.New("stopped before the end: " + importAgain)

var errLikelyBase64 = errors.New("all values look like base64, as in the entries of consul kv " +
	"export, but lines are read as text. Nothing was stored. To decode the values, import Consul's " +
	"file unchanged, or pipe the lines through jq '{key, value_base64: .value}'. To store them as " +
	"they are, add -text")

func (r *importRun) run(ctx context.Context, c cli.Call) error {
	if r.dryRun {
		c.Inform("a dry run, which stores nothing: counting through the gateway %s", c.Gateway)
	} else {
		c.Inform("importing through the gateway %s", c.Gateway)
	}
	in, err := input.Open(ctx, c.Console, c.Args)
	if err != nil && ctx.Err() != nil {
		return errImportStopped
	} else if err != nil {
		return err
	}
	defer in.Close()
	var extent importExtent
	survey, err := validate(ctx, c.Console, in, r.asText, extent.add)
	if err != nil {
		return err
	}
	progress := output.Begin(ctx, output.Phase{Name: "checking the file", Size: in.Size()})
	about := backups.ManifestOf(input.Track(ctx, in, in.Size(), progress), survey.Keys)
	progress.Finish()
	read := func(ctx context.Context) *keyfile.Reader {
		return keyfile.NewReader(input.Track(ctx, in, in.Size(), nil), input.MaxLine)
	}
	hasUndo := r.replace.existing && !r.dryRun && survey.Keys > 0
	if r.replace.existing && extent.mayExceedHistory(ctx, c.Gateway) {
		dry := newImporter(c.Gateway, *r.replace, fromFile, importAgain, about)
		if dry.warnOfNoUndo(ctx, func() { dry.send(ctx, read(ctx), survey) }) {
			hasUndo = false
		}
	}
	// This may ask, so it follows all warnings.
	if err := r.checkSyntax(ctx, c, read(ctx), survey); err != nil {
		return fmt.Errorf("nothing was stored: %w", err)
	}
	i := newImporter(c.Gateway, *r.replace, fromFile, importAgain, about)
	i.dryRun = r.dryRun
	var undo *importUndo
	if hasUndo {
		undo = beginImportUndo(ctx, c.Gateway, guards.UndoWords(r.flags, r.replace.locked), extent)
	}
	i.send(ctx, read(ctx), survey)
	if mayHaveWritten := i.counts.Stored > 0 || i.uncertain.Load(); hasUndo && mayHaveWritten {
		i.undo = undo.command(ctx, func() *keyfile.Reader { return read(context.WithoutCancel(ctx)) })
	}
	err = i.report(ctx, c)
	lostUndo := plan.PrintUndo(c.Printer(), i.undo, nil)
	if _, isNo := errors.AsType[cli.NoError](err); err != nil && !isNo {
		return err
	}
	return cmp.Or(lostUndo, err)
}

// validate reads the whole input, and returns an error unless it can be imported. A partial import
// would do harm: the next import skips those keys, though the corrected file may have other values
// for them. It calls see with each key.
func validate(ctx context.Context, console *output.Console, in *input.File, asText bool,
	see func(record.Record)) (*keyfile.Survey, error) {
	progress := output.Begin(ctx, output.Phase{Name: "checking the file", Size: in.Size()})
	defer progress.Finish()
	survey := keyfile.NewSurvey(func() *keyfile.Reader {
		return keyfile.NewReader(input.Track(ctx, in, in.Size(), progress), input.MaxLine)
	}, func(rec *record.Record) error {
		progress.Add(1)
		see(*rec)
		return keyname.Check(rec.Key)
	})
	switch {
	case ctx.Err() != nil:
		return nil, errImportStopped
	case survey.Err != nil:
		return nil, fmt.Errorf("line %d: %w. Nothing was stored", survey.ErrLine, survey.Err)
	case survey.Keys == 0 && in.Piped:
		return nil, errors.New("the input has no keys: the command before the pipe has failed, or " +
			"found none")
	case survey.Keys == 0:
		console.Hint("the file has no keys")
	case survey.LikelyBase64 && !asText:
		return nil, errLikelyBase64
	case survey.PossiblyBase64 && !asText:
		console.Hint(`all values could be base64, and are stored as text. To decode them, rename "value" to ` +
			`"value_base64", and import again with -replace`)
	}
	if survey.Held > 0 {
		console.Hint("no import brings a lock back, so no session's end will delete %s. To leave such keys out, pipe the file "+
			"through jq 'map(select(.Session | not))'", output.SomeKeys{N: survey.Held, First: survey.HeldKey})
	}
	return survey, nil
}

// An importSource has the words in which the messages of import and restore differ.
type importSource struct {
	noun      string // what the keys come from
	run       string // one invocation of the command, with its article
	toReplace string // how to overwrite existing keys
}

var (
	fromFile   = importSource{"file", "an import", "import it with -replace"}
	fromBackup = importSource{"backup", "a restore", "stop the programs that use these keys, and restore again with -replace"}
)

// importCounts are the response of /import. Its errors have them too.
type importCounts struct {
	Stored, Kept, Expired int
	Line                  int    // the line that has failed
	StoredLater           int    `json:"stored_later"` // keys behind that line that were stored all the same
	Locked                int    // number of kept keys that belong to locks: see changeset.Spared
	LockedKey             string `json:"locked_key"`    // one of them
	InConsul              int    `json:"in_consul"`     // keys that were skipped, since they aren't ringkv's
	InConsulKey           string `json:"in_consul_key"` // one of them

	Different     int      // kept keys that have another value than their line
	DifferentKeys []string `json:"different_keys"` // the first of them

	Need capacity.Need // the room that an import would take, if its dry run was asked for that
	// HistoryNeed goes with Need, and has what the import would add to history.
	HistoryNeed capacity.HistoryNeed `json:"history_need"`
}

// An importer sends keys to a gateway, in batches.
type importer struct {
	gateway  *client.Client
	source   importSource
	dryRun   bool // the gateway only counts
	query    url.Values
	inflight *semaphore.Weighted // limits the bytes in flight
	again    string              // what to do after an error
	pins     backups.Pins        // see backups.Manifest.Shadowed

	// report adds these to the counts.
	deleted *int   // nil except for restore -delete
	undo    string // the undo command; only JSON has it

	uncertain  atomic.Bool     // some keys may be stored, and not counted as that
	superseded int             // values that were skipped because their keys occur again later
	shadowed   output.SomeKeys // were skipped because they match pins

	mu        sync.Mutex           // guards what follows
	counts    importCounts         // the counts of all batches
	need      capacity.Need        // the room that the keys would take, in a dry run that asks for it
	history   capacity.HistoryNeed // what they would add to history, in such a dry run
	locked    output.SomeKeys      // were kept in spite of -replace
	consul    output.SomeKeys      // were skipped, since they aren't ringkv's
	different differences          // were kept, with another value than the file's
	line      int                  // the earliest line that failed, with err
	err       error
}

// newImporter returns an importer for one file. about is zero unless that is a backup.
func newImporter(gateway *client.Client, replace replaceMode, source importSource, again string, about backups.Manifest) *importer {
	i := &importer{gateway: gateway, inflight: semaphore.NewWeighted(maxInflight), again: again, need: capacity.Need{},
		history: capacity.HistoryNeed{}, source: source, pins: about.Shadowed, query: url.Values{"skip-consul": {""}}}
	if replace.existing {
		i.query.Set("replace", "")
		i.query.Set("include-locked", fmt.Sprint(replace.locked))
	} else {
		i.query.Set("compare", "")
	}
	return i
}

// report prints the counts once send has returned, and returns its error.
func (i *importer) report(ctx context.Context, c cli.Call) error {
	// If no gateway answers at all, the error isn't about the first line.
	switch f, refused := errors.AsType[*client.Failure](i.err); {
	case i.err != nil && ctx.Err() != nil:
		i.err = errors.New("stopped before the end: " + i.again)
	case i.err != nil && i.dryRun:
		i.err = fmt.Errorf("%s would stop at line %d: %w", i.source.run, i.line, i.err)
	case i.err != nil && (i.line > 1 || !refused || f.Name != ""):
		but := ""
		if i.superseded > 0 {
			but = ", unless they come again later"
		}
		if refused && f.Key != "" {
			i.err = fmt.Errorf("%s: %w", output.Printable(f.Key), i.err)
		}
		i.err = fmt.Errorf("line %d: %w. All keys before it are stored%s: put this right, and %s",
			i.line, i.err, but, i.again)
	}
	if i.uncertain.Load() && !i.dryRun {
		c.Hint("the counts may be too low: a request has failed whose keys may be stored. A retry counts those as " +
			"left alone")
	}
	if i.consul.N > 0 {
		i.err = errors.Join(i.err, fmt.Errorf("not stored, since ringkv doesn't own them: %s. They are Consul's, or "+
			"their owner is unknown: see ringkv folders. Adopt their folder, with -no-copy if Consul has only old copies. "+
			"Then %s, with -replace if these values shall win over Consul's. Or use consul kv import", i.consul, i.again))
	}
	if i.shadowed.N > 0 {
		skipped := fmt.Errorf("skipped %s: when the backup was made, clients saw Consul's values under those names, and not "+
			"the backup's. To store them all the same, pipe their lines from zcat FILE into ringkv import", i.shadowed)
		if i.counts.Stored+i.counts.Kept+i.counts.Expired == 0 { // they are all that the user has asked for
			i.err = errors.Join(i.err, skipped)
		} else {
			c.Hint("%v", skipped)
		}
	}
	if isSilent := c.Quiet && c.ExpectsNo && !i.dryRun; !isSilent {
		i.different.warn(c.Console, i.source, i.dryRun)
	}
	// Beside a failure it is only a remark, so that -exit-if-no doesn't hide that failure.
	leftAlone := i.errLeftAlone()
	if leftAlone != nil && (i.dryRun || i.err != nil) {
		c.Hint("%v", leftAlone)
		leftAlone = nil
	}
	if i.superseded > 0 {
		c.Hint("skipped %d of the values, since their keys come again later: the last one wins", i.superseded)
	}
	counts, stored := map[string]any{"stored": i.counts.Stored, "kept": i.counts.Kept, "expired": i.counts.Expired}, "stored"
	if i.query.Has("compare") {
		counts["different"] = i.different.n
	}
	if i.dryRun {
		counts["dry_run"], stored = true, "would be stored"
	}
	deleted := ""
	if i.deleted != nil {
		counts["deleted"] = *i.deleted
		deleted = fmt.Sprintf(", %d %s", *i.deleted, strings.Replace(stored, "stored", "deleted", 1))
	}
	if i.undo != "" {
		counts["undo"] = i.undo
	}
	if c.JSON {
		return cmp.Or(errors.Join(i.err, c.PrintJSON(counts)), leftAlone)
	}
	c.Quiet = c.Quiet && !i.dryRun && i.err == nil // the counts are the result, or say how far the command got
	err := c.PrintSummary("%d keys %s, %d left alone since they were there, %d expired%s",
		i.counts.Stored, stored, i.counts.Kept, i.counts.Expired, deleted)
	return cmp.Or(errors.Join(i.err, err), leftAlone)
}

// A batch is the body of one request to /import.
type batch struct {
	text  []byte
	lines []int // the number of each line in the file
}

// A recordReader is a keyfile.Reader, or the keys of a restore.
type recordReader interface {
	Next() (record.Record, error)
	Line() int
}

// send sends the keys of a file, up to the first that fails. All keys before that one are stored
// when it returns.
func (i *importer) send(ctx context.Context, file recordReader, survey *keyfile.Survey) {
	phase := output.Phase{Name: "storing", Total: survey.Keys}
	if i.dryRun {
		phase.Name = "comparing"
	}
	progress := output.Begin(ctx, phase)
	defer progress.Finish()
	var sending sync.WaitGroup
	defer sending.Wait()
	post := func(b batch) {
		weight := int64(min(max(len(b.text), maxInflight/keyspace.RequestConcurrency), maxInflight))
		if err := i.inflight.Acquire(ctx, weight); err != nil {
			i.tally(importCounts{}, b.lines[0], err)
			return
		}
		sending.Go(func() {
			defer i.inflight.Release(weight)
			i.post(ctx, b)
			progress.Add(len(b.lines))
		})
	}
	var b batch
	var line []byte
	for n := 0; !i.failed(); n++ {
		rec, err := file.Next()
		switch {
		case err == nil && survey.Superseded(n, rec.Key):
			i.superseded++
			progress.Add(1)
			continue
		case err == nil && i.pins.Match(rec.Key):
			i.shadowed.Add(1, rec.Key)
			progress.Add(1)
			continue
		case err == io.EOF && n != survey.Keys:
			err = errors.New("the file has changed during the import")
		}
		// The key gets a new version. By the old one, a gateway of 0.13 might take the value for an old copy, and skip it.
		rec.Version = record.Version{}
		line = keyfile.AppendLine(line[:0], rec)
		if len(b.lines) > 0 && (err != nil || len(b.text)+len(line) > batchSize) {
			post(b)
			b = batch{text: make([]byte, 0, batchSize), lines: make([]int, 0, len(b.lines))}
		}
		if err == io.EOF {
			break
		} else if err != nil {
			i.tally(importCounts{}, file.Line(), err)
			break
		}
		b.text, b.lines = append(b.text, line...), append(b.lines, file.Line())
	}
}

// post sends a batch, and retries the rest of it after a transient failure.
func (i *importer) post(ctx context.Context, b batch) {
	var last importCounts // a retry sends the keys behind a failed line again, and counts them then
	path := "/import"
	if i.dryRun {
		path = importDryRun
	}
	err := i.gateway.Retry(ctx, func() (progressed bool, err error) {
		var counts importCounts
		_, err = i.gateway.FetchJSON(ctx, client.Request{Method: http.MethodPost, Path: path, Query: i.query,
			Header: i.gateway.BulkHeader(), Body: b.text}, &counts)
		f := client.FailureOf(err)
		f.DecodeMembers(&counts)
		if (err != nil && !f.NoEffect) || last.StoredLater > 0 {
			i.uncertain.Store(true)
		}
		last = counts
		i.tally(counts, 0, nil)
		for range counts.Line - 1 {
			b.text, b.lines = b.text[bytes.IndexByte(b.text, '\n')+1:], b.lines[1:]
		}
		return counts.Line > 1, err
	})
	if f := client.FailureOf(err); f.Status == http.StatusRequestEntityTooLarge &&
		!f.FromProxy && f.Key == "" && len(b.lines) == 1 { // the gateway hasn't read it
		rec, _ := keyfile.ParseLine(b.text) // AppendLine has written it
		err = fmt.Errorf("%s: the value has %d bytes, which is too much for the gateway: raise its -max-value, or "+
			"-max-inflight", output.Printable(rec.Key), len(rec.Value))
	}
	if err != nil {
		i.tally(importCounts{Stored: last.StoredLater}, b.lines[0], err)
	}
}

// tally adds up the counts, and keeps the error of the earliest line that has one.
func (i *importer) tally(counts importCounts, line int, err error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.counts.Stored += counts.Stored
	i.counts.Kept += counts.Kept
	i.counts.Expired += counts.Expired
	for slot, bytes := range counts.Need {
		i.need[slot] = i.need[slot].Plus(bytes)
	}
	for slot, bytes := range counts.HistoryNeed {
		i.history[slot] = i.history[slot].Plus(bytes)
	}
	i.different.add(counts)
	i.locked.Add(counts.Locked, counts.LockedKey)
	i.consul.Add(counts.InConsul, counts.InConsulKey)
	if err != nil && (i.err == nil || line < i.line) {
		i.line, i.err = line, err
	}
}

func (i *importer) failed() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.err != nil
}
