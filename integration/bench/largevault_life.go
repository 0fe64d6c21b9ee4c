//go:build linux

package main

import (
	"context"
	"errors"
	"strings"
	"time"

	"ringkv/hashring/base/poll"
	"ringkv/integration/harness/load"
)

// This file has the summary of a large Vault's phases, and the accident that happens to it while it is mirrored.

// A phaseSummary is a row of the published table. Memory is the peak of the resident set, in bytes.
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

// noteSummary prints a row for each phase that has ended. In large-vault, those rows are also published.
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
		if r.scenario == "large-vault" {
			memory := size(p.node).text + "; " + size(p.gateway).text + "; " + command
			r.rows[r.scenario] += tableRow(p.name, duration(p.time).text, longest, memory)
		}
	}
}

// accident deletes the mount, which must stop the mirror, and restores it. The mirror then wouldn't resume by itself,
// since the client has deleted other keys meanwhile.
func (m *mirrorRun) accident(ctx context.Context) error {
	if err := m.deleteAndRestore(ctx, m.awaitStopAtMassDeletion); err != nil {
		return err
	}
	return m.asPhase(ctx, "the mirror catches up", func(ctx context.Context) error {
		cost, err := runCommand(ctx, m.target.mirrorCommand(m.source, "-once", "-max-delete=100"))
		m.stepPeaks.include(mirrorPeaks{command: cost.peakMemory})
		if err != nil {
			return err
		}
		if err := m.startService(); err != nil {
			return err
		}
		_, err = m.awaitCaughtUp(ctx)
		return err
	})
}

func (m *mirrorRun) awaitStopAtMassDeletion(ctx context.Context) error {
	service := m.service[0]
	poll.Await(ctx, sized(m.scale, 15*time.Minute, time.Minute), service.Ended())
	select {
	case <-service.Ended():
		m.service = nil
	default:
		return errors.New("the mirror hasn't stopped at the deletion of the mount")
	}
	if !strings.Contains(service.Tail(2<<10), "so the mirror stops") {
		return exitError(service)
	}
	left, err := m.target.vaultGateway.countMount(ctx)
	if err == nil {
		m.report("keys left in the copy when the mirror has stopped", number(left))
	}
	return err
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
