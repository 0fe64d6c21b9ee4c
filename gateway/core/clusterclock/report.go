package clusterclock

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file lets the status name any program whose clock is off. Such a program says so whenever it
// asks a node for the time, and the gateway that makes the status asks all nodes.

const (
	maxReports = 32            // that a node remembers
	reportTime = 4 * lookEvery // for which it does
)

// A Report names a program whose system clock is off by more than the allowed skew.
type Report struct {
	Program string  `json:"program"`
	Ahead   float64 `json:"ahead_seconds"` // negative if the clock is behind
	// Witness is set if only this one node has told its time. Then its clock may be the wrong one.
	Witness string `json:"witness,omitempty"`
}

type noticed struct {
	offset time.Duration
	at     time.Time
}

// request returns the question for a node's time.
func (c *Clock) request() *wire.Request {
	req, system := &wire.Request{Op: wire.OpTime}, c.opt.System()
	if offset := c.disagreement(system); offset != 0 {
		req.Key, req.Ballot, req.Base = c.signature(), record.At(system), record.At(system.Add(-offset))
	}
	return req
}

// signature returns this program's name, and behind a line feed the witness, if there is one.
func (c *Clock) signature() string {
	if r := c.reference.Load(); r != nil && r.witness != "" {
		return c.opt.Name + "\n" + r.witness
	}
	return c.opt.Name
}

func newReport(signature string, offset time.Duration) Report {
	name, witness, _ := strings.Cut(signature, "\n")
	return Report{name, offset.Round(time.Millisecond).Seconds(), witness}
}

// Handler returns a node's handler: it answers wire.OpTime, and passes all other requests to next.
func (c *Clock) Handler(next wire.Handler) wire.Handler { return handler{c, next} }

type handler struct {
	*Clock
	next wire.Handler
}

// Handle implements wire.Handler. It tells the uncorrected time, or programs would only hear their own
// echo after all clocks were set.
func (h handler) Handle(req *wire.Request, respond func(wire.Response)) {
	if req.Op != wire.OpTime {
		h.next.Handle(req, respond)
		return
	}
	if req.Key != "" {
		h.mu.Lock()
		h.forgetLocked()
		if _, known := h.reports[req.Key]; known || len(h.reports) < maxReports {
			h.reports[req.Key] = noticed{req.Ballot.Time().Sub(req.Base.Time()), time.Now()}
		}
		h.mu.Unlock()
	}
	respond(wire.Response{Status: wire.OK, Version: record.At(h.opt.System())})
}

func (c *Clock) forgetLocked() {
	maps.DeleteFunc(c.reports, func(_ string, n noticed) bool { return time.Since(n.at) > reportTime })
}

// Reports returns this program if its clock is off, and those that have just said so, sorted by name.
func (c *Clock) Reports() []Report {
	reports := []Report{}
	if offset := c.disagreement(c.opt.System()); offset != 0 {
		reports = append(reports, newReport(c.signature(), offset))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forgetLocked()
	for signature, n := range c.reports {
		reports = append(reports, newReport(signature, n.offset))
	}
	slices.SortFunc(reports, func(a, b Report) int { return cmp.Compare(a.Program, b.Program) })
	return reports
}
