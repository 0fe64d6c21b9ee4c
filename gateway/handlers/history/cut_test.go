package history

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/historyquery"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

func askCut(t *testing.T, r *httpapi.Router, query string) (cut asof.Cut) {
	t.Helper()
	if w := ask(r, "GET /cut"+query); w.Code != 200 || json.Unmarshal(w.Body.Bytes(), &cut) != nil {
		t.Fatalf("/cut%s = %d %s", query, w.Code, w.Body)
	}
	return cut
}

// Versions lie in the past, within the allowed skew, just beyond it, and years ahead.
func TestACutHasTheNewestValueOfEveryKey(t *testing.T) {
	tier.CI(t)
	offsets := []time.Duration{-time.Hour, -time.Second, 2 * time.Second, asof.Skew, asof.Skew + 100*time.Millisecond,
		time.Minute, 24 * time.Hour, 10 * 365 * 24 * time.Hour}
	for seed := range uint64(100) {
		synctest.Test(t, func(t *testing.T) {
			rng, want := rand.New(rand.NewPCG(seed, 1)), map[string]string{}
			f := &fake{most: rng.IntN(5)}
			for k := range 1 + rng.IntN(12) {
				key := fmt.Sprint("k", k)
				for i, offset := range offsets[:1+rng.IntN(len(offsets))] {
					if rng.IntN(2) == 0 {
						continue
					}
					l := asof.Line{Key: key, Version: record.Version{HLC: record.At(time.Now().Add(offset)).HLC, Writer: 7},
						Deleted: rng.IntN(4) == 0, Value: []byte(fmt.Sprint(key, " ", i))}
					if f.lines, want[key] = append(f.lines, l), string(l.Value); l.Deleted {
						delete(want, key)
					}
				}
			}
			r := serve(t, f)
			cut, path := askCut(t, r, ""), ""
			if path = "GET /at/" + cut.Time.Format(time.RFC3339) + "/export"; !cut.Future.IsZero() {
				path += "?future=" + cut.Future.String()
			}
			w, got, last := ask(r, path), map[string]string{}, ""
			for line := range strings.Lines(w.Body.String()) {
				var l struct{ Key, Value string }
				if err := json.Unmarshal([]byte(line), &l); err != nil || l.Key <= last {
					t.Fatalf("seed %d: after %q comes %s: %v", seed, last, line, err)
				}
				got[l.Key], last = l.Value, l.Key
			}
			if w.Code != 200 || !maps.Equal(got, want) {
				t.Errorf("seed %d: %s = %d %v, want %v", seed, path, w.Code, got, want)
			}
		})
	}
}

func TestPagesOfACutEndAmongKeysInTheFuture(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		const keys = maxFutureKeys + 10
		f := new(fake)
		for k := range keys {
			f.lines = append(f.lines, asof.Line{Key: fmt.Sprintf("k%04d", k), Version: record.At(time.Now().Add(time.Hour)),
				Value: make([]byte, max(0, 3-k)*historyquery.MaxLookupBytes/2)})
		}
		r := serve(t, f)
		cut := askCut(t, r, "")
		w := ask(r, "GET /at/"+cut.Time.Format(time.RFC3339)+"/export?future="+cut.Future.String())
		if got := strings.Count(w.Body.String(), "\n"); w.Code != 200 || got != keys {
			t.Errorf("the export is %d with %d keys, want %d", w.Code, got, keys)
		}
	})
}

func TestTheDigestAndTheLogShowChangesInTheFuture(t *testing.T) {
	tomorrow := time.Now().Add(24 * time.Hour)
	f := &fake{lines: []asof.Line{{Key: "k", Version: record.At(tomorrow), Value: []byte("1")}}, since: noon}
	r := serve(t, f)
	cut := askCut(t, r, "")
	if again := askCut(t, r, "?future="+cut.Future.String()); cut.Digest == "" || again.Digest != cut.Digest {
		t.Errorf("nothing has changed, and the digest is %q after %q", again.Digest, cut.Digest)
	}
	f.lines = append(f.lines, asof.Line{Key: "k", Version: record.At(tomorrow.Add(time.Millisecond)), Deleted: true})
	if again := askCut(t, r, "?future="+cut.Future.String()); again.Digest == cut.Digest {
		t.Error("k was deleted, and the digest is the same")
	}
	if w := ask(r, "GET /log/k"); strings.Count(w.Body.String(), "\n") != 2 {
		t.Errorf("the log is %d %s, want both changes", w.Code, w.Body)
	}
	if f.since = tomorrow; !askCut(t, r, "").NoHistory {
		t.Error("the nodes have no history of the present, and the cut doesn't say so")
	}
	if w := ask(r, "GET /cut?future=soon"); w.Code != 400 {
		t.Errorf("a malformed future is answered with %d", w.Code)
	}
}

func TestACutWaitsForTheNextSecondOnlyIfItHasTo(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		previous                 string
		written, historyOf, want time.Duration // relative to the start of the present second
	}{
		"no change":                   {"1999-12-31T23:59:59Z", -ms, -time.Hour, 0},
		"the first backup":            {"0001-01-01T00:00:00Z", -ms, -time.Hour, 0},
		"a change in this second":     {"1999-12-31T23:59:59Z", ms, -time.Hour, time.Second},
		"a clock that is ahead":       {"1999-12-31T23:59:59Z", 1500 * ms, -time.Hour, 2 * time.Second},
		"a backup of this second":     {"2000-01-01T00:00:00Z", -ms, -time.Hour, time.Second},
		"history has only begun":      {"1999-12-31T23:59:59Z", -ms, 100 * ms, time.Second},
		"no previous backup is named": {"", -ms, -time.Hour, time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			second := time.Now()
			r := serve(t, &fake{since: second.Add(c.historyOf),
				lines: []asof.Line{{Key: "k", Version: record.At(second.Add(c.written)), Value: []byte("v")}}})
			time.Sleep(600 * ms)
			if cut := askCut(t, r, "?previous="+c.previous); cut.NoHistory || cut.Time.Sub(second) != c.want {
				t.Errorf("%s: the cut is %+v, want %v after %v", name, cut, c.want, second)
			}
		})
	}
}
