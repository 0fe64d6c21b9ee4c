package output

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/rivo/uniseg"
)

// This file shows the current phase of a command on standard error. A terminal gets one line that is redrawn, and a log
// gets a new line now and then. Both sample the phase, so that a stalled command shows too, and a busy one prints no more.

const (
	drawInterval = 250 * time.Millisecond
	// drawDelay is for how many intervals a terminal gets no line after the command's start, or after other output.
	drawDelay = 4

	// logDelay is how long a command runs before it logs a line, and how long a phase takes before its second line,
	// which is the first with a good estimate.
	logDelay    = 10 * time.Second
	logInterval = 30 * time.Second // between the later lines of a phase
	logSampling = time.Second      // the shortest time between two lines
)

// log writes lines until stopped is closed. A log that fails must not end the command. If onlyWhileCounting is set, a
// count that has stopped gets no line, since a pager may be showing the results.
func (j *job) log(to io.Writer, onlyWhileCounting bool, stopped <-chan struct{}) {
	lastName, lastCount, due := "", 0, time.Time{}
	for timer := time.NewTimer(logDelay); ; timer.Reset(logSampling) {
		select {
		case <-stopped:
			return
		case <-timer.C:
		}
		p := j.current()
		if p == nil {
			continue
		}
		count := p.count()
		isCounting := count > lastCount && lastCount > 0
		lastCount = count
		switch {
		case onlyWhileCounting && !isCounting:
		case p.Name != lastName:
			lastName, due = p.Name, time.Now().Add(logDelay)
			_, _ = fmt.Fprintln(to, "ringkv:", p.describe())
		case !time.Now().Before(due):
			due = time.Now().Add(logInterval)
			_, _ = fmt.Fprintln(to, "ringkv:", p.describe())
		}
	}
}

// draw updates the terminal's last line until stopped is closed.
func (j *job) draw(terminal io.Writer, stopped <-chan struct{}) {
	j.console.statusLine.hide()
	defer j.console.statusLine.erase()
	text := func() string {
		p := j.current()
		if p == nil {
			return ""
		}
		line := p.describe()
		if width := ScreenOf(terminal).Width - 1; width > 0 && uniseg.StringWidth(line) > width {
			return cutEnd(line, width) // a line that wraps can't be overwritten
		}
		return line
	}
	ticker := time.NewTicker(drawInterval)
	defer ticker.Stop()
	for {
		select {
		case <-stopped:
			return
		case <-ticker.C:
			j.console.statusLine.draw(terminal, text)
		}
	}
}

func isPipe(out io.Writer) bool {
	file, _ := fileOf(out) // Stat fails for nil
	info, err := file.Stat()
	return err == nil && info.Mode()&os.ModeNamedPipe != 0
}

// A terminalLine is a line that is overwritten in place. Errors of the terminal are ignored: they mean that it is gone.
type terminalLine struct {
	mu       sync.Mutex // guards what follows, and the writes
	terminal io.Writer
	width    int // of the text that the terminal shows; 0 for none
	skips    int // the number of calls of draw that still do nothing
}

// draw shows a text unless it is empty. It calls text under the lock, so that no phase is drawn after its Finish.
func (l *terminalLine) draw(terminal io.Writer, text func() string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	line := text()
	l.skips = max(l.skips-1, 0)
	if l.skips > 0 || line == "" {
		return
	}
	width := uniseg.StringWidth(line)
	_, _ = fmt.Fprint(terminal, "\r"+line+strings.Repeat(" ", max(l.width-width, 0))+"\r")
	l.terminal, l.width = terminal, width
}

func (l *terminalLine) erase() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.width > 0 {
		_, _ = fmt.Fprint(l.terminal, "\r"+strings.Repeat(" ", l.width)+"\r")
		l.width = 0
	}
}

// hide erases the line, and keeps it away for drawDelay.
func (l *terminalLine) hide() {
	l.mu.Lock()
	l.skips = drawDelay
	l.mu.Unlock()
	l.erase()
}

// HideProgress makes way for whole lines that are about to be written to out during a phase, if out is a terminal.
func (c *Console) HideProgress(out io.Writer) {
	if IsTerminal(out) {
		c.statusLine.hide()
	}
}
