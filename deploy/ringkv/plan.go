package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"sync"

	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/output"
	"ringkv/gateway/changeset"
	"ringkv/gateway/record"
	"ringkv/gateway/rollout"
	"ringkv/gateway/settings"
)

// A plan is what a command is going to do to many keys. The command calls row for each step, and then remark, confirm
// and commit. K is what it knows of one key.
type plan[K any] struct {
	call
	atomic  bool           // commit sends request, and doesn't call writeKey
	request client.OneStep // row adds the changes, if atomic is set by then
	// writeKey carries out a step if the key is still what the plan saw. Otherwise it says why the key stays.
	// After an error, the key is unchanged, unless that is client.ErrUnknown.
	writeKey       func(context.Context, *step[K]) (whyNot string, err error)
	maxBatch       int64  // if the plan isn't atomic, request may take steps of this size together: see batcher
	includeLocked  bool   // see whyLocked
	dryRun         bool   // the plan is only printed
	verb           verb   // zero for "change"
	replan, resume string // advice after a failure of request, and of writeKey
	undo           undoLine
	printing       sync.Mutex // guards out while steps are under way; a write to it may block

	mu                  sync.Mutex             // guards what follows, request and undo, while steps are under way
	steps               output.Spool[*step[K]] // the command closes it; empty if atomic is set before row
	todo, done, skipped int                    // keys that are to be changed, were changed, and are left alone
	deferred            int                    // steps that are Deferred
	spared              int                    // keys that are left alone because of locks, whether they count as skipped or not
	endedLocks          someKeys               // held keys that are to be deleted
	newTTLs             someKeys               // keys whose rows don't show that their expiry changes
	replaced            int64                  // bytes of the values that the steps replace

	rivals    []rollout.Status // see findRivals
	rivalsErr error            // why they are unknown

	rest *restOfFolder // what else has to stay as the plan has seen it; nil except for apply
}

// A verb says what a plan does, in the question and in the outcome.
type verb struct{ question, outcome string }

func (v verb) orChange() verb { return cmp.Or(v, verb{"Change", "changed"}) }

// A step is what a plan does to one key. Steps are kept on disk, so they must survive JSON.
type step[K any] struct {
	changeset.Change
	Target   *changeset.Change `json:",omitzero"` // the key's copy, which belongs into the same transaction
	Item     K                 `json:",omitzero"`
	Tag      string            `json:",omitzero"` // the ETag of the key's present value; empty if it has none
	Replaces int64             `json:",omitzero"` // the size of the values that the step replaces
	Restores int64             `json:",omitzero"` // the size of the value that the gateway takes from the history
	Skip     bool              `json:",omitzero"` // the change is needed, but not possible
	Spared   bool              `json:",omitzero"` // the key is left to its session; without Skip, that is no failure
	EndsLock bool              `json:",omitzero"` // the step deletes a key that a session holds
	NewTTL   bool              `json:",omitzero"` // the step adds or removes a TTL, and its row doesn't show that
	// Deferred is for the destination of a move that is being undone. If the plan goes key by key, the step is carried
	// out only after all other steps have succeeded.
	Deferred bool `json:",omitzero"`

	Action, Reason, Values string // the columns of its row
	// Diff has the changed lines of the value, safe to print and each with its newline. See plan.showsDiffs.
	Diff string `json:",omitzero"`

	inDoubt bool // a batch may have carried out the step
}

// changes returns what the gateway is asked to do, which is nothing if the key is left alone.
func (s *step[K]) changes() []changeset.Change {
	switch {
	case s.Spared || s.Skip:
		return nil
	case s.Target == nil:
		return []changeset.Change{s.Change}
	}
	return []changeset.Change{s.Change, *s.Target}
}

// requestSize returns at least what the step takes of the gateway's limit on new keys and values.
func (s *step[K]) requestSize() (bytes int64) {
	const overhead = 128 // more than a gateway counts for a key, besides its name, value and type
	for _, c := range s.changes() {
		bytes += int64(len(c.Key) + len(c.Value) + 2*len(*cmp.Or(c.Type, new(string))) + overhead)
	}
	return bytes
}

// size is requestSize with the values that the gateway reads for the step.
func (s *step[K]) size() int64 { return s.requestSize() + s.Replaces + s.Restores }

// showsDiffs reports whether each row is followed by its step's Diff.
func (p *plan[K]) showsDiffs() bool {
	byDefault := !p.json && !p.quiet && output.IsTerminal(p.out)
	return p.patch || byDefault
}

