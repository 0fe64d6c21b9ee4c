//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/hashring/base/poll"
)

// This file measures the peaks of memory and disk usage in the steps of a mirror.

// mirrorPeaks are in bytes. Memory is the resident set.
type mirrorPeaks struct {
	command                      float64 // the memory of ringkv mirror or ringkv promote
	sourceGateway, targetGateway float64 // above their idle levels
	disk                         float64 // the used bytes of the target's fullest disk, with history and the reserve
}

func (p *mirrorPeaks) include(other mirrorPeaks) {
	p.command = max(p.command, other.command)
	p.sourceGateway = max(p.sourceGateway, other.sourceGateway)
	p.targetGateway = max(p.targetGateway, other.targetGateway)
	p.disk = max(p.disk, other.disk)
}

// measurePeaks runs work, and records its peaks in m.stepPeaks and m.allPeaks.
func (m *mirrorRun) measurePeaks(ctx context.Context, work func() error) error {
	m.stepPeaks = mirrorPeaks{}
	if err := errors.Join(m.service.ResetPeak(), m.beginPhase()); err != nil {
		return err
	}
	sampling, stop := context.WithCancel(ctx)
	var sampler sync.WaitGroup
	var disk float64
	var diskErr error
	sampler.Go(func() {
		poll.Every(sampling, 100*time.Millisecond, nil, func(context.Context) {
			for _, dir := range m.target.disks {
				used, err := usedBytes(dir)
				disk, diskErr = max(disk, used), cmp.Or(diskErr, err)
			}
		})
	})
	err := work()
	stop()
	sampler.Wait()
	m.stepPeaks.disk = disk
	m.readMemoryPeaks()
	m.allPeaks.include(m.stepPeaks)
	return errors.Join(err, diskErr)
}

// readMemoryPeaks must be called before a program is killed, since the kernel then forgets its peak.
func (m *mirrorRun) readMemoryPeaks() {
	m.stepPeaks.include(mirrorPeaks{
		command:       m.service.Peak(),
		sourceGateway: m.source.gateways[:1].Peak() - m.source.idleGatewayMemory,
		targetGateway: m.target.gateways.Peak() - m.target.idleGatewayMemory,
	})
}

func (m *mirrorRun) reportPeaks(when string, p mirrorPeaks) {
	m.report("peaks "+when+": memory of `ringkv`; added to the source's gateway; to the target's; a disk of the target",
		fmt.Sprintf("%s; %s; %s; %s", size(p.command).text, size(p.sourceGateway).text, size(p.targetGateway).text,
			size(p.disk).text))
}

// A commandCost is what a command has taken until its exit.
type commandCost struct {
	time       time.Duration
	peakMemory float64
}

// runCommand runs a command to its end, and kills it if ctx ends first. It samples the peak memory, because the figure
// in a child's resource usage is at least the memory of its parent.
func runCommand(ctx context.Context, command subprocess.Command) (cost commandCost, err error) {
	var running meter
	began := time.Now()
	if err := running.start(command); err != nil {
		return cost, err
	}
	p := running[0]
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		cost.peakMemory = max(cost.peakMemory, running.Peak())
		select {
		case <-tick.C:
		case <-ctx.Done():
			return cost, errors.Join(fmt.Errorf("%s: %w", p.Name, ctx.Err()), p.Kill())
		case <-p.Ended():
			cost.time = time.Since(began)
			if !p.State().Success() {
				return cost, exitError(p)
			}
			return cost, nil
		}
	}
}
