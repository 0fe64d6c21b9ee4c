package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/output"
	"ringkv/gateway/changeset"
	"ringkv/gateway/record"
	"ringkv/gateway/settings"
)

// This file makes the command line that takes a change back. It names the versions that the cluster has given to the
// writes, so no clock matters, and other clients' writes in the same folder stay.

// A versionRange selects the writes of one command. If both ends have the same Writer, which stands for a client at a
// gateway, it has only that Writer's versions.
type versionRange struct{ first, last record.Version }

func (r versionRange) isSet() bool { return !r.last.IsZero() }

func (r versionRange) has(v record.Version) bool {
	return !r.first.After(v) && !v.After(r.last) && (r.first.Writer != r.last.Writer || v.Writer == r.first.Writer)
}

// before returns the last point in time before the range.
func (r versionRange) before() record.Version {
	return record.Version{HLC: r.first.HLC - 1, Writer: math.MaxUint64}
}

// extend makes the range have v.
func (r *versionRange) extend(v record.Version) {
	if !r.isSet() {
		r.first, r.last = v, v
	} else if v.Writer != r.first.Writer || v.Writer != r.last.Writer {
		r.first.Writer, r.last.Writer = 0, math.MaxUint64
	}
	r.first.HLC, r.last.HLC = min(r.first.HLC, v.HLC), max(r.last.HLC, v.HLC)
}

// String returns the text that parse takes.
func (r versionRange) String() string {
	if r.first == r.last {
		return r.first.String()
	}
	return r.first.String() + ".." + r.last.String()
}

func (r *versionRange) parse(text string) error {
	first, last, isRange := strings.Cut(text, "..")
	if !isRange {
		last = first
	}
	r.first, r.last = parseRangeEnd(first, 0), parseRangeEnd(last, math.MaxUint64)
	if r.first.HLC == 0 || r.first.After(r.last) {
		return errors.New("want the whole TIME of a line of ringkv log, a version, or FIRST..LAST. To go back to a " +
			"point in time, use -to")
	}
	return nil
}

// parseRangeEnd parses a version, or its exactTime, which gets that writer. It returns zero for any other text.
func parseRangeEnd(text string, writer uint64) record.Version {
	text = strings.TrimSpace(text)
	if t, err := time.Parse(time.RFC3339, text); err == nil {
		return record.Version{HLC: record.At(t).HLC, Writer: writer}
	}
	version, _ := record.ParseVersion(text)
	return version
}

// isOneTime reports whether the range is the TIME of a line of the log, which doesn't name the writer.
func (r versionRange) isOneTime() bool { return r.first.HLC == r.last.HLC && r.first != r.last }

// An undoLine collects what the ringkv undo command for a plan needs.
type undoLine struct {
	flags   *flag.FlagSet // the flags of the command that made the plan; the undo repeats some
	places  []string      // the keys or folders that the plan writes; without any, there is no line
	writes  versionRange
	samples []string // written keys, one of each place
}

// add notes a transaction that has committed. Its version may be zero: see client.Outcome.
func (l *undoLine) add(version record.Version, changes []changeset.Change) {
	if version.IsZero() {
		return
	}
	l.writes.extend(version)
	for _, c := range changes {
		if !c.Check && len(l.samples) < len(l.places) {
			l.samples = append(l.samples, c.Key)
		}
	}
}

// checked is command, but warns and returns "" if the cluster has no history for it.
func (l *undoLine) checked(ctx context.Context, gateway *client.Client) string {
	line := l.command()
	if line != "" && l.lacksHistory(ctx, gateway) {
		hint("ringkv undo can't take this back, since the cluster has no history of these keys from before the change")
		return ""
	}
	return line
}

// command returns the command line, or "" if there is nothing to take back.
func (l *undoLine) command() string {
	if len(l.places) == 0 || !l.writes.isSet() {
		return ""
	}
	words := nextCommand("undo", l.flags)
	if isSet(l.flags, "include-locked") {
		words = append(words, "-include-locked")
	}
	words = append(words, "-change", l.writes.String())
	if slices.ContainsFunc(l.places, func(place string) bool { return strings.HasPrefix(place, "-") }) {
		words = append(words, "--")
	}
	words = append(words, l.places...)
	for i, word := range words {
		words[i] = shellWord(word)
	}
	return strings.Join(words, " ")
}

