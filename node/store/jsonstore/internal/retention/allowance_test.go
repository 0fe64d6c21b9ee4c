package retention

import (
	"fmt"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

const (
	baseLimit = 32 << 10
	lineBytes = 1000 // about what oldLine takes in a file
)

func defaultLimit(o *Options) { o.MaxBytes, o.FollowsData = baseLimit, true }

func oldLine(key string, from, until time.Time) store.OldLine {
	value := fmt.Appendf(nil, "%*s", lineBytes-150, "")
	return store.OldLine{Until: until, Key: key, Version: record.At(from), Value: value, Size: len(value)}
}

// deletion returns the values of keys that were all deleted at one time.
func deletion(bytes int64, at time.Time) (lines []store.OldLine) {
	for i := range bytes / lineBytes {
		lines = append(lines, oldLine(fmt.Sprint("key", i), at.Add(-time.Second), at))
	}
	return lines
}

// churn returns the values of keys that have existed one after another, in the day up to a time.
func churn(bytes int64, until time.Time) (lines []store.OldLine) {
	lifetime := day / time.Duration(bytes/lineBytes)
	for at := until.Add(-day); at.Before(until); at = at.Add(lifetime) {
		lines = append(lines, oldLine(fmt.Sprint("key", len(lines)), at, at.Add(lifetime/2)))
	}
	return lines
}

// backfill stores lines of the last day.
func (n *node) backfill(lines []store.OldLine) {
	n.t.Helper()
	b := n.NewBackfill(n.wall.Add(-day), 8*lineBytes, func(made time.Time) jsonl.Header {
		n.segments++
		return jsonl.Header{Format: jsonl.Format, ID: fmt.Sprintf("%016x", n.segments), Made: made.Format(jsonl.MadeLayout)}
	}, n.Trim)
	for _, l := range lines {
		if err := b.Add(l); err != nil {
			n.t.Fatal(err)
		}
	}
	if err := b.Commit(); err != nil {
		n.t.Fatal(err)
	}
	n.Trim()
}

func (n *node) wantNoEviction(when string) {
	n.t.Helper()
	if got := n.LastEviction(); got != (Eviction{}) {
		n.t.Fatalf("%s: history was evicted: %+v", when, got)
	}
}

func TestABackfillRaisesTheLimitWhileItIsRetained(t *testing.T) {
	for name, lines := range map[string]func(int64, time.Time) []store.OldLine{"deletion": deletion, "churn": churn} {
		n := newNodeWith(t, defaultLimit)
		for range 3 { // of different slots
			n.backfill(lines(2*baseLimit, n.wall))
		}
		for _, f := range n.Files() {
			if _, err := n.WriteIndex(t.Context(), f.ID(), make([]byte, f.Size), rate.NewLimiter(rate.Inf, 0)); err != nil {
				t.Fatal(err)
			}
		}
		n.restart(0)
		n.run(period + 2*time.Hour)
		n.wantNoEviction(name)
		if n.run(day); n.maxBytes() != baseLimit {
			t.Errorf("%s: the limit is %d after the backfill has expired", name, n.maxBytes())
		}
		n.backfill(churn(baseLimit/2, n.wall))
		if got := n.maxBytes(); got > baseLimit+5*lineBytes {
			t.Errorf("%s: a small backfill raises the limit to %d", name, got)
		}
	}
}

// The undo of the deletion, and other writes until then, need space too.
func TestABackfilledDeletionCountsLikeThePeakOfItsKeys(t *testing.T) {
	n := newNodeWith(t, defaultLimit)
	n.backfill(deletion(2*baseLimit, n.wall))
	if _, used := n.Extent(); n.maxBytes() < baseLimit+used*19/10 {
		t.Errorf("the limit is %d beside %d bytes of deleted values", n.maxBytes(), used)
	}
}

// Each new disk copies a history that has filled the limit of the one before.
func TestReplacementsDoNotRaiseTheLimitOfAFullHistory(t *testing.T) {
	ofOneKey := func(bytes int64, at time.Time) (lines []store.OldLine) {
		for range bytes / lineBytes {
			lines = append(lines, oldLine("key", at, at))
		}
		return lines
	}
	for name, lines := range map[string]func(int64, time.Time) []store.OldLine{"churn": churn, "a burst": ofOneKey} {
		limit := int64(baseLimit)
		for range 8 {
			n := newNodeWith(t, defaultLimit)
			n.backfill(lines(limit, n.wall))
			n.wantNoEviction(name)
			limit = n.maxBytes()
		}
		if limit > baseLimit*3/2 {
			t.Errorf("%s: the limit has grown from %d to %d", name, baseLimit, limit)
		}
	}
}

func TestABackfillKeepsToAFixedLimitAndToTheDisk(t *testing.T) {
	fixed := newNodeWith(t, func(o *Options) { o.MaxBytes = baseLimit })
	small := newNodeWith(t, defaultLimit)
	small.options.Room = func() int64 { return baseLimit - small.Evictable() }
	small.run(time.Hour)
	small.run(time.Hour)
	for name, n := range map[string]*node{"a fixed limit": fixed, "a small disk": small} {
		n.backfill(churn(2*baseLimit, n.wall))
		since, used := n.Extent()
		if used > baseLimit || !since.After(n.wall.Add(-day)) || !n.LastEviction().Until.Equal(since) {
			t.Errorf("%s: history has %d bytes since %v, after the eviction %+v", name, used, since, n.LastEviction())
		}
	}
}

func TestTheTimelineFindsThePeakSize(t *testing.T) {
	type value struct {
		key         string
		from, until int // intervals; until is -1 if the value wasn't superseded
		bytes       int64
	}
	for name, tt := range map[string]struct {
		values []value
		want   int64
	}{
		"at one time":               {[]value{{"a", 1, 5, 10}, {"b", 4, 9, 20}}, 30},
		"one after another":         {[]value{{"a", 1, 3, 10}, {"b", 4, 9, 20}}, 20},
		"within one interval":       {[]value{{"a", 1, 1, 10}, {"b", 1, 1, 20}}, 30},
		"before the start, to date": {[]value{{"a", -9, -1, 10}, {"b", 2000, 2000, 20}}, 30},
		"one key":                   {[]value{{"a", 1, 2, 10}, {"a", 2, 2, 30}, {"a", 2, 2, 5}, {"a", 2, 4, 20}}, 30},
		"a key that goes on":        {[]value{{"a", 1, 2, 10}, {"a", 2, 4, 20}, {"b", 4, 4, 5}}, 25},
	} {
		at := func(interval int) time.Time { return time.Unix(int64(1000+interval), 5e8) }
		timeline := newSizeTimeline(time.Unix(1000, 0), time.Unix(1000+timelineSteps, 0))
		for _, v := range tt.values {
			l := oldLine(v.key, at(v.from), at(v.until))
			if v.until < 0 {
				l.Until = time.Time{}
			}
			timeline.add(l, v.bytes)
		}
		timeline.add(store.OldLine{Key: "tombstone", Deleted: true}, 100)
		if got := timeline.peak(); got != tt.want {
			t.Errorf("%s: the peak is %d, want %d", name, got, tt.want)
		}
	}
}
