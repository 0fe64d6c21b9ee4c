//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"ringkv/hashring/base/poll"
)

// This file interrupts the moves of a large Vault:
//
//	a quarter is copied: kill a node ──► half: kill the mover's gateway ──► restart both ──► plan ──► move again

// killedNode isn't the first node, whose metrics show an adoption's progress.
const killedNode = 2

func (s *scale) largeVaultFaults(ctx context.Context) error {
	return s.runVault(ctx, max(s.vaultKeys()/10, smallVaultKeys), (*vaultRun).startInConsul,
		(*vaultRun).adoptWithFaults, (*vaultRun).emptyConsul, (*vaultRun).releaseWithFaults)
}

// A keyCounter returns about how many keys the store has into which a move copies.
type keyCounter func(context.Context) (int, error)

func (r *vaultRun) adoptWithFaults(ctx context.Context) error {
	return r.moveWithFaults(ctx, "adopt", r.gateway, func(ctx context.Context) (int, error) {
		keys, err := endpoint{addr: r.d.addrs[0]}.metric(ctx, "ringkv_store_keys")
		return int(keys), err
	})
}

// emptyConsul gives the release all keys to copy, and lets the killed node catch up before it is killed again.
func (r *vaultRun) emptyConsul(ctx context.Context) error {
	if _, err := r.command(ctx, "finish", "-yes"); err != nil {
		return err
	}
	return r.d.awaitHealthy(ctx)
}

func (r *vaultRun) releaseWithFaults(ctx context.Context) error {
	return r.moveWithFaults(ctx, "release", r.d.consul, func(ctx context.Context) (int, error) {
		return r.d.consul.countKeys(ctx, vaultFolder)
	})
}

func (r *vaultRun) moveWithFaults(ctx context.Context, command string, newStore endpoint, countKeys keyCounter) error {
	var m resumedMove
	_, earlierWrites := r.client.ledger.counts()
	name := fmt.Sprintf("`%s` of %s keys, killed and run again", command, number(r.keys))
	if _, err := r.step(ctx, name, func() (err error) {
		if m.copied, err = r.interrupt(ctx, command, countKeys); err != nil {
			return err
		}
		if m.journalKeys, err = r.countJournalKeys(ctx); err != nil {
			return err
		}
		if m.plan, err = r.command(ctx, command, "-dry-run"); err != nil {
			return err
		}
		_, untilPlan := r.client.ledger.counts()
		m.result, err = r.command(ctx, command, "-yes")
		_, untilEnd := r.client.ledger.counts()
		m.writesUntilPlan, m.writes = untilPlan-earlierWrites, untilEnd-earlierWrites
		return err
	}); err != nil {
		return err
	}
	r.note(r.label("keys in the new store at the kill; to copy in the next plan; copied then"),
		number(m.copied)+"; "+number(m.plan.Copies)+"; "+number(m.result.Copies))
	r.note(r.label("keys below `"+journalsFolder+"` after the kill"), number(m.journalKeys))
	return errors.Join(m.check(), r.verify(ctx, "`"+command+"`", newStore))
}

// interrupt starts a move, kills a node and the mover's gateway, and restarts them. It returns the number of keys in the
// new store just before the gateway's death.
func (r *vaultRun) interrupt(ctx context.Context, command string, countKeys keyCounter) (copied int, err error) {
	d := r.d
	var running sync.WaitGroup
	defer running.Wait()
	moving, end := context.WithCancelCause(ctx)
	defer end(nil)
	errNotInterrupted := errors.New("the move has ended before its gateway was killed: use more -keys")
	running.Go(func() {
		_, err := r.command(moving, command, "-yes")
		end(cmp.Or(err, errNotInterrupted))
	})
	if _, err := awaitCopies(moving, countKeys, r.keys/4); err != nil {
		return 0, err
	}
	if err := d.nodes[killedNode].Kill(); err != nil {
		return 0, err
	}
	copied, err = awaitCopies(moving, countKeys, r.keys/2)
	if err != nil {
		return 0, cmp.Or(d.nodes.startAgain(killedNode), fmt.Errorf("after a node was killed: %w", err))
	}
	if err := d.gateways[0].Kill(); err != nil {
		return 0, err
	}
	running.Wait()
	if err := errors.Join(d.nodes.startAgain(killedNode), d.gateways.startAgain(0)); err != nil {
		return 0, err
	}
	if errors.Is(context.Cause(moving), errNotInterrupted) {
		return 0, errNotInterrupted
	}
	return copied, d.awaitGateway(ctx, d.addr)
}

// awaitCopies returns the number of keys in the new store once that is at least want.
func awaitCopies(ctx context.Context, countKeys keyCounter, want int) (int, error) {
	for {
		keys, err := countKeys(ctx)
		if err != nil || keys >= want {
			return keys, cmp.Or(context.Cause(ctx), err)
		}
		poll.Pause(ctx, 100*time.Millisecond)
	}
}

// A resumedMove has the counts of a move that was interrupted and run again.
type resumedMove struct {
	copied, journalKeys     int        // keys in the new store and in journalsFolder when the gateway was killed
	plan, result            moveCounts // of the second run
	writesUntilPlan, writes int        // of the client, since the first run began
}

// check returns an error if the second run has written copied keys again. Each write of the client can outdate one copy,
// and can add one key of the journal to the count of copies.
func (m resumedMove) check() error {
	if kept := m.plan.Keys - m.plan.Copies; kept < max(1, m.copied-2*m.writesUntilPlan) {
		return fmt.Errorf("the next plan keeps only %d of about %d copied keys", kept, m.copied)
	}
	if m.result.Copies > m.plan.Copies+m.writes {
		return fmt.Errorf("the second run has copied %d keys, but its plan had %d, and the client has written %d",
			m.result.Copies, m.plan.Copies, m.writes)
	}
	return nil
}
