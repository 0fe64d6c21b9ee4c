//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"ringkv/integration/load"
)

// This file has the summary of a large Vault's phases, and the accident that happens to it while it is mirrored.

// A phaseSummary is a row of the table in README.md. Memory is the peak of the resident set, in bytes.
type phaseSummary struct {
	name          string
	time          time.Duration
	seen          *vaultRequests // nil if the client was stopped
	node, gateway float64        // the largest one of all clusters
	command       float64        // 0 if it isn't measured
}

// beginPhase resets the peak memory of all servers.
func (r *vaultRun) beginPhase() (err error) {
	for _, d := range r.clusters() {
		err = errors.Join(err, d.nodes.ResetPeak(), d.gateways.ResetPeak())
	}
	return err
}

// endPhase adds the servers' peak memory to a phase, and keeps it for the summary.
func (r *vaultRun) endPhase(p phaseSummary) {
	for _, d := range r.clusters() {
		p.node, p.gateway = max(p.node, d.nodes.largestPeak()), max(p.gateway, d.gateways.largestPeak())
	}
	r.phases = append(r.phases, p)
}

func (r *vaultRun) clusters() []*deployment {
	if r.mirrorTarget == nil {
		return []*deployment{r.d}
	}
	return []*deployment{r.d, r.mirrorTarget}
}

func (m meter) largestPeak() (bytes float64) {
	for i := range m {
		bytes = max(bytes, m[i:i+1].Peak())
	}
	return bytes
}

// noteSummary prints a row for each phase that has ended.
func (r *vaultRun) noteSummary() {
	for _, p := range r.phases {
		longest, command := "stopped", "–"
		if p.seen != nil {
			longest = duration(p.seen.longest).text
		}
		if p.command > 0 {
			command = size(p.command).text
		}
		r.note(r.label("**"+p.name+"**: time; longest request; peak memory of a node; of a gateway; of `ringkv`"),
			strings.Join([]string{duration(p.time).text, longest, size(p.node).text, size(p.gateway).text, command}, "; "))
	}
}

// accident deletes the mount, waits until the mirror has copied that, and restores it. The mirror is stopped during the
// undo, whose time would otherwise be that of two clusters on the same CPUs.
func (m *mirrorRun) accident(ctx context.Context) error {
	awaitDeletion := func(ctx context.Context) error {
		if err := m.awaitCheckpoint(ctx, time.Now()); err != nil {
			return err
		}
		left, err := m.target.vaultGateway.countKeys(ctx, vaultFolder+vaultMount)
		if err == nil && left > 0 {
			err = fmt.Errorf("the mirror's copy of the mount has %d keys after its deletion", left)
		}
		return err
	}
	stopMirror := func(ctx context.Context) error {
		began := time.Now()
		err := m.withPeaks(ctx, "the mirror of the deletion", awaitDeletion)
		m.endPhase(phaseSummary{name: "the mirror has the deletion", time: time.Since(began), command: m.stepPeaks.command})
		return errors.Join(err, m.stopService())
	}
	if err := m.deleteAndRestore(ctx, stopMirror); err != nil {
		return err
	}
	return m.asPhase(ctx, "the mirror catches up", func(ctx context.Context) error {
		if err := m.startService(); err != nil {
			return err
		}
		_, err := m.awaitCaughtUp(ctx)
		return err
	})
}

// asPhase is besideClient for work that gets a row in the summary.
func (m *mirrorRun) asPhase(ctx context.Context, name string, work func(context.Context) error) error {
	var took time.Duration
	seen, err := m.besideClientWithFailures(ctx, name, func(ctx context.Context) error {
		began := time.Now()
		defer func() { took = time.Since(began) }()
		return work(ctx)
	})
	m.expectNoFailures(name, seen)
	if err == nil {
		m.endPhase(phaseSummary{name: name, time: took, seen: seen, command: m.stepPeaks.command})
	}
	return err
}

// otherMount is a Vault's storage that keeps the client's keys in a second mount.
type otherMount struct{ vaultStorage }

func (otherMount) keyOf(key string) string {
	return "logical/other/" + strings.TrimPrefix(key, vaultMount)
}

func (o otherMount) Write(ctx context.Context, w load.VaultWrite) error {
	w.Key = o.keyOf(w.Key)
	return o.vaultStorage.Write(ctx, w)
}

func (o otherMount) Read(ctx context.Context, key string) ([]byte, error) {
	return o.vaultStorage.Read(ctx, o.keyOf(key))
}

// newEmptyLedger returns the ledger of a mount without keys.
func newEmptyLedger() *vaultLedger {
	l := newVaultLedger(1) // beginWrite needs a key to choose from
	l.states[0] = keyState{acknowledged: absent, sent: absent}
	return l
}

// checkAndEmpty compares each key with the client's ledger, and then deletes it.
func (c vaultClient) checkAndEmpty(ctx context.Context) error {
	keys, _ := c.ledger.counts()
	for n := range keys {
		got, err := c.storage.Read(ctx, vaultKey(n))
		if err == nil {
			err = c.ledger.check(n, got)
		}
		if err == nil {
			err = c.storage.Write(ctx, load.VaultWrite{Key: vaultKey(n)})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
