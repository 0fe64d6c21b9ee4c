package mirror

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/gateway/formats/checkpoint"
)

// This file compares the copy with the source, and has the ranges that differ sent again. The source's gateway sets the
// pace: after each catch-up, and twice a day, it makes a lap over all keys, and ends some batches with the digest of a range.
//
//	a digest ──► the target's sum of that range ──► at the end of the lap: all equal ──► Checkpoint.Equal
//	                                                                       else      ──► a new stream, with ?resend
//
// A repair is an ordinary batch, so all guards apply to it.

const (
	// These bound the ranges of a repair, whose names go into a URL. Further ranges extend the last one.
	maxRanges     = 16
	maxRangeBytes = 2 << 10
	// maxRepairDelay is how long a difference waits for the end of the lap, which keeps transactions whole.
	maxRepairDelay = 10 * time.Minute
	// idleRepairPause follows a repair that had nothing to change, as if a clock is so wrong that keys expire early.
	idleRepairPause = time.Hour
)

// errRepair ends a stream, so that the next one begins with the ranges that differ.
var errRepair = errors.New("the copy differs from the source")

// A lap is what the mirror has found in a pass over all keys. Its keys have the names that they have in the source.
type lap struct {
	upTo      []byte // the end of the last range
	isWhole   bool   // this run has seen the lap begin
	isVoid    bool   // the target hasn't told the sum of some range
	hasEnded  bool
	differing []checkpoint.Range
	repairBy  time.Time // is set with the first of them
}

// A repair is the first batch of a stream with ?resend.
type repair struct {
	ranges []checkpoint.Range
	// settles says that the ranges are all that a whole lap has found.
	settles        bool
	repairedBefore int // Checkpoint.Repaired
}

// A comparison is the state of a run's laps.
type comparison struct {
	lap        lap
	repair     *repair // nil unless one is under way
	nextRepair time.Time
	stored     time.Time // when the stream began, or a step last stored the lap's progress
	// isSettled says that the copy is up to date, also with the writes that a catch-up can't find, or that nothing can tell.
	isSettled bool
	// isEqual says that the stream began at a bookmark or has had a lap without a difference, and that none was found since.
	isEqual     bool
	hasBookmark bool // a step has stored one of the present stream
	// These say that the present stream has brought a batch, and a digest that the mirror has checked.
	hasCaughtUp, hasDigest bool
	explained              string // the last cause for which the folders weren't compared
}

// isStuck reports whether the last stream has failed at its first digest. Its steps are then no progress.
func (c *comparison) isStuck() bool { return c.hasCaughtUp && !c.hasDigest && !c.isSettled }

// resumeLap takes up the lap of a checkpoint that is new to the run. With Once, only the run's own ranges count.
func (r *run) resumeLap(own *checkpoint.Checkpoint) {
	if r.Once && !r.isLoaded {
		own.ComparedUpTo = nil
	}
	r.comparison.lap = lap{upTo: own.ComparedUpTo, isWhole: r.comparison.lap.isWhole}
}

// beginStream returns what a new stream asks for. A service needs another whole lap after the gap between two streams. Once
// promises nothing about that gap, which lies after its start.
func (r *run) beginStream(from partEnd) streamRequest {
	c := &r.comparison
	c.isSettled, c.stored = false, time.Now()
	c.lap.isWhole = c.lap.isWhole && r.Once
	request := streamRequest{from: from, compareAfter: string(c.lap.upTo)}
	if c.repair != nil {
		request.resend = c.repair.ranges
	}
	request.bookmark = r.usableBookmark()
	c.isEqual, c.hasBookmark = request.bookmark != "", false
	return request
}

// compareBatch comes after a batch is stored. p is its last part.
func (r *run) compareBatch(ctx context.Context, p *part) error {
	c := &r.comparison
	if p.rejection != nil {
		c.repair = nil
		r.explainNoComparison("the source", p.rejection)
		return nil
	}
	c.hasCaughtUp = true
	if c.repair != nil {
		r.endRepair()
	}
	if p.digest != nil {
		if err := r.compareRange(ctx, *p.digest, p.time); err != nil {
			return err
		}
		c.hasDigest = true
	}
	if err := r.keepBookmark(ctx, p.bookmark); err != nil {
		return err
	}
	if len(c.lap.differing) == 0 || (!c.lap.hasEnded && time.Now().Before(c.lap.repairBy)) {
		return nil
	}
	if time.Now().Before(c.nextRepair) {
		c.isSettled = true
		return nil
	}
	c.repair = &repair{ranges: c.lap.differing, settles: c.lap.isWhole && c.lap.hasEnded, repairedBefore: r.at.Repaired}
	c.lap, r.at.ComparedUpTo = lap{}, nil
	r.writers.needsScan = true // a difference may be somebody else's write, which must stop the mirror
	return errRepair
}

