package mirror

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestMerge(t *testing.T) {
	of := func(keys, bytes int) *batch {
		b := newBatch()
		for range keys {
			c := new(change)
			b.changes[fmt.Sprintf("%p", c)] = c
		}
		b.bytes = bytes
		return b
	}
	for name, test := range map[string]struct {
		batches []*batch
		want    int
	}{
		"all fit":         {[]*batch{of(1000, 1), of(0, 1), of(23, 1)}, 3},
		"too many keys":   {[]*batch{of(1000, 1), of(23, 1), of(1, 1)}, 2},
		"too many bytes":  {[]*batch{of(1, maxMergedBytes), of(1, 1)}, 1},
		"a reset first":   {[]*batch{{isReset: true}, of(1, 1)}, 1},
		"a reset later":   {[]*batch{of(1, 1), of(1, 1), {isReset: true}}, 2},
		"another cluster": {[]*batch{of(1, 1), {batchEnd: batchEnd{cluster: "other"}}}, 1},
	} {
		keys := 0
		for i, b := range test.batches[:test.want] {
			b.cursor = fmt.Sprint(i + 1)
			keys += len(b.changes)
		}
		merged, n := merge(test.batches)
		if n != test.want || len(merged.changes) != keys || merged.cursor != fmt.Sprint(test.want) {
			t.Errorf("%s: merged %d batches with %d keys up to %q, want %d with %d", name, n, len(merged.changes),
				merged.cursor, test.want, keys)
		}
	}
}

func TestTheQueueIsBoundedInBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newQueue()
		for _, test := range []struct{ bytes, want int }{{maxQueuedBytes / 4, 4}, {10 * maxQueuedBytes, 1}, {0, maxQueuedBatches}} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			for q.add(ctx, &batch{bytes: test.bytes}) == nil {
			}
			cancel()
			if batches, err := q.takeAll(); len(batches) != test.want || err != nil {
				t.Errorf("the queue takes %d batches of %d bytes (%v), want %d", len(batches), test.bytes, err, test.want)
			}
		}
		q.close(errEnough)
		if _, err := q.takeAll(); !errors.Is(err, errEnough) {
			t.Errorf("takeAll() = %v, want the error of close", err)
		}
	})
}

// Whatever the source sends, a batch has no key outside of the copy.
func FuzzAddLine(f *testing.F) {
	for _, line := range []string{`{"key":"from/a","value":"1"}`, `{"key":"from/private/a","value":"1"}`, `{"reset":true}`,
		`{"key":"other/a","delete":true}`, `{"key_base64":"ZnJvbS9h","value_base64":"/w=="}`, `{"cursor":"1","cluster":"c"}`} {
		f.Add(line)
	}
	r := &run{Options: Options{From: "from/", Folder: "to/", Exclude: []string{"private/"}}}
	f.Fuzz(func(t *testing.T, line string) {
		b := newBatch()
		if isComplete, _ := r.addLine(b, []byte(line+"\n")); isComplete && (b.cluster == "" || b.cursor == "") {
			t.Errorf("%q ends a batch without a cluster or a cursor", line)
		}
		for key := range b.changes {
			if !strings.HasPrefix(key, "to/") || strings.HasPrefix(key, "to/private/") {
				t.Errorf("%q changes %q", line, key)
			}
		}
	})
}