// row adds a step to the plan, and returns its line. It is safe for concurrent use.
func (p *plan[K]) row(s *step[K]) (line string, err error) {
	switch {
	case p.json:
		row := planRow{Key: s.Key, Action: s.Action, Reason: s.Reason}
		if s.Target != nil {
			row.To = s.Target.Key
		}
		line = row.line()
	case !p.quiet:
		line = fmt.Sprintf("%s\t%s\t%s\t%s\n", printable(s.Key), s.Action, s.Reason, s.Values)
	default:
		line = fmt.Sprintf("%s\t%s\t%s\n", printable(s.Key), s.Action, s.Reason)
	}
	if p.showsDiffs() {
		line += s.Diff
	} else if s.Skip && p.hidesRows() {
		hint("%s stays: %s", printable(s.Key), s.Reason)
	}
	return line, p.add(s)
}

// hidesRows reports whether quiet mode leaves out the rows, as it does unless somebody has to read them.
func (p *plan[K]) hidesRows() bool { return p.quiet && !p.json && !p.dryRun && !p.mayAsk && !p.patch }

// rowsOut returns where the rows are printed.
func (p *plan[K]) rowsOut() io.Writer {
	if p.hidesRows() {
		return io.Discard
	}
	return p.out
}

// remark says what the rows imply, and don't show.
func (p *plan[K]) remark() {
	if p.spared > 0 {
		hint("leaving %s alone because of locks: see -include-locked", count(p.spared, "key"))
	}
	if p.endedLocks.n > 0 {
		hint("this ends the lock of %s, so that a second session can acquire it", p.endedLocks)
	}
	if p.newTTLs.n > 0 {
		hint("this also adds or removes the ttl of %s", p.newTTLs)
	}
}

func (p *plan[K]) add(s *step[K]) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.Spared {
		p.spared++
	}
	if s.Skip {
		p.skipped++
	}
	if s.Spared || s.Skip {
		return nil
	}
	if p.replaced += s.Replaces; s.EndsLock {
		p.endedLocks.add(1, s.Key)
	}
	if s.Deferred {
		p.deferred++
	}
	if s.NewTTL {
		p.newTTLs.add(1, cmp.Or(s.Target, &s.Change).Key)
	}
	if p.todo++; p.atomic {
		p.request.Changes = append(p.request.Changes, s.changes()...)
		return nil
	}
	withoutRow := *s // the row is printed only once, and would be most of what is stored
	withoutRow.Action, withoutRow.Reason, withoutRow.Values, withoutRow.Diff = "", "", "", ""
	return p.steps.Add(&withoutRow)
}

// confirm returns an error unless the user agrees to the plan, or it changes nothing, as in a dry run.
func (p *plan[K]) confirm(ctx context.Context, ask askFunc) error {
	if p.todo == 0 || p.dryRun {
		return nil
	}
	return ask(ctx, p.verb.orChange().question+" "+count(p.todo, "key")+"? [y/N] ")
}

// commit carries out the plan unless it is a dry run, and prints the outcome. It returns nil only if no key was left
// alone.
func (p *plan[K]) commit(ctx context.Context) (err error) {
	defer p.reportSecondInterrupt()()
	switch {
	case p.todo == 0 || p.dryRun:
		if p.json {
			err = p.printOutcome(ctx)
		}
	case p.atomic:
		err = p.commitAtomically(ctx)
	default:
		err = p.commitKeyByKey(ctx)
	}
	if err == nil && !p.dryRun && p.todo > 0 {
		err = p.rest.verify(ctx, p.call)
	}
	if err == nil && !p.dryRun {
		err = p.checkRivals()
	}
	if err == nil && p.skipped > 0 {
		return &settings.Exit{Status: 1}
	}
	return err
}

func (p *plan[K]) commitAtomically(ctx context.Context) error {
	outcome, err := p.rest.commit(ctx, p.gateway, p.request)
	switch {
	case errors.Is(err, client.ErrUnknown):
		return fmt.Errorf("%w. Either all keys were changed, or none: look at ringkv log, or %s", err, p.replan)
	case err != nil:
		return fmt.Errorf("nothing was changed: %w", err)
	case len(outcome.Conflicts) == 0:
		p.mu.Lock()
		p.done = p.todo
		p.undo.add(outcome.Version, p.request.Changes)
		p.mu.Unlock()
		return p.printOutcome(ctx)
	}
	for _, conflict := range outcome.Conflicts {
		_ = p.printStays(conflict.Key, explainConflict(conflict))
	}
	_ = p.printOutcome(ctx) // the conflict is the error to report
	return &conflictError{len(outcome.Conflicts), p.replan}
}

// A conflictError says that a transaction has changed nothing, since some keys aren't what its plan saw.
type conflictError struct {
	keys   int
	replan string
}

func (e *conflictError) Error() string {
	return fmt.Sprintf("nothing was changed, since somebody has changed %s after the plan. ringkv log "+
		"shows who: if that may be overwritten, %s", count(e.keys, "key"), e.replan)
}

