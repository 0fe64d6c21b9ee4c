//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

// This file measures the CPU time of writing many keys, by the command's jobs and by transactions.

const bulkKeys, bulkFolder = 100_000, "bulk/"

// bulkJobs are the jobs of a turn, in their order.
var bulkJobs = [...]string{"restore", "import", "mirror"}

func (s *scale) bulk(ctx context.Context) error {
	l := layout{bulkFolder, padding, 10, cmp.Or(s.keys, sized(s, bulkKeys, 2000)) / 10}
	// Each build stores and backs up the keys itself, so that it needn't read the other's files.
	consul, err := s.deployConsulServers(ctx)
	if err != nil {
		return err
	}
	if err := fillConsul(ctx, consul.endpoint, l); err != nil {
		return err
	}
	sources := []*deployment{consul}
	for _, build := range s.builds() {
		d, err := s.deploy(ctx, setup{build: build})
		if err != nil {
			return err
		}
		if err := d.importKeys(ctx, l); err != nil {
			return err
		}
		sources = append(sources, d)
	}
	for _, d := range sources {
		if err := d.servers().await(ctx, "a backup has all keys", time.Second, func() error {
			return d.backUp(ctx, l.total())
		}); err != nil {
			return err
		}
	}
	if err := s.compareTransactionCPU(ctx, sources); err != nil {
		return err
	}
	for _, d := range sources {
		if err := d.stop(); err != nil {
			return err
		}
	}
	return s.compareJobs(ctx, sources, l)
}

// compareJobs restores the backup of each source, of which Consul is the first. ringkv then runs the other jobs.
func (s *scale) compareJobs(ctx context.Context, sources []*deployment, l layout) error {
	otherValues := filepath.Join(s.dir, "other.jsonl")
	if err := l.writeExport(otherValues, strings.ToUpper(value)); err != nil {
		return err
	}
	var jobs [len(bulkJobs)][][]figures // by job, build and round
	for job := range jobs {
		jobs[job] = make([][]figures, len(sources)-1)
	}
	restores, err := inTurns(sources, sized(s, s.rounds, 1), func(source *deployment) (figures, error) {
		if source.isConsul() {
			return s.restore(ctx, source, l)
		}
		turn, err := s.bulkTurn(ctx, source, l, otherValues)
		build := slices.Index(sources, source) - 1
		for job, f := range turn {
			jobs[job][build] = append(jobs[job][build], f)
		}
		return figures{}, err
	})
	if err != nil {
		return err
	}
	for job, name := range bulkJobs {
		var times, p99s []quantity
		for build, rounds := range jobs[job] {
			s.compare(fmt.Sprintf("%s`%s` of %s keys: CPU for a key", buildLabel(build), name, number(l.total())),
				medianCPU(rounds), "`consul snapshot restore`", medianCPU(restores[0]))
			times = append(times, medianTime(rounds))
			p99s = append(p99s, medianOf(rounds, p99, func(ms float64) quantity { return duration(time.Duration(ms * 1e6)) }))
		}
		s.compareBuilds("its time", times)
		s.compareBuilds("another client's p99", p99s)
	}
	return nil
}

// bulkTurn restores a backup into a new cluster, overwrites all values, and mirrors them to another new cluster.
func (s *scale) bulkTurn(ctx context.Context, source *deployment, l layout, otherValues string) (
	turn [len(bulkJobs)]figures, err error,
) {
	first, err := s.deploy(ctx, setup{build: source.build})
	if err != nil {
		return turn, err
	}
	second, err := s.deploy(ctx, setup{build: source.build})
	if err != nil {
		return turn, err
	}
	for i, job := range [len(bulkJobs)]struct {
		args     []string
		from, to *deployment // from is nil unless the job reads another cluster
	}{
		// The other client's key lies outside the folder, so this restore finds no keys.
		{args: []string{"-only=" + bulkFolder, source.backupPath()}, to: first},
		{args: []string{"-replace", otherValues}, to: first},
		{args: []string{"-once", "-from=" + first.addr, bulkFolder}, from: first, to: second},
	} {
		if turn[i], err = s.measureJob(ctx, bulkJobs[i], job.args, job.from, job.to); err != nil {
			return turn, err
		}
		turn[i].cpu /= time.Duration(l.total())
		keys, err := job.to.countKeys(ctx, bulkFolder)
		if err := cmp.Or(err, expect(keys, l.total())); err != nil {
			return turn, fmt.Errorf("count the keys after %s: %w", bulkJobs[i], err)
		}
	}
	return turn, errors.Join(first.stop(), second.stop())
}

