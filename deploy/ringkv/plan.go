package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"sync"

	"github.com/schollz/progressbar/v3"

	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/output"
	"ringkv/gateway/changeset"
	"ringkv/gateway/record"
	"ringkv/gateway/settings"
)

// keyByKeyConcurrency is the number of writes in flight. It is high because each waits for an fsync, which
// group commit shares among them.
const keyByKeyConcurrency = client.Concurrency

// A plan is what a command is going to do to many keys. The command calls print, confirm and commit in this
// order. K is what it knows of one key. That is kept on disk, so it must survive JSON.
type plan[K any] struct {
	call
	atomic  bool           // commit sends request, and doesn't call writeKey
	request client.OneStep // print adds as many changes as it can take
	// writeKey carries out a step if the key is still what the plan saw. Otherwise it says why the key stays.
	// After an error, the key is unchanged, unless that is client.ErrUnknown.
	writeKey       func(context.Context, *step[K]) (whyNot string, err error)
	includeLocked  bool   // see changeset.Spared
	replan, resume string // advice after a failure of request, and of writeKey

	mu                  sync.Mutex             // guards what follows, and request, while rows are made
	steps               output.Spool[*step[K]] // the command closes it; empty if atomic is set before print
	todo, done, skipped int                    // keys that are to be changed, were changed, and are left alone
	spared              int                    // keys that are left alone because of locks, whether they count as skipped or not
	endedLocks          someKeys               // held keys that are to be deleted
	newTTLs             someKeys               // keys whose rows don't show that their expiry changes
	replaced            int64                  // bytes of the values that the steps replace
}

// A step is what a plan does to one key. Only its exported fields reach writeKey.
type step[K any] struct {
	changeset.Change
	Item     K
	Tag      string // the ETag of the key's present value; empty if it has none
	replaces int64  // the size of that value
	skip     bool   // the change is needed, but not possible
	spared   bool   // the key is left to its session; without skip, that is no failure
	endsLock bool   // the step deletes a key that a session holds
	newTTL   bool   // the step adds or removes a TTL, and its row doesn't show that

	action, reason, values string // the columns of its row
}

// print makes the plan, and prints a row for each step. It calls stepFor with each item that list adds, up to
// concurrency at a time. stepFor returns nil if the key needs no change.
func (p *plan[K]) print(ctx context.Context, concurrency int, list func(add func(K) error) error,
	stepFor func(context.Context, K) (*step[K], error)) (rows int, err error) {
	defer func() {
		if p.spared > 0 {
			hint("leaving %s alone because of locks: see -include-locked", count(p.spared, "key"))
		}
		if p.endedLocks.n > 0 {
			hint("this ends the lock of %s, so that a second session can acquire it", p.endedLocks)
		}
		if p.newTTLs.n > 0 {
			hint("this also adds or removes the ttl of %s", p.newTTLs)
		}
	}()
	return output.PrintRows(ctx, p.out, "", concurrency, list, func(ctx context.Context, k K) (string, error) {
		s, err := stepFor(ctx, k)
		if s == nil || err != nil {
			return "", err
		}
		return fmt.Sprintf("%s\t%s\t%s\t%s\n", printable(s.Key), s.action, s.reason, s.values), p.add(s)
	})
}

func (p *plan[K]) add(s *step[K]) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.spared {
		p.spared++
	}
	if s.skip {
		p.skipped++
	}
	if s.spared || s.skip {
		return nil
	}
	if p.replaced += s.replaces; s.endsLock {
		p.endedLocks.add(1, s.Key)
	}
	if s.newTTL {
		p.newTTLs.add(1, s.Key)
	}
	if p.todo++; p.todo <= changeset.MaxKeys {
		p.request.Changes = append(p.request.Changes, s.Change)
	}
	if p.atomic {
		return nil
	}
	return p.steps.Add(s)
}

// confirm returns an error unless the user agrees to the plan, or it changes nothing.
func (p *plan[K]) confirm(ctx context.Context, ask askFunc) error {
	if p.todo == 0 {
		return nil
	}
	return ask(ctx, "Change "+count(p.todo, "key")+"? [y/N] ")
}

// commit carries out the plan, and prints the outcome. It returns nil only if no key was left alone.
func (p *plan[K]) commit(ctx context.Context) (err error) {
	if p.atomic {
		err = p.commitAtomically(ctx)
	} else if p.todo > 0 {
		err = p.commitKeyByKey(ctx)
	}
	if err == nil && p.skipped > 0 {
		return &settings.Exit{Status: 1}
	}
	return err
}

func (p *plan[K]) commitAtomically(ctx context.Context) error {
	conflicts, err := p.gateway.Commit(ctx, p.request)
	switch {
	case errors.Is(err, client.ErrUnknown):
		return fmt.Errorf("%w. Either all keys were changed, or none: look at ringkv log, or %s", err, p.replan)
	case err != nil:
		return fmt.Errorf("nothing was changed: %w", err)
	case len(conflicts) == 0:
		p.done = p.todo
		return p.printOutcome()
	}
	for _, conflict := range conflicts {
		_, _ = fmt.Fprint(p.out, staysLine(conflict.Key, changedBySomebody(conflict.Version)))
	}
	_ = p.printOutcome() // the conflict is the error to report
	return fmt.Errorf("nothing was changed, since somebody has changed %s after the plan. ringkv log "+
		"shows who: if that may be overwritten, %s", count(len(conflicts), "key"), p.replan)
}

func (p *plan[K]) commitKeyByKey(ctx context.Context) error {
	bar := output.NewProgress(int64(p.todo), nil, progressbar.OptionShowCount())
	unknown := 0
	_, err := p.steps.Print(ctx, p.out, "", keyByKeyConcurrency,
		func(ctx context.Context, s *step[K]) (line string, err error) {
			whyNot, err := p.writeKey(ctx, s)
			p.mu.Lock()
			defer p.mu.Unlock()
			if errors.Is(err, client.ErrUnknown) {
				unknown++
			}
			if err != nil {
				return "", fmt.Errorf("%s: %w", printable(s.Key), err)
			}
			_ = bar.Add(1) // fails only if the terminal is gone
			if whyNot == "" {
				p.done++
				return "", nil
			}
			p.skipped++
			return staysLine(s.Key, whyNot), nil
		})
	if _ = bar.Finish(); err != nil {
		more := ""
		if unknown > 0 {
			more = fmt.Sprintf(", and perhaps up to %d more", unknown)
		}
		return fmt.Errorf("stopped when %d of %s were changed%s: %w. %s", p.done, count(p.todo, "key"), more, err, p.resume)
	}
	return p.printOutcome()
}

func (p *plan[K]) printOutcome() error {
	_, err := fmt.Fprintf(p.out, "%d of %s changed\n", p.done, count(p.todo, "key"))
	return err
}

func staysLine(key, why string) string { return output.Printable(key) + " stays: " + why + "\n" }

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
		return errors.New("there is no terminal to ask at. Add -yes if you are sure")
	}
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
	if line = strings.ToLower(strings.TrimSpace(line)); line == "y" || line == "yes" {
		return nil
	}
	return cmp.Or(context.Cause(ctx), errors.New("the answer was no"))
}
