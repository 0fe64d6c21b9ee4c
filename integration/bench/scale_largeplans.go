//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"ringkv/hashring/base/poll"
)

// This file measures what it costs to delete a folder and to undo that. largeplans_folders.go has the scenario's two
// measurements on small folders.

// planCommands are the commands of a turn, in their order. The first one is the reference for CPU time.
var planCommands = [...]string{"`DELETE ?recurse`", "`rm -r`", "`undo`"}

// A planCost is what a command has taken, without the share of the client beside it.
type planCost struct {
	time, cpu    time.Duration // cpu is that of the nodes, the gateway and ringkv
	log, history float64       // bytes on all nodes
	p99          time.Duration // of the client beside it
}

// A planTurn has the cost of each of planCommands.
type planTurn [len(planCommands)]planCost

func (s *scale) largePlans(ctx context.Context) error {
	builds := []string{s.programs}
	if s.against != "" {
		builds = append(builds, s.against)
	}
	l := folders(2, cmp.Or(s.keys, sized(s, 20_000, 1100)))
	turns := make([][]planTurn, len(builds))
	for round := range sized(s, 2, 1) {
		for i := range builds {
			at := (i + round) % len(builds)
			turn, err := s.planTurn(ctx, builds[at], l, buildLabel(at))
			if err != nil {
				return err
			}
			turns[at] = append(turns[at], turn)
		}
	}
	s.reportPlans(turns)
	for i, build := range builds {
		if err := s.measureSmallFolders(ctx, build, buildLabel(i)); err != nil {
			return err
		}
	}
	return nil
}

// buildLabel marks the rows of the second build.
func buildLabel(build int) string {
	if build > 0 {
		return "`-against`, "
	}
	return ""
}

// planTurn runs planCommands on a new cluster, whose log is too short for a compaction to change its size.
func (s *scale) planTurn(ctx context.Context, build string, l layout, label string) (turn planTurn, err error) {
	d, err := s.deploy(ctx, setup{build: build})
	if err != nil {
		return turn, err
	}
	defer func() { err = errors.Join(err, d.stop()) }()
	if err := d.importKeys(ctx, l); err != nil {
		return turn, err
	}
	c := d.client(ctx)
	defer c.close()
	before := pointInTime(ctx)
	ringkv := func(command string, args ...string) error {
		_, err := d.ringkv(ctx, command, append([]string{"-yes", "-q"}, args...)...)
		return err
	}
	withSweep := func(remove func() error) func() error {
		return func() error {
			_, err := d.untilSwept(ctx, l.each, remove)
			return err
		}
	}
	for i, step := range []struct {
		run      func() error
		keysLeft int
	}{
		{withSweep(func() error { return c.deleteFolder(l.folder(0)) }), l.each},
		{withSweep(func() error { return ringkv("rm", "-r", l.folder(1)) }), 0},
		{func() error { return ringkv("undo", "-to="+before, l.folder(1)) }, l.each},
	} {
		if turn[i], err = d.costOf(ctx, step.run); err != nil {
			return turn, fmt.Errorf("%s: %w", planCommands[i], err)
		}
		left, err := d.countKeys(ctx, l.root)
		if err := cmp.Or(err, expect(left, step.keysLeft)); err != nil {
			return turn, fmt.Errorf("count the keys after %s: %w", planCommands[i], err)
		}
		s.note(fmt.Sprintf("%s%s of %s keys, one turn: time; CPU; p99 beside it", label, planCommands[i], number(l.each)),
			duration(turn[i].time).text+"; "+duration(turn[i].cpu).text+"; "+duration(turn[i].p99).text)
	}
	return turn, nil
}

func (d *deployment) importKeys(ctx context.Context, l layout) error {
	file := filepath.Join(d.dir, "keys.jsonl")
	if err := l.writeExport(file, value); err != nil {
		return err
	}
	_, err := d.ringkv(ctx, "import", "-replace", file)
	return err
}

func (c *client) deleteFolder(prefix string) error {
	_, err := c.do("DELETE", "/v1/kv/"+prefix+"?recurse", "")
	return err
}

