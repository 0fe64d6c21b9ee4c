package history

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// A racedSource lets a transaction create u/a and u/z once the first page of a log has been read.
type racedSource struct {
	*fake
	ahead    time.Duration // of the transaction's version
	ceilings []record.Version
}

func (s *racedSource) Changes(ctx context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
	if q.From == minute(1) {
		if s.ceilings = append(s.ceilings, q.Ceiling); len(s.ceilings) == 2 {
			time.Sleep(time.Millisecond)
			for _, key := range []string{"u/a", "u/z"} {
				s.lines = append(s.lines,
					asof.Line{Key: key, Version: record.At(time.Now().Add(s.ahead)), Lock: &record.Lock{}})
			}
		}
	}
	return s.fake.Changes(ctx, q)
}

func TestASnapshotOfALogHasWholeTransactions(t *testing.T) {
	const day = 24 * 60
	for name, tt := range map[string]struct {
		lines []asof.Line
		ahead time.Duration
		want  string // empty if the response is aborted
	}{
		"clocks agree": {nil, 0, "u/b put 2, u/c put 2"},
		"a gateway is ahead": {[]asof.Line{{Key: "u/d", Version: record.At(minute(5).Time().Add(3 * time.Second))}}, 4 * time.Second,
			"u/b put 2, u/c put 2, u/d put 5.05"},
		"a key is dated tomorrow": {[]asof.Line{{Key: "u/d", Version: minute(day)}}, 0,
			"u/b put 2, u/c put 2, u/d put 1440"},
		"so is the transaction": {[]asof.Line{{Key: "u/d", Version: minute(day)}}, day * time.Minute, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(time.Until(minute(5).Time()))
			s := &racedSource{ahead: tt.ahead, fake: &fake{since: noon, most: 1,
				lines: append(tt.lines, asof.Line{Key: "u/b", Version: minute(2)}, asof.Line{Key: "u/c", Version: minute(2)})}}
			defer func() {
				if p := recover(); (p == http.ErrAbortHandler) != (tt.want == "") {
					t.Errorf("%s: the response ends with %v", name, p)
				}
			}()
			w := ask(serveFrom(t, s, nil), "GET /log/u/?snapshot&changed&since="+minute(1).String())
			if got := summary(t, w.Body.Bytes()); w.Code != 200 || got != tt.want {
				t.Errorf("%s: %d %s, want %s", name, w.Code, got, tt.want)
			}
			at, err := time.Parse(time.RFC3339, w.Header().Get("Ringkv-At"))
			for _, ceiling := range s.ceilings {
				if err != nil || ceiling != record.At(at) {
					t.Errorf("%s: the log ends at %v (%v), and a page has the ceiling %v", name, at, err, ceiling)
				}
			}
		})
	}
}