// printOutcome prints the counts, and the command that takes the change back.
func (p *plan[K]) printOutcome(ctx context.Context) error {
	undo := p.undo.checked(ctx, p.gateway)
	if p.json {
		return p.printUndo(undo, p.printJSON(p.outcome(undo)))
	}
	return p.printUndo(undo, p.printSummary("%d of %s %s", p.done, count(p.todo, "key"), p.verb.orChange().outcome))
}

func (p *plan[K]) outcome(undo string) planOutcome {
	return planOutcome{Planned: p.todo, Changed: p.done, Skipped: p.skipped, DryRun: p.dryRun,
		Atomic: p.atomic || p.todo <= 1, Undo: undo}
}

// reportSecondInterrupt handles the second Ctrl-C until stop is called. The first one lets the writes in flight end.
// The second one ends the program at once, but not without the undo command for the writes so far.
func (p *plan[K]) reportSecondInterrupt() (stop func()) {
	interrupts := make(chan os.Signal, 2)
	signal.Notify(interrupts, os.Interrupt)
	var waiting sync.WaitGroup
	waiting.Go(func() {
		<-interrupts
		if _, again := <-interrupts; !again {
			return
		}
		p.mu.Lock()
		output.Insist("interrupted when %d of %s were %s. The outcome of the writes in flight is unknown: look at "+
			"ringkv log", p.done, count(p.todo, "key"), p.verb.orChange().outcome)
		insistOnUndo(p.undo.command())
		os.Exit(130) // as a shell reports death by SIGINT
	})
	return func() {
		signal.Stop(interrupts)
		close(interrupts)
		waiting.Wait()
	}
}

// planJSON is the help text of -json for the commands that have a plan.
const planJSON = "print each key of the plan as a JSON object on one line, and then an object with the counts"

// A planRow is a key in the output of -json.
type planRow struct {
	Key    string `json:"key"`
	Action string `json:"action"`
	To     string `json:"to,omitempty"` // where the key is copied or moved
	Reason string `json:"reason"`
}

func (r planRow) line() string {
	var line strings.Builder
	_ = call{out: &line}.printJSON(r) // never fails for this type and writer
	return line.String()
}

// A planOutcome is the last line of -json.
type planOutcome struct {
	Planned int    `json:"planned"`
	Changed int    `json:"changed"`
	Skipped int    `json:"skipped"` // keys that should have changed, and are left alone
	Atomic  bool   `json:"atomic"`
	DryRun  bool   `json:"dry_run,omitzero"`
	Undo    string `json:"undo,omitempty"`
}

// printStays reports a key that isn't changed after all. It is safe for concurrent use.
func (p *plan[K]) printStays(key, why string) (err error) {
	p.printing.Lock()
	defer p.printing.Unlock()
	switch {
	case p.json:
		err = p.printJSON(planRow{Key: key, Action: "stays", Reason: why})
	case p.quiet:
		hint("%s stays: %s", printable(key), why)
	default:
		_, err = fmt.Fprintf(p.out, "%s stays: %s\n", printable(key), why)
	}
	return err
}

func explainConflict(c changeset.Conflict) string {
	if c.Expired {
		return "its ttl is over"
	}
	return changedBySomebody(c.Version)
}

// changedBySomebody describes a key's present version, which is zero if it has no value.
func changedBySomebody(now record.Version) string {
	if now.IsZero() {
		return "somebody deleted it"
	}
	return "somebody changed it at " + shortTime(now.Time())
}

// An askFunc returns an error unless the answer to a question is yes.
type askFunc func(ctx context.Context, question string) error

// yesFlag defines -yes, and returns the function that asks on the terminal unless that is set.
func yesFlag(flags *flag.FlagSet) askFunc {
	yes := flags.Bool("yes", false, "skip the confirmation; required without a terminal")
	return func(ctx context.Context, question string) error {
		if *yes {
			return nil
		}
		return confirmOnTerminal(ctx, question)
	}
}

func confirmOnTerminal(ctx context.Context, question string) error {
	if !output.IsTerminal(os.Stdin) {
		return errors.New("there is no terminal to ask for confirmation. Add -yes if you are sure")
	}
	if isYes(readAnswer(ctx, question)) {
		return nil
	}
	return cmp.Or(context.Cause(ctx), errors.New("the answer was no"))
}

func isYes(answer string) bool { return answer == "y" || answer == "yes" }

// readAnswer asks on the terminal, and returns the answer in lower case. That is empty if ctx ends first.
func readAnswer(ctx context.Context, question string) string {
	fmt.Fprint(os.Stderr, question)
	answer := make(chan string, 1)
	go func() { // A read from a terminal can't be cancelled, so this may last until the program exits.
		line, _ := bufio.NewReader(os.Stdin).ReadString('\n')
		answer <- line
	}()
	line := ""
	select {
	case line = <-answer:
	case <-ctx.Done():
	}
	if !strings.HasSuffix(line, "\n") {
		fmt.Fprintln(os.Stderr)
	}
	return strings.ToLower(strings.TrimSpace(line))
}
