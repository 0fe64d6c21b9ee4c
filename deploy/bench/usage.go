//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"ringkv/deploy/process"
)

// programs are processes whose use of CPU and memory is added up. One that has ended counts as 0:
// scenarios check that none has.
type programs []*process.Process

// cpu returns the CPU time so far. It is exact, while /proc counts in steps of 10 ms.
func (ps programs) cpu() (total time.Duration) {
	for _, p := range ps {
		var t unix.Timespec
		if unix.ClockGettime(int32(^p.PID()<<3|2), &t) == nil { // as clock_getcpuclockid(3) makes it
			total += time.Duration(t.Nano())
		}
	}
	return total
}

// cores returns how many cores the programs keep busy during the next d.
func (ps programs) cores(ctx context.Context, d time.Duration) float64 {
	before, began := ps.cpu(), time.Now()
	pause(ctx, d)
	return float64(ps.cpu()-before) / float64(time.Since(began))
}

// settle waits until the programs are about idle, and gives up after 15 seconds.
func (ps programs) settle(ctx context.Context) {
	for range 50 {
		if ps.cores(ctx, 300*time.Millisecond) < 0.04+0.02*float64(len(ps)) || ctx.Err() != nil {
			return
		}
	}
}

// memory returns the resident bytes now, and peak the most since the start or since resetPeak.
func (ps programs) memory() float64 { return ps.status("VmRSS:") }
func (ps programs) peak() float64   { return ps.status("VmHWM:") }

func (ps programs) resetPeak() error {
	for _, p := range ps {
		if err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", p.PID()), []byte("5"), 0); err != nil {
			return fmt.Errorf("reset the peak memory of %s: %w", p.Name, err)
		}
	}
	return nil
}

func (ps programs) status(field string) (bytes float64) {
	for _, p := range ps {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID()))
		bytes += 1024 * numberAfter(string(text), field)
	}
	return bytes
}

// numberAfter returns the number on the line that begins with name; 0 if there is none.
func numberAfter(text, name string) float64 {
	for line := range strings.Lines(text) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[0] == name {
			n, _ := strconv.ParseFloat(fields[1], 64)
			return n
		}
	}
	return 0
}
