package mirror

import (
	"context"
	"fmt"
	"iter"
	"testing"

	"ringkv/hashring/protocol/record"
)

// A sweptCopy has the even keys below 200,000.
type sweptCopy struct {
	run            *run
	batch          *batch
	value          string
	exports, lines int
}

func numberedKey(n int) string { return fmt.Sprintf("%06d", n) }

func newSweptCopy(t *testing.T) *sweptCopy {
	c := &sweptCopy{run: new(run), batch: newBatch(), value: "old"}
	t.Cleanup(c.batch.target.close)
	c.run.targetRecords = func(_ context.Context, _, after string) iter.Seq2[record.Record, error] {
		return func(yield func(record.Record, error) bool) {
			c.exports++
			value, n := []byte(c.value), -1 // an export may have read all of its keys ahead
			_, _ = fmt.Sscanf(after, "%d", &n)
			for n += 1 + (n+1)%2; n < 200_000; n += 2 {
				c.lines++
				if !yield(record.Record{Key: numberedKey(n), Value: value}, nil) {
					return
				}
			}
		}
	}
	return c
}

// sweep passes a part of 100 keys, checks what they get, and returns how many are left.
func (c *sweptCopy) sweep(t *testing.T, first, step int) int {
	t.Helper()
	var changes []*change
	want := map[*change]entry{}
	for n := first; n < first+100*step; n += step {
		next := &change{key: numberedKey(n), before: entry{hash: 1}}
		changes, want[next] = append(changes, next), entry{}
		if n%2 == 0 {
			want[next] = entryOf(record.Record{Key: next.key, Value: []byte(c.value)})
		}
	}
	rest, err := c.run.sweep(t.Context(), c.batch, changes)
	if err != nil {
		t.Fatal(err)
	}
	for _, left := range rest {
		delete(want, left)
	}
	for swept, before := range want {
		if swept.before != before {
			t.Fatalf("%s gets %+v, want %+v", swept.key, swept.before, before)
		}
	}
	return len(rest)
}

func TestASweepFollowsTheDensityOfChanges(t *testing.T) {
	for step, want := range map[int]struct{ lookUps, exports, lines int }{1: {400, 1, 1000}, 101: {2000, 3, 4000}} {
		c, lookUps := newSweptCopy(t), 0
		for part := range 19 {
			lookUps += c.sweep(t, part*100*step, step)
		}
		if lookUps > want.lookUps || c.exports > want.exports || c.lines > want.lines {
			t.Errorf("if one key in %d changes, %d are left, and %d exports have %d lines, want at most %+v",
				step, lookUps, c.exports, c.lines, want)
		}
	}
}

func TestASweepTakesNoKeyThatTheMirrorHasWrittenSince(t *testing.T) {
	c := newSweptCopy(t)
	for part := range 5 {
		c.sweep(t, part*100, 1)
	}
	c.batch.highestKey, c.batch.bytes = numberedKey(599), 2*firstChunkBytes
	c.run.MaxDelete, c.run.at.Cluster, c.run.approved = 100, "source", new(approval)
	if err := c.run.relieve(t.Context(), c.batch); err != nil || c.exports != 1 {
		t.Fatalf("after %d exports: %v", c.exports, err)
	}
	c.value = "new"
	c.sweep(t, 500, 1)
}
