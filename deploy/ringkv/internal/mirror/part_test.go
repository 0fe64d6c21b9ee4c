package mirror

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/formats/checkpoint"
)

func TestMerge(t *testing.T) {
	of := func(keys, bytes int) *part {
		p := newPart()
		for range keys {
			c := new(change)
			p.changes[fmt.Sprintf("%p", c)] = c
		}
		p.bytes, p.endsBatch = bytes, true
		return p
	}
	page := func() *part { return &part{page: new(keyRange), endsBatch: true} }
	for name, test := range map[string]struct {
		parts []*part
		want  int
	}{
		"all fit":             {[]*part{of(1000, 1), of(0, 1), of(23, 1)}, 3},
		"too many keys":       {[]*part{of(1000, 1), of(23, 1), of(1, 1)}, 2},
		"too many bytes":      {[]*part{of(1, maxMergedBytes), of(1, 1)}, 1},
		"a page first":        {[]*part{page(), of(1, 1)}, 1},
		"a page later":        {[]*part{of(1, 1), of(1, 1), page()}, 2},
		"an unfinished batch": {[]*part{of(1, 1), newPart()}, 1},
		"a digest":            {[]*part{of(1, 1), {digest: new(checkpoint.Digest), endsBatch: true}, of(1, 1)}, 2},
		"another cluster":     {[]*part{of(1, 1), {cluster: "other", endsBatch: true}}, 1},
	} {
		keys := 0
		for i, p := range test.parts[:test.want] {
			p.cursor = fmt.Sprint(i + 1)
			keys += len(p.changes)
		}
		merged, n := merge(test.parts)
		if n != test.want || len(merged.changes) != keys || merged.cursor != fmt.Sprint(test.want) {
			t.Errorf("%s: merged %d parts with %d keys up to %q, want %d with %d", name, n, len(merged.changes),
				merged.cursor, test.want, keys)
		}
	}
}

func TestTheQueueIsBoundedInBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newQueue()
		for _, test := range []struct{ bytes, want int }{{maxQueuedBytes / 4, 4}, {10 * maxQueuedBytes, 1}, {0, maxQueuedParts}} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			for q.add(ctx, &part{bytes: test.bytes}) == nil {
			}
			cancel()
			if parts, err := q.takeAll(); len(parts) != test.want || err != nil {
				t.Errorf("the queue takes %d parts of %d bytes (%v), want %d", len(parts), test.bytes, err, test.want)
			}
		}
		q.close(io.EOF)
		if _, err := q.takeAll(); !errors.Is(err, io.EOF) {
			t.Errorf("takeAll() = %v, want the error of close", err)
		}
	})
}

// Whatever the source sends, a part has no key outside of the copy, and a page none outside of its range.
func FuzzAddLine(f *testing.F) {
	const end = "\n" + `{"cursor":"1","cluster":"c","up_to":"ZnJvbS9i"}`
	for _, lines := range []string{`{"key":"from/a","value":"1"}`, `{"key":"from/private/a","value":"1"}`, `{"page":true}`,
		`{"key":"other/a","delete":true}`, `{"key_base64":"ZnJvbS9h","value_base64":"/w=="}`,
		`{"page":true,"after":"ZnJvbS9h"}` + "\n" + `{"key":"from/a","value":"1"}`,
		`{"page":true}` + "\n" + `{"key":"from/c","value":"1"}`,
		`{"key":"from/c","value":"1"}` + "\n" + `{"page":true}`} {
		f.Add(lines + end)
	}
	f.Fuzz(func(t *testing.T, lines string) {
		s := newSplitter(&Options{From: "from/", Folder: "to/", Exclude: []string{"private/"}}, partEnd{})
		for line := range strings.Lines(lines + "\n") {
			p, err := s.addLine([]byte(line))
			if err != nil {
				return
			}
			if p == nil {
				continue
			}
			if p.cluster == "" || p.cursor == "" {
				t.Errorf("%q ends a part without a cluster or a cursor", line)
			}
			for key := range p.changes {
				if !strings.HasPrefix(key, "to/") || strings.HasPrefix(key, "to/private/") || (p.page != nil && !p.page.has(key)) {
					t.Errorf("%q changes %q", lines, key)
				}
			}
		}
	})
}
