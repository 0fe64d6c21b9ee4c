package tail

import (
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"
	"time"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/wire"
)

// This file finds the time from which history has all writes that a client may be missing. History is ordered by
// timestamps, and a write can take effect long after its timestamp:
//
//	it is in flight, or its clock is behind       Source.Margin covers that
//	only one node has it, and has named it        Since stays before it, until it is on a quorum
//	only one node has it, and that one is down    MissedSince stays, until anti-entropy has spread the node's records

// A Position says what a client has. It means the same to every gateway. The zero Position stands for no keys.
type Position struct {
	// Since is the time up to which the client has all writes.
	Since time.Time
	// MissedSince, unless zero, is earlier than Since. From then on, some node may have had writes that no other knew.
	MissedSince time.Time
	// After, unless empty, is the key at which a catch-up has stopped. For the keys up to there, AfterSince replaces Since.
	After      string
	AfterSince time.Time
}

// String returns the text that ParsePosition reads.
func (p Position) String() string {
	return fmt.Sprintf("%x-%x-%x-%s", millisOf(p.Since), millisOf(p.MissedSince), millisOf(p.AfterSince),
		base64.RawURLEncoding.EncodeToString([]byte(p.After)))
}

func millisOf(t time.Time) int64 { return max(t.UnixMilli(), 0) }

// ParsePosition reads the text of Position.String.
func ParsePosition(text string) (p Position, ok bool) {
	fields := strings.SplitN(text, "-", 4)
	if len(fields) < 4 {
		return Position{}, false
	}
	// After an error, the texts differ below.
	for i, t := range []*time.Time{&p.Since, &p.MissedSince, &p.AfterSince} {
		if millis, _ := strconv.ParseUint(fields[i], 16, 48); millis > 0 {
			*t = time.UnixMilli(int64(millis))
		}
	}
	after, _ := base64.RawURLEncoding.DecodeString(fields[3])
	p.After = string(after)
	return p, p.String() == text && len(after) <= wire.MaxKey
}

// earlier returns the earlier of two times, of which b counts only if it isn't zero.
func earlier(a, b time.Time) time.Time {
	if !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// positionAfterPass returns the Position of a client that has all keys of a pass over the feeds.
func (r *Reader) positionAfterPass(began time.Time, feeds *coordinator.Cursor) Position {
	since := r.nodes.endPass(began, r.isNodeDown(), r.Margin)
	if oldest := feeds.OldestUnsettled(); !oldest.IsZero() {
		since = earlier(since, oldest.Time().Add(-time.Millisecond))
	}
	return Position{Since: since, MissedSince: r.nodes.missedSince}
}

func (r *Reader) isNodeDown() bool {
	view := r.View()
	return view == nil || len(view.Down()) > 0
}

// unspreadSince returns the time from which the nodes that are down may have writes that no other one has, or zero.
func (r *Reader) unspreadSince() (since time.Time) {
	if view := r.View(); view != nil {
		for _, n := range view.Down() {
			if !n.Since.IsZero() {
				since = earlier(n.Since.Add(-repairTime-r.Margin), since)
			}
		}
	}
	return since
}

const (
	// A node that hasn't answered a pass for maxUnanswered may have crashed.
	maxUnanswered = 2 * time.Second
	// repairTime is how long anti-entropy may take to spread the records of a node that is back.
	repairTime = 2 * time.Minute
)

// contacts knows since when some node hasn't been heard.
type contacts struct {
	lastAnswer  map[string]time.Time // when the last pass began that each node has answered
	missedSince time.Time            // see Position
	lastMiss    time.Time            // when a node was last found missing
}

func (c *contacts) answered(node string, began time.Time) {
	if c.lastAnswer == nil {
		c.lastAnswer = map[string]time.Time{}
	}
	c.lastAnswer[node] = began
}

// miss notes that some node may have writes that no other one has, with timestamps from since on.
func (c *contacts) miss(since, now time.Time) {
	c.missedSince, c.lastMiss = earlier(since, c.missedSince), now
}

// endPass returns the time up to which the nodes that aren't missed have named all of their writes.
func (c *contacts) endPass(began time.Time, isNodeDown bool, margin time.Duration) (since time.Time) {
	since = began.Add(-margin)
	for node, last := range c.lastAnswer {
		if began.Sub(last) > maxUnanswered {
			c.miss(last.Add(-margin), began)
			delete(c.lastAnswer, node)
		} else {
			since = earlier(since, last.Add(-margin))
		}
	}
	if isNodeDown {
		c.miss(since, began)
	}
	if began.Sub(c.lastMiss) > repairTime {
		c.missedSince = time.Time{}
	}
	return since
}