// costOf runs a command beside a light client. What that client takes is measured first, and is subtracted.
func (d *deployment) costOf(ctx context.Context, command func() error) (planCost, error) {
	d.servers().Settle(ctx)
	alone, aloneRequests, err := d.besideLightClient(ctx, func() error {
		poll.Pause(ctx, 500*time.Millisecond)
		return nil
	})
	if err != nil {
		return planCost{}, err
	}
	cost, requests, err := d.besideLightClient(ctx, command)
	share := float64(requests) / float64(aloneRequests)
	cost.cpu -= time.Duration(share * float64(alone.cpu))
	cost.log -= share * alone.log
	cost.history -= share * alone.history
	return cost, err
}

// besideLightClient runs work while a client writes and reads a key, and returns the cost of both.
func (d *deployment) besideLightClient(ctx context.Context, work func() error) (cost planCost, requests int, err error) {
	log, history, err := d.storedBytes(ctx)
	if err != nil {
		return cost, 0, err
	}
	seen, sent := new(tally), 0
	cpu, began := d.servers().CPU()+endedChildrenCPU(), time.Now()
	stop := traffic{to: d.endpoint, clients: 1, think: 5 * time.Millisecond, request: func(c *client) error {
		sent++
		if sent%2 == 1 {
			return c.put("other", uint64(sent))
		}
		_, err := c.entries("/v1/kv/other", 1)
		return err
	}}.start(ctx, seen)
	err = work()
	cost.time = time.Since(began)
	stop()
	if err := cmp.Or(err, seen.err()); err != nil {
		return cost, 0, err
	}
	poll.Pause(ctx, 100*time.Millisecond) // a write's third replica may lag
	cost.cpu, cost.p99 = d.servers().CPU()+endedChildrenCPU()-cpu, seen.percentile(99)
	cost.log, cost.history, err = d.storedBytes(ctx)
	cost.log -= log
	cost.history -= history
	return cost, sent, err
}

// storedBytes returns the size of the nodes' segments and history files, and the part of it that isn't live. That part is
// history, or becomes history at the next compaction.
func (d *deployment) storedBytes(ctx context.Context) (log, history float64, err error) {
	segments, segmentsErr := d.sumMetric(ctx, "ringkv_store_disk_bytes")
	past, pastErr := d.sumMetric(ctx, "ringkv_store_history_bytes")
	live, liveErr := d.sumMetric(ctx, "ringkv_store_live_bytes")
	return segments + past, segments + past - live, errors.Join(segmentsErr, pastErr, liveErr)
}

// reportPlans prints the means of each build's turns.
func (s *scale) reportPlans(turns [][]planTurn) {
	seconds := func(s float64) quantity { return duration(time.Duration(s * float64(time.Second))) }
	mean := func(build, command int, of func(planCost) float64, show func(float64) quantity) quantity {
		var values []float64
		var sum float64
		for _, turn := range turns[build] {
			values = append(values, of(turn[command]))
			sum += of(turn[command])
		}
		return withSpread(sum/float64(len(values)), values, show)
	}
	cpu := func(c planCost) float64 { return c.cpu.Seconds() }
	for build := range turns {
		for command := 1; command < len(planCommands); command++ {
			s.compare(buildLabel(build)+planCommands[command]+": CPU of all programs", mean(build, command, cpu, seconds),
				planCommands[0], mean(build, 0, cpu, seconds))
		}
	}
	for _, figure := range []struct {
		name string
		of   func(planCost) float64
		show func(float64) quantity
	}{
		{"added to the nodes' logs", func(c planCost) float64 { return c.log }, size},
		{"added to their history", func(c planCost) float64 { return c.history }, size},
		{"another client's p99", func(c planCost) float64 { return c.p99.Seconds() }, seconds},
	} {
		for command, name := range planCommands {
			what, own := name+": "+figure.name, mean(0, command, figure.of, figure.show)
			if len(turns) == 1 {
				s.note(what, own.text)
			} else {
				s.compare(what, own, "-against", mean(1, command, figure.of, figure.show))
			}
		}
	}
}
