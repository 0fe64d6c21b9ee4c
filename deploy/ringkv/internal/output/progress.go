package output

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/rivo/uniseg"
)

// This file follows the phases of a command whose time grows with a folder. progressview.go shows them.
//
//	ctx, stop := console.WithProgress(ctx, out)                once for the command
//	p := Begin(ctx, Phase{Name: "writing", Total: 1000000})    for each phase
//	p.Add(1)                                                   writing: 250000 of 1000000 keys, 25%, about 3m0s left
//	p.Finish()

// A Phase describes a part of a command.
type Phase struct {
	Name  string // what the command is doing, such as "reading app/"
	Unit  string // what it counts, in the singular; empty for keys
	Total int    // how many of those there are; 0 if that is unknown
	Size  int64  // the size of a file that the phase reads, which gives an estimate without a Total: see SetOffset
	// Out gets results during the phase. If standard error leads to the same place, the phase isn't shown, since its
	// lines would end up in the middle of those results.
	Out io.Writer
}

// A Progress says how far a phase has come. It is safe for concurrent use. The methods of a nil Progress do nothing.
type Progress struct {
	job *job

	mu sync.Mutex // guards what follows
	Phase
	done   int
	offset int64
	began  time.Time
	// The estimate extrapolates from the work since baseTime, when the fraction baseFraction was done.
	baseTime     time.Time
	baseFraction float64
}

// A job is one run of a command.
type job struct {
	console *Console

	mu     sync.Mutex  // guards phases
	phases []*Progress // those that haven't finished, in the order of their beginning
}

type jobKey struct{}

// WithProgress returns a context whose phases are shown on standard error until stop is called, except in quiet mode.
// out is the command's standard output.
func (c *Console) WithProgress(ctx context.Context, out io.Writer) (_ context.Context, stop func()) {
	screen := ScreenOf(c.Err)
	if c.Quiet {
		return ctx, func() {}
	}
	j, stopped := &job{console: c}, make(chan struct{})
	var showing sync.WaitGroup
	// The next program of a pipeline may write to the terminal too, and a redrawn line would overwrite that.
	sharesTerminal := screen.isTerminal() && isPipe(out)
	if screen.isTerminal() && !sharesTerminal {
		showing.Go(func() { j.draw(c.Err, stopped) })
	} else {
		showing.Go(func() { j.log(c.Err, sharesTerminal, stopped) })
	}
	return context.WithValue(ctx, jobKey{}, j), func() {
		close(stopped)
		showing.Wait()
	}
}

// Begin starts a phase, which is shown in place of any earlier one until it finishes. It returns nil if the phase isn't shown.
func Begin(ctx context.Context, phase Phase) *Progress {
	j, ok := ctx.Value(jobKey{}).(*job)
	if !ok || j.console.isStderr(phase.Out) {
		return nil
	}
	phase.Unit = cmp.Or(phase.Unit, "key")
	p := &Progress{job: j, Phase: phase, began: time.Now(), baseTime: time.Now()}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.phases = append(j.phases, p)
	return p
}

// BeginReading is Begin for a phase that reads the keys with a prefix, and writes results to out, which may be nil.
func BeginReading(ctx context.Context, prefix string, out io.Writer) *Progress {
	const maxWidth = 30 // leaves the rest of a terminal's line to the count
	name := Printable(prefix)
	if prefix == "" {
		name = "all keys"
	} else if uniseg.StringWidth(name) > maxWidth {
		name = cutMiddle(name, maxWidth)
	}
	return Begin(ctx, Phase{Name: "reading " + name, Out: out})
}

// isStderr reports whether what is written to out goes to the same terminal, file or pipe as standard error.
func (c *Console) isStderr(out io.Writer) bool {
	file, isFile := fileOf(out)
	if !isFile {
		return false
	}
	ours, _ := file.Stat() // SameFile is false after an error
	stderr, _ := fileOf(c.Err)
	theirs, _ := stderr.Stat()
	return os.SameFile(ours, theirs) || (IsTerminal(file) && IsTerminal(stderr))
}

// fileOf returns the file that out writes to, also if out is a Report.
func fileOf(out io.Writer) (_ *os.File, isFile bool) {
	if r, isReport := out.(*report); isReport {
		out = r.out
	}
	file, isFile := out.(*os.File)
	return file, isFile
}

// Add counts n more keys.
func (p *Progress) Add(n int) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.done += n
}

// Set replaces the count and the total with those that a gateway reports. A lower count begins another round.
func (p *Progress) Set(done, total int) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	isNewRound := done < p.done || p.Total == 0
	p.done, p.Total = done, total
	if isNewRound {
		p.baseTime, p.baseFraction = time.Now(), p.fraction()
	}
}

// SetOffset says how much of the phase's file has been read.
func (p *Progress) SetOffset(offset int64) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if offset < p.offset { // the file is read again
		p.baseTime = time.Now()
	}
	p.offset = offset
}

// Finish ends the phase, and removes its line from the terminal. It may be called more than once.
func (p *Progress) Finish() {
	if p == nil {
		return
	}
	p.job.mu.Lock()
	p.job.phases = slices.DeleteFunc(p.job.phases, func(other *Progress) bool { return other == p })
	p.job.mu.Unlock()
	p.job.console.statusLine.erase()
}

// current returns the phase to show, or nil.
func (j *job) current() *Progress {
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.phases) == 0 {
		return nil
	}
	return j.phases[len(j.phases)-1]
}

func (p *Progress) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.done
}

// fraction returns how much of the phase is done, from 0 to 1. It is 0 if that is unknown. The caller holds p.mu.
func (p *Progress) fraction() float64 {
	switch {
	case p.Total > 0:
		return min(float64(p.done)/float64(p.Total), 1)
	case p.Size > 0:
		return min(float64(p.offset)/float64(p.Size), 1)
	}
	return 0
}

// describe returns the phase's name and count, with an estimate if there is one, and otherwise with the time so far.
func (p *Progress) describe() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	text := p.Name + ": "
	if p.Total > 0 {
		text += fmt.Sprintf("%d of %s, ", p.done, Count(max(p.Total, p.done), p.Unit))
	} else if p.done > 0 {
		text += Count(p.done, p.Unit) + ", "
	}
	fraction, measured := p.fraction(), time.Since(p.baseTime)
	if fraction > 0 {
		text += fmt.Sprintf("%d%%, ", int(100*fraction))
	}
	if fraction <= p.baseFraction || fraction == 1 || measured < time.Second {
		return text + time.Since(p.began).Round(time.Second).String() + " so far"
	}
	left := time.Duration(float64(measured) * (1 - fraction) / (fraction - p.baseFraction))
	return text + "about " + max(left, time.Second).Round(time.Second).String() + " left"
}