// measureJob runs a command beside a light client. The duration is the p50 of the result. The CPU time is that of the
// command and of both clusters, until the written one is idle.
func (s *scale) measureJob(ctx context.Context, command string, args []string, from, to *deployment) (figures, error) {
	var readers meter
	profiled := []*deployment{to}
	if from != nil {
		readers = from.servers()
		profiled = append(profiled, from)
	}
	readers.Settle(ctx)
	var readersCPU time.Duration
	cost, err := to.costOf(ctx, func() error {
		before := readers.CPU()
		defer func() { readersCPU = readers.CPU() - before }()
		return s.withProfiles(ctx, command, profiled, func() error {
			_, err := to.ringkv(ctx, command, args...)
			return err
		})
	})
	atEnd := to.servers().CPU()
	to.servers().Settle(ctx)
	afterwards := to.servers().CPU() - atEnd
	return figures{p50: cost.time, p99: cost.p99, cpu: cost.cpu + readersCPU + afterwards}, err
}

// compareTransactionCPU sends transactions that overwrite keys to each cluster, of which Consul is the first. Each client
// has a folder of its own, so no two transactions conflict.
func (s *scale) compareTransactionCPU(ctx context.Context, all []*deployment) error {
	l := layout{"txn/", padding, 64, sized(s, 320, 64)}
	for _, d := range all {
		if err := fillConsul(ctx, d.endpoint, l); err != nil {
			return err
		}
	}
	for _, load := range []struct{ writes, clients, each int }{{2, 64, 50}, {8, 16, 80}, {64, 16, 20}} {
		each := sized(s, load.each, 2)
		rounds, err := inTurns(all, sized(s, s.rounds, 1), func(d *deployment) (figures, error) {
			d.servers().Settle(ctx)
			before := d.servers().CPU()
			err := s.withProfiles(ctx, fmt.Sprint("txn", load.writes), []*deployment{d}, func() error {
				return d.sendTransactions(ctx, l, load.clients, each, load.writes)
			})
			d.servers().Settle(ctx)
			return figures{cpu: (d.servers().CPU() - before) / time.Duration(load.clients*each)}, err
		})
		if err != nil {
			return err
		}
		for build, own := range rounds[1:] {
			s.compare(fmt.Sprintf("%sa transaction of %d writes, %d clients: CPU", buildLabel(build), load.writes, load.clients),
				medianCPU(own), "three Consul servers", medianCPU(rounds[0]))
		}
	}
	return nil
}

// sendTransactions has each client send so many transactions.
func (e endpoint) sendTransactions(ctx context.Context, l layout, clients, each, writes int) error {
	group, ctx := errgroup.WithContext(ctx)
	for folder := range clients {
		group.Go(func() error {
			c := e.client(ctx)
			defer c.close()
			for range each {
				var sets []string
				for _, i := range rand.Perm(l.each)[:writes] {
					sets = append(sets, setOperation(l.key(folder, i)))
				}
				if _, err := c.do("PUT", "/v1/txn", "["+strings.Join(sets, ",")+"]"); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return group.Wait()
}

// withProfiles runs work, and with -profiles saves CPU profiles of the servers of -programs meanwhile. A profile needs
// its duration beforehand, so there is one for each second. pprof adds them up.
func (s *scale) withProfiles(ctx context.Context, name string, clusters []*deployment, work func() error) error {
	if s.profiles == "" || clusters[0].isConsul() || clusters[0].build != s.programs {
		return work()
	}
	if err := os.MkdirAll(s.profiles, 0o755); err != nil {
		return err
	}
	var hasEnded atomic.Bool
	var group errgroup.Group
	profile := func(program, addr string) {
		group.Go(func() error {
			for !hasEnded.Load() {
				data, err := endpoint{addr, clusters[0].consul.token}.get(ctx, "/debug/pprof/profile?seconds=1")
				if err != nil {
					return fmt.Errorf("profile the %s at %s: %w", program, addr, err)
				}
				file := fmt.Sprintf("%s-%s-%d.pprof", name, program, time.Now().UnixNano())
				if err := os.WriteFile(filepath.Join(s.profiles, file), data, 0o644); err != nil {
					return err
				}
			}
			return nil
		})
	}
	for i, d := range clusters {
		role := ""
		if i > 0 {
			role = "source-"
		}
		profile(role+"gateway", d.addr)
		for _, addr := range d.addrs {
			profile(role+"node", addr)
		}
	}
	err := work()
	hasEnded.Store(true)
	return errors.Join(err, group.Wait())
}