// nextCommand returns the first words of a command that goes to the same gateway as the one with these flags.
func nextCommand(name string, flags *flag.FlagSet) []string {
	words := []string{"ringkv", name}
	if settings.Given(flags)["gateway"] {
		words = append(words, "-gateway", password.ReplaceAllString(flags.Lookup("gateway").Value.String(), "$1"))
	}
	return words
}

// printUndo prints an undo command, if any, after an outcome whose printing has ended with err. In quiet mode, standard
// error is for trouble, so the command goes to standard output if that takes it. With -json, the outcome has it.
func (c call) printUndo(line string, err error) error {
	if line != "" && c.quiet && !c.json && err == nil {
		_, err = fmt.Fprintln(c.out, line)
	}
	if !c.quiet || err != nil || output.WasClosed(c.out) {
		insistOnUndo(line)
	}
	return explainLostOutcome(err)
}

func insistOnUndo(line string) {
	if line != "" {
		output.Insist("to take this back, run:\n  %s", line)
	}
}

// undoLookupTimeout limits the requests for an undo command, which are sent even after Ctrl-C.
const undoLookupTimeout = 2 * time.Second

// undoOfDelete returns the undo command for the key that a plain DELETE has just deleted, or "" if the history lacks
// that. The response to a DELETE has no version.
func (c call) undoOfDelete(ctx context.Context, flags *flag.FlagSet) string {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoLookupTimeout)
	defer cancel()
	undo := undoLine{flags: flags, places: c.args}
	find := func(query url.Values) error {
		var previous event
		r := client.Request{Path: "/log/", Key: c.arg(), Query: query}
		return c.gateway.FetchLines(ctx, r, func(line []byte) error {
			var e event
			err := client.Decode(line, &e)
			if e.Key == c.arg() && e.Change == "delete" && previous.put() && !e.Shadowed {
				undo.writes = versionRange{e.Version, e.Version}
			}
			previous = e
			return err
		})
	}
	// A busy key has a long history. All of it is read only if it is short, or if this machine's clock is ahead.
	err := find(url.Values{"since": {record.At(time.Now().Add(-maxClockDifference)).String()}})
	if err != nil || !undo.writes.isSet() {
		err = find(nil)
	}
	if f, failed := errors.AsType[*client.Failure](err); ctx.Err() != nil || failed && f.Transient {
		hint("the history doesn't answer. To take this back, give ringkv undo -change its TIME from ringkv log %s",
			shellOperand(c.arg()))
	}
	if err != nil {
		return ""
	}
	return undo.command()
}

// password matches the credentials in the address of a gateway, which must stay out of logs.
var password = regexp.MustCompile(`^([a-z]+://)?[^/]*@`)

// lacksHistory reports whether the gateway says that it doesn't know what the keys held before the change.
func (l *undoLine) lacksHistory(ctx context.Context, gateway *client.Client) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoLookupTimeout)
	defer cancel()
	return slices.ContainsFunc(l.samples, func(key string) bool {
		_, err := firstLine(gateway.Fetch(ctx, client.Request{Path: "/log/", Key: key,
			Query: url.Values{"since": {l.writes.before().String()}}}))
		f, failed := errors.AsType[*client.Failure](err)
		return failed && (f.Status == http.StatusGone || f.Status == http.StatusNotImplemented)
	})
}

var plainWord = regexp.MustCompile(`^[A-Za-z0-9_./:@,+-]+$`)

// shellOperand returns a name as the last argument of a suggested command: quoted for a shell, and after -- if the
// command would take it for a flag.
func shellOperand(name string) string {
	if strings.HasPrefix(name, "-") {
		return "-- " + shellWord(name)
	}
	return shellWord(name)
}

// shellWord quotes a word for a shell. What a terminal can't show becomes an escape in $'…'.
func shellWord(word string) string {
	if plainWord.MatchString(word) {
		return word
	} else if !strings.ContainsFunc(word, output.IsInvisible) {
		return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	quoted := []byte("$'")
	for _, c := range []byte(word) {
		if plainWord.Match([]byte{c}) {
			quoted = append(quoted, c)
		} else {
			quoted = fmt.Appendf(quoted, `\%03o`, c)
		}
	}
	return string(quoted) + "'"
}
