package history

import (
	"context"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"ringkv/hashring/protocol/asof"
)

// A keyedSource is a fake that gets its queries as requests, and knows asof.Query.SetKeys.
type keyedSource struct {
	lockedSource
	queries, sent    int
	longestParameter int
	longestBody      int
}

func (s *keyedSource) Changes(_ context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
	s.Lock()
	defer s.Unlock()
	parameters, body := q.Request()
	s.longestParameter, s.longestBody = max(s.longestParameter, len(parameters.Encode())), max(s.longestBody, len(body))
	q, err := asof.ParseQuery(parameters.Encode(), body)
	if err != nil {
		return nil, nil, err
	}
	f := &fake{since: s.since, most: s.most, lines: s.lines}
	if keys := q.Keys(); keys != nil {
		f.lines = slices.DeleteFunc(slices.Clone(f.lines), func(l asof.Line) bool { return !slices.Contains(keys, l.Key) })
	}
	lines, next, err := f.changes(q)
	if q.After == (asof.Place{}) { // unlike a node, the fake names a next page after each full one
		s.queries++
	}
	s.sent += len(lines)
	return lines, next, err
}

func TestUndoReadsManyKeysAtOnce(t *testing.T) {
	const keys = 60
	for name, tt := range map[string]struct {
		step, padding, page int
		queries, lines      int
	}{
		"adjacent":          {step: 1, queries: 1, lines: keys},
		"scattered":         {step: 20, queries: 1, lines: keys},
		"long names":        {step: 1, padding: 40, queries: 1, lines: keys},
		"the longest names": {step: 1, padding: 1000, queries: 3, lines: keys},
		"short pages":       {step: 1, page: 20, queries: 3, lines: keys},
	} {
		source := new(keyedSource)
		source.fake = &fake{since: noon, most: tt.page}
		var changes []string
		want := map[string]string{}
		for i := range keys * tt.step {
			key, value := fmt.Sprintf("d/%04d%s", i, strings.Repeat("<", tt.padding)), ""
			if i%7 > 0 {
				value = fmt.Sprint(i)
				source.lines = append(source.lines, asof.Line{Key: key, Version: minute(1), Value: []byte(value)})
			}
			if i%tt.step == 0 {
				changes = append(changes, fmt.Sprintf(`{"key":%q}`, key))
				want[key] = value
			}
		}
		slices.Reverse(changes)
		store, w := storeOf(t, source.fake), httptest.NewRecorder()
		serveFrom(t, source, store).ServeHTTP(w, httptest.NewRequest("POST", "/undo/d/?to="+minute(2).String(),
			strings.NewReader(`{"keys":[`+strings.Join(changes, ",")+`]}`)))
		if w.Code != 200 || source.queries > tt.queries || source.sent > tt.lines || source.longestParameter > 11<<10 {
			t.Fatalf("%s: %d %s after %d queries of up to %d bytes for %d lines", name, w.Code, w.Body, source.queries,
				source.longestParameter, source.sent)
		}
		if source.longestBody > asof.MaxNamesInBody {
			t.Errorf("%s: a query has a body of %d bytes", name, source.longestBody)
		}
		for key, value := range want {
			if got := store.Held(key); string(got.Value) != value || got.Exists() != (value != "") {
				t.Errorf("%s: %s holds %v, want %q", name, key, got, value)
			}
		}
	}
}
