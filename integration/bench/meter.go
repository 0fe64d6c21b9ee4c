//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"ringkv/deploy/subprocess"
	"ringkv/hashring/base/poll"
)

// A meter adds up the CPU time and the memory of some child processes. One that has ended counts as 0:
// scenarios check that none has.
type meter []*subprocess.Process

// start starts a program that is to be measured, and adds it to m.
func (m *meter) start(c subprocess.Command) error {
	c.Env = append(c.Env, "GODEBUG="+awake)
	p, err := subprocess.Start(c)
	if err == nil {
		*m = append(*m, p)
	}
	return err
}

// startAgain replaces program i, which has ended, by a new process with the same command.
func (m meter) startAgain(i int) error {
	p, err := subprocess.Start(m[i].Command)
	if err == nil {
		m[i] = p
	}
	return err
}

// killAndRestart sends SIGKILL to program i, and starts it again at once.
func (m meter) killAndRestart(i int) error {
	if err := m[i].Kill(); err != nil {
		return err
	}
	return m.startAgain(i)
}

// kill kills all programs. It is an error if one of them has ended by itself.
func (m meter) kill() (err error) {
	for _, p := range m {
		select {
		case <-p.Ended():
			err = errors.Join(err, fmt.Errorf("%s has ended: %v", p.Name, p.State()))
		default:
			err = errors.Join(err, p.Kill())
		}
	}
	return err
}

const longestPollPause = 500 * time.Millisecond

// await is subprocess.Await for conditions that may take as long as ctx allows. It pauses for a twentieth of the time so
// far, but at least for shortestPause, so that a long wait adds little load and can still be timed.
func (m meter) await(ctx context.Context, what string, shortestPause time.Duration, try func() error) error {
	for began := time.Now(); ; {
		err := try()
		if err == nil {
			return nil
		}
		for _, p := range m {
			select {
			case <-p.Ended():
				return exitError(p)
			default:
			}
		}
		poll.Pause(ctx, min(max(time.Since(began)/20, shortestPause), longestPollPause))
		if ctx.Err() != nil {
			return fmt.Errorf("waited until %s: %w: %w", what, ctx.Err(), err)
		}
	}
}

// exitError describes a program that has ended, with the last line of its log.
func exitError(p *subprocess.Process) error {
	log := strings.TrimSpace(p.Tail(2 << 10))
	return fmt.Errorf("%s has ended: %v: %s", p.Name, p.State(), log[strings.LastIndex(log, "\n")+1:])
}

func (m *meter) startAll(commands []subprocess.Command) error {
	for _, c := range commands {
		if err := m.start(c); err != nil {
			return err
		}
	}
	return nil
}

// pids are processes that need not be children of this one.
type pids []int

func (m meter) pids() (all pids) {
	for _, p := range m {
		all = append(all, p.PID())
	}
	return all
}

// CPU returns the CPU time so far.
func (m meter) CPU() time.Duration { return m.pids().CPU() }

// CPU returns the CPU time so far. It is exact, while /proc counts in steps of 10 ms.
func (all pids) CPU() (total time.Duration) {
	for _, pid := range all {
		var t unix.Timespec
		if unix.ClockGettime(int32(^pid<<3|2), &t) == nil { // as clock_getcpuclockid(3) makes it
			total += time.Duration(t.Nano())
		}
	}
	return total
}

// endedChildrenCPU returns the CPU time of all child processes that have ended.
func endedChildrenCPU() time.Duration {
	var usage unix.Rusage
	_ = unix.Getrusage(unix.RUSAGE_CHILDREN, &usage) // it fails only for invalid arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// Cores returns how many cores the programs keep busy during the next d.
func (m meter) Cores(ctx context.Context, d time.Duration) float64 { return m.pids().cores(ctx, d) }

func (all pids) cores(ctx context.Context, d time.Duration) float64 {
	before, began := all.CPU(), time.Now()
	poll.Pause(ctx, d)
	return float64(all.CPU()-before) / float64(time.Since(began))
}

// Settle waits until the programs are about idle, and gives up after 15 seconds.
func (m meter) Settle(ctx context.Context) { m.pids().settle(ctx) }

func (all pids) settle(ctx context.Context) {
	for range 50 {
		if all.cores(ctx, 300*time.Millisecond) < 0.04+0.02*float64(len(all)) || ctx.Err() != nil {
			return
		}
	}
}

// CPUOf returns the mean CPU time that the programs take for a request, without what they take when
// idle. It sends the request so many times, but stops after two seconds.
func (m meter) CPUOf(ctx context.Context, times int, request func() error) (time.Duration, error) {
	return m.cpuBeyond(m.idleCores(ctx), times, request)
}

// idleCores waits until the programs are idle, and returns how many cores they keep busy then.
func (m meter) idleCores(ctx context.Context) float64 {
	m.Settle(ctx)
	return m.Cores(ctx, 500*time.Millisecond)
}

// cpuBeyond is CPUOf for a caller that knows the result of idleCores.
func (m meter) cpuBeyond(idle float64, times int, request func() error) (time.Duration, error) {
	before, began, done := m.CPU(), time.Now(), 0
	for ; done < times && time.Since(began) < 2*time.Second; done++ {
		if err := request(); err != nil {
			return 0, err
		}
	}
	cpu := m.CPU() - before - time.Duration(idle*float64(time.Since(began)))
	return max(0, cpu) / time.Duration(done), nil
}

// Memory returns the resident bytes now.
func (m meter) Memory() float64 { return m.status("VmRSS:") }

// Peak returns the most resident bytes since the start or since ResetPeak.
func (m meter) Peak() float64 { return m.status("VmHWM:") }

// ResetPeak makes the present memory the peak.
func (m meter) ResetPeak() error {
	for _, p := range m {
		if err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", p.PID()), []byte("5"), 0); err != nil {
			return fmt.Errorf("reset the peak memory of %s: %w", p.Name, err)
		}
	}
	return nil
}

func (m meter) status(field string) (bytes float64) {
	for _, p := range m {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID()))
		kibibytes, _ := numberAfter(string(text), field) // 0 for a process that has ended
		bytes += 1024 * kibibytes
	}
	return bytes
}

// numberAfter returns the number on the line that begins with name. A missing line is an error, so that a renamed
// metric isn't published as 0.
func numberAfter(text, name string) (float64, error) {
	for line := range strings.Lines(text) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[0] == name {
			return strconv.ParseFloat(fields[1], 64)
		}
	}
	return 0, fmt.Errorf("the program doesn't report %s", name)
}
