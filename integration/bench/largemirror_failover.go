//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/hashring/base/poll"
)

// This file moves the client to the mirror's target and back, as the drill in deploy/docs/mirror.md does.

// failOver lets the mirror catch up first, so that the copy must have every acknowledged write. The link is cut during
// the promotion, as after the loss of the source.
func (m *mirrorRun) failOver(ctx context.Context) error {
	var took time.Duration
	if err := m.withPeaks(ctx, "the failover", func(ctx context.Context) error {
		if _, err := m.awaitCaughtUp(ctx); err != nil {
			return err
		}
		m.source.link.cut()
		if err := m.closeVault(ctx); err != nil {
			return err
		}
		began := time.Now()
		defer func() { took = time.Since(began) }()
		return errors.Join(m.promote(ctx, "failover", m.target), m.stopService())
	}); err != nil {
		return err
	}
	m.endPhase(phaseSummary{name: "failover", time: took, command: m.stepPeaks.command})
	if err := m.verify(ctx, "the failover", m.target.vaultGateway); err != nil {
		return err
	}
	seen, err := m.step(ctx, "the client writes to the target", func() error {
		poll.Pause(ctx, 3*time.Second)
		return nil
	})
	m.expectNoFailures("the time at the target", seen)
	return err
}

func (m *mirrorRun) failBack(ctx context.Context) error {
	if err := m.asPhase(ctx, "the copy of the failback", func(ctx context.Context) error {
		return m.copyBack(ctx, "-replace", "-yes")
	}); err != nil {
		return err
	}
	began := time.Now()
	if err := m.withPeaks(ctx, "the failback", func(ctx context.Context) error {
		if err := m.closeVault(ctx); err != nil {
			return err
		}
		if err := m.copyBack(ctx, "-once"); err != nil {
			return err
		}
		return m.promote(ctx, "failback", m.source)
	}); err != nil {
		return err
	}
	m.endPhase(phaseSummary{name: "the switch of the failback", time: time.Since(began), command: m.stepPeaks.command})
	m.reportPeaks("of all steps", m.allPeaks)
	return m.verify(ctx, "the failback", m.source.vaultGateway)
}

// copyBack runs a mirror from the target to the source.
func (m *mirrorRun) copyBack(ctx context.Context, flags ...string) error {
	start := m.mark()
	cost, err := runCommand(ctx, m.source.mirrorCommand(m.target, flags...))
	m.stepPeaks.include(mirrorPeaks{command: cost.peakMemory})
	if err != nil {
		return err
	}
	m.report(fmt.Sprintf("failback, `mirror %s`: time; peak memory; bytes between the clusters", strings.Join(flags, " ")),
		duration(cost.time).text+"; "+size(cost.peakMemory).text+"; "+size(m.mark().bytes-start.bytes).text)
	return nil
}

// promote promotes the copy at a site, and moves the client there without waiting for the command's end.
func (m *mirrorRun) promote(ctx context.Context, name string, to *site) error {
	both, ctx := errgroup.WithContext(ctx)
	var cost commandCost
	began := time.Now()
	both.Go(func() (err error) {
		cost, err = runCommand(ctx, to.folderCommand("promote"))
		return err
	})
	both.Go(func() error {
		err := m.writeOncePromoted(ctx, to)
		if err == nil {
			m.report(name+", `promote`: time until Vault has its lock and a write is acknowledged",
				duration(time.Since(began)).text)
		}
		return err
	})
	err := both.Wait()
	m.stepPeaks.include(mirrorPeaks{command: cost.peakMemory})
	if err == nil {
		m.report("time until `promote` ends; its peak memory", duration(cost.time).text+"; "+size(cost.peakMemory).text)
	}
	return err
}

// writeOncePromoted waits for the checkpoint, since only ACLs would reject an earlier write, and that would stop the mirror.
func (m *mirrorRun) writeOncePromoted(ctx context.Context, to *site) error {
	if err := to.servers().await(ctx, "the folder is promoted", shortestLagPause, func() error {
		c, err := to.checkpoint(ctx)
		if err == nil && !c.Promoted {
			return errors.New("it is still a mirror's copy")
		}
		return err
	}); err != nil {
		return err
	}
	if err := m.openVault(ctx, to.deployment, to.vaultGateway); err != nil {
		return err
	}
	return m.client.write(ctx, new(vaultRequests))
}
