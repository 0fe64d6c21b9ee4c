//go:build linux

package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// This file sets up the mirror of a large Vault, and has the order of its steps in large-mirror.
//
//	vaultClient ──► second gateway ──► source's nodes ◄── first gateway
//	                                                            │ a link that counts bytes
//	                                                            ▼
//	                target's nodes, on loop disks ◄── gateway ◄── ringkv mirror

func (s *scale) largeMirror(ctx context.Context) error {
	return s.runVault(ctx, s.vaultKeys(), (*vaultRun).startImported,
		mirrored((*mirrorRun).steadyState, (*mirrorRun).clientLatency, (*mirrorRun).restarts, (*mirrorRun).linkOutage))
}

// startImported starts a cluster and imports the keys, which is faster than to fill Consul and adopt them.
func (r *vaultRun) startImported(ctx context.Context) (err error) {
	if r.gateway.token, err = r.d.startVaultConsul(ctx); err != nil {
		return err
	}
	if err := r.startServers(ctx); err != nil {
		return err
	}
	export := filepath.Join(r.d.dir, "vault.jsonl")
	if err := writeVaultExport(export, r.keys); err != nil {
		return err
	}
	_, err = r.d.ringkv(ctx, "import", export)
	return errors.Join(err, os.Remove(export))
}

func writeVaultExport(path string, keys int) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	out := bufio.NewWriter(file)
	for n := range keys {
		key, encoded := initialVaultEntry(n)
		_, _ = fmt.Fprintf(out, `{"key":%q,"value_base64":"%s"}`+"\n", key, encoded) // Flush returns the error
	}
	return errors.Join(out.Flush(), file.Close())
}

// A mirrorRun is the state of the mirror's phase. source and target keep their names during the failback.
type mirrorRun struct {
	*vaultRun
	source, target *site
	service        meter // the ringkv mirror that runs until the failover; empty while it is stopped
	diskBytes      int64 // the size of each disk of the target
	firstCopyTime  time.Duration
	// stepPeaks are those of the present step, and allPeaks those of the steps that have ended.
	stepPeaks, allPeaks mirrorPeaks
}

// A mirrorStep is something that happens while the folder is mirrored.
type mirrorStep func(*mirrorRun, context.Context) error

// mirrored returns a phase that copies the folder to a second cluster, runs some steps, and fails over and back. It leaves
// the client where it was, and stops the second cluster.
func mirrored(steps ...mirrorStep) vaultPhase {
	return func(r *vaultRun, ctx context.Context) error {
		return r.mirror(ctx, slices.Concat(steps, []mirrorStep{(*mirrorRun).failOver, (*mirrorRun).failBack}))
	}
}

func (r *vaultRun) mirror(ctx context.Context, steps []mirrorStep) (err error) {
	m := &mirrorRun{vaultRun: r}
	// A move leaves garbage in its gateway, which would hide the memory that the mirror adds.
	if err := r.d.gateways.killAndRestart(0); err != nil {
		return err
	}
	if err := r.d.awaitGateway(ctx, r.d.addr); err != nil {
		return err
	}
	if m.source, err = newSite(ctx, r.d, r.gateway); err != nil {
		return err
	}
	defer m.source.link.cut()
	if err := m.startTarget(ctx); err != nil {
		return fmt.Errorf("start the mirror's target: %w", err)
	}
	r.mirrorTarget = m.target.deployment
	defer func() {
		r.mirrorTarget = nil
		m.target.link.cut()
		if err != nil { // the client may be at the target, and can release its lock only while that runs
			err = errors.Join(err, r.closeVault(ctx))
		}
		err = errors.Join(err, m.stopService(), m.target.stop())
	}()
	if err := m.firstCopy(ctx); err != nil {
		if _, ok := errors.AsType[commandError](err); ok && r.isReference { // the later phases don't need a mirror
			r.note(r.label("**failed**"), err.Error())
			return nil
		}
		return err
	}
	for _, step := range steps {
		if err := step(m, ctx); err != nil {
			return err
		}
	}
	return nil
}

// startTarget starts an empty cluster with a Consul of its own. Its disks are sized for the Vault's keys, with those that
// the client will create during the outage.
func (m *mirrorRun) startTarget(ctx context.Context) error {
	d, err := m.newDeployment(setup{build: m.d.build, tokens: true})
	if err != nil {
		return err
	}
	keys, _ := m.client.ledger.counts()
	keys += int(m.outageTime()/vaultWriteInterval) * 4 / 10 // see beginWrite
	m.diskBytes = nodeDiskSize(keys, vaultNameBytes, base64.StdEncoding.EncodedLen(vaultValueBytes))
	var disks []string
	for range 3 {
		disk, err := m.newLoopDisk(ctx, m.diskBytes)
		if err != nil {
			return err
		}
		disks = append(disks, disk)
	}
	d.disks = disks
	vaultToken, err := d.startVaultConsul(ctx)
	if err != nil {
		return err
	}
	if err := d.startRingkv(ctx); err != nil {
		return err
	}
	m.target, err = newSite(ctx, d, endpoint{d.addr, vaultToken})
	return err
}

func (m *mirrorRun) outageTime() time.Duration {
	return cmp.Or(m.outage, sized(m.scale, 10*time.Minute, 10*time.Second))
}

func (m *mirrorRun) startService() error {
	return m.service.start(m.target.mirrorCommand(m.source))
}

func (m *mirrorRun) stopService() error {
	if len(m.service) == 0 {
		return nil
	}
	m.readMemoryPeaks()
	service := m.service[0]
	m.service = nil
	return service.Kill()
}

// runningPrograms are those whose exit ends a wait.
func (m *mirrorRun) runningPrograms() meter {
	return slices.Concat(m.service, m.source.servers(), m.target.servers())
}

// report prints a row.
func (m *mirrorRun) report(what, figure string) { m.note(m.label(what), figure) }

// withPeaks runs a step with a timeout, and prints its peaks, also if it fails.
func (m *mirrorRun) withPeaks(ctx context.Context, name string, work func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, m.outageTime()+sized(m.scale, time.Hour, 5*time.Minute))
	defer cancel()
	err := m.measurePeaks(ctx, func() error { return work(ctx) })
	m.reportPeaks("meanwhile", m.stepPeaks)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// besideClient is withPeaks while the client runs. No request may fail.
func (m *mirrorRun) besideClient(ctx context.Context, name string, work func(context.Context) error) error {
	seen, err := m.besideClientWithFailures(ctx, name, work)
	m.expectNoFailures(name, seen)
	return err
}

func (m *mirrorRun) besideClientWithFailures(ctx context.Context, name string, work func(context.Context) error) (
	seen *vaultRequests, err error,
) {
	seen = new(vaultRequests)
	err = m.withPeaks(ctx, name, func(ctx context.Context) (err error) {
		seen = m.client.during(ctx, func() { err = work(ctx) })
		m.noteRequests(seen)
		return errors.Join(seen.stale, err)
	})
	return seen, err
}