// compareRange checks the copy against a digest of the source, which was read at a time.
func (r *run) compareRange(ctx context.Context, digest checkpoint.Digest, read time.Time) error {
	l := &r.comparison.lap
	if len(digest.After) == 0 {
		*l = lap{isWhole: true}
	}
	if !l.isVoid {
		sum, err := r.sumInTarget(ctx, digest)
		switch {
		case isRejection(err) && !client.IsForbidden(err) && !r.mayRetry(err):
			l.isVoid = true
			r.explainNoComparison("the target", err)
		case err != nil:
			return err
		case sum != digest.Sum:
			l.addDifference(digest.Range)
		}
	}
	l.upTo, l.hasEnded = digest.UpTo, len(digest.UpTo) == 0
	c := &r.comparison
	if l.isVoid || len(l.differing) > 0 {
		c.isEqual, r.at.Bookmark = false, ""
		return nil
	}
	r.at.ComparedUpTo = l.upTo
	if l.hasEnded {
		r.at.Equal, c.explained, c.isEqual = read, "", true
	} else if time.Since(c.stored) < minRenewal {
		return nil
	}
	if err := r.step(ctx, nil, r.at); err != nil {
		return err
	}
	c.stored, c.isSettled = time.Now(), c.isSettled || (l.isWhole && l.hasEnded)
	return nil
}

// isRejection reports whether a gateway, or a proxy before it, doesn't take a request of this kind.
func isRejection(err error) bool {
	f := client.FailureOf(err)
	return f.Status/100 == 4 || f.Status == http.StatusNotImplemented
}

func (r *run) sumInTarget(ctx context.Context, digest checkpoint.Digest) (sum checkpoint.Sum, _ error) {
	after, badAfter := r.boundInTarget(string(digest.After))
	upTo, badUpTo := r.boundInTarget(string(digest.UpTo))
	if err := errors.Join(badAfter, badUpTo); err != nil {
		return sum, sourceError{err}
	}
	q := checkpoint.SumQuery{Range: checkpoint.Range{After: []byte(after), UpTo: []byte(upTo)}, Exclude: r.Exclude,
		ExpiresAfter: digest.ExpiresAfter, MaxBytes: digest.Bytes}
	_, err := r.Target.FetchJSON(ctx, client.Request{Path: "/mirrors/" + r.Folder, Query: q.Parameters()}, &sum)
	return sum, err
}

func (l *lap) addDifference(keys checkpoint.Range) {
	n := len(l.differing)
	if n == 0 {
		l.repairBy = time.Now().Add(maxRepairDelay)
	}
	bytes := len(keys.After) + len(keys.UpTo)
	for _, earlier := range l.differing {
		bytes += len(earlier.After) + len(earlier.UpTo)
	}
	if n > 0 && (n == maxRanges || bytes > maxRangeBytes || string(l.differing[n-1].UpTo) == string(keys.After)) {
		l.differing[n-1].UpTo = keys.UpTo
		return
	}
	l.differing = append(l.differing, keys)
}

// hasAllKeys reports whether the source sends its whole folder again. p may be nil.
func (p *repair) hasAllKeys() bool {
	return p != nil && len(p.ranges[0].After) == 0 && len(p.ranges[0].UpTo) == 0
}

func countRepairs(changes []*change) (n int) {
	for _, c := range changes {
		if c.isRepair {
			n++
		}
	}
	return n
}

func (r *run) endRepair() {
	c := &r.comparison
	if repaired := r.at.Repaired - c.repair.repairedBefore; repaired > 0 {
		r.Hint("%s differed from the source, and is repaired. Keys: %d", Name(r.Folder), repaired)
	} else {
		c.nextRepair = time.Now().Add(idleRepairPause)
	}
	c.isSettled, c.repair = c.repair.settles, nil
}

// abandonRepair comes after a failure. The next lap finds what is left, so a link that breaks often still makes progress.
func (r *run) abandonRepair() {
	if r.comparison.repair != nil {
		r.comparison.repair = nil
		r.dropBatch()
	}
}

// explainNoComparison lets the mirror go on without a comparison, whose request was rejected. A proxy may limit the
// routes, or the length of a URL.
func (r *run) explainNoComparison(cluster string, rejection error) {
	text := fmt.Sprintf("the copy can't be compared with the source, so it may lack a write that arrived late. Check any "+
		"proxy in front of %s, since the request was rejected there: %v", cluster, rejection)
	if text != r.comparison.explained {
		r.Hint("%s", text)
	}
	r.comparison.isSettled, r.comparison.explained = true, text
}
