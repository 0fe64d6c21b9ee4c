package tail

import (
	"context"
	"encoding/base64"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/wire"
	"ringkv/hashring/placement"
)

// This file finds the time from which history has all writes that a client may be missing. History is ordered by
// timestamps, and a write can take effect long after its timestamp:
//
//	it is in flight, or its clock is behind       Source.Margin covers that
//	only one node has it, and has named it        Since stays before it, until it is on a quorum
//	only one node has it, and that one is silent  MissedSince stays before it, until a catch-up has heard all nodes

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

const (
	// A node that hasn't answered a pass for maxUnanswered is missed.
	maxUnanswered = 2 * time.Second
	// spreadTime is how long a write is likely to stay on only one node while all nodes run.
	spreadTime = 2 * time.Minute
	// probeInterval is the least time between two checks whether the missed nodes are back.
	probeInterval = 10 * time.Second
)

// contacts knows since when some node hasn't been heard.
type contacts struct {
	lastAnswer  map[string]time.Time // when the last pass began that each node has answered, by identity
	missedSince time.Time            // see Position
	nextProbe   time.Time
}

// miss notes that some node may have writes that no other one has, with timestamps from since on.
func (c *contacts) miss(since time.Time) {
	if c.missedSince.IsZero() {
		c.nextProbe = time.Now().Add(probeInterval)
	}
	c.missedSince = earlier(since, c.missedSince)
}

// positionAfterPass returns the Position of a client that has all keys of a pass over the feeds.
func (r *Reader) positionAfterPass(began time.Time, feeds *coordinator.Cursor) Position {
	since := began.Add(-r.Margin)
	for _, node := range r.identities() {
		if last := r.nodes.lastAnswer[node]; began.Sub(last) > maxUnanswered {
			r.nodes.miss(r.at.Since)
		} else {
			since = earlier(since, last.Add(-r.Margin))
		}
	}
	if oldest := feeds.OldestUnsettled(); !oldest.IsZero() {
		since = earlier(since, oldest.Time().Add(-time.Millisecond))
	}
	return Position{Since: since, MissedSince: r.nodes.missedSince}
}

// identities returns the nodes of the placement.
func (r *Reader) identities() (all []string) {
	if view := r.View(); view != nil {
		for _, n := range view.Document().Nodes {
			all = append(all, placement.Identity(n.ID, n.Disk))
		}
	}
	return all
}

// followsAllNodes reports whether feeds has a position for each node. feeds may be nil.
func (r *Reader) followsAllNodes(feeds *coordinator.Cursor) bool {
	return feeds != nil && !slices.ContainsFunc(r.identities(), func(node string) bool { return !feeds.Follows(node) })
}

// areMissedNodesBack reports whether a catch-up is likely to end MissedSince. That keeps the next interruption cheap.
func (r *Reader) areMissedNodesBack(ctx context.Context) bool {
	if r.nodes.missedSince.IsZero() || time.Now().Before(r.nodes.nextProbe) {
		return false
	}
	r.nodes.nextProbe = time.Now().Add(probeInterval)
	feeds, err := r.Store.OpenFeeds(ctx, r.Folder, followOptions())
	if err != nil || !r.followsAllNodes(feeds) {
		return false
	}
	// If the catch-up misses a node all the same, the next one covers twice the time. So their sum stays small.
	r.nodes.nextProbe = time.Now().Add(max(probeInterval, r.Now().Sub(r.nodes.missedSince)))
	return true
}

// unspreadSince returns the time from which a node that a scan has missed may have writes that no other one has.
// If the node was only slow, anti-entropy has spread its earlier writes.
func (r *Reader) unspreadSince(began time.Time) time.Time {
	since := began
	if view := r.View(); view != nil {
		for _, n := range view.Down() {
			since = earlier(since, earlier(began, n.Since).Add(-spreadTime))
		}
	}
	return since.Add(-r.Margin)
}
