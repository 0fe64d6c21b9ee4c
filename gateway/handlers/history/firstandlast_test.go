package history

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/core/historyquery"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

func secondOfTheDay(n int) record.Version {
	return record.Version{HLC: record.At(noon.Add(time.Duration(n) * time.Second)).HLC, Writer: 1}
}

// randomVersions returns the lines of a key that is written, deleted, and stored again.
func randomVersions(rng *rand.Rand, key string, n int) (lines []asof.Line) {
	for i := range n {
		l := asof.Line{Key: key, Version: secondOfTheDay(i + 1)}
		switch kind := rng.IntN(6); {
		case kind == 0 && i > 0 && !lines[i-1].Deleted:
			l.Deleted = true
		case kind == 1 && i > 1: // the last state again, or the one before it
			earlier := lines[i-1-rng.IntN(2)]
			if !earlier.Deleted {
				l.Origin, l.Value, l.Expires = historyquery.RecordOf(earlier).Known(), earlier.Value, earlier.Expires
				break
			}
			fallthrough
		default:
			l.Value = fmt.Append(nil, i)
			l.Expires = l.Version.Time().Unix() + int64(1+rng.IntN(2)) // so a deletion may be an expiry
		}
		lines = append(lines, l)
	}
	return lines
}

// endsOf returns, by key, the entries of a log at since, first after it, and last.
func endsOf(t *testing.T, log string, since record.Version) map[string][3]string {
	ends := map[string][3]string{}
	for line := range strings.Lines(log) {
		var entry struct {
			Key     string
			Version record.Version
		}
		if err := json.Unmarshal([]byte(line), &entry); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		e := ends[entry.Key]
		if !entry.Version.After(since) {
			e[0] = line
		} else if e[1] == "" {
			e[1] = line
		}
		e[2] = line
		ends[entry.Key] = e
	}
	return ends
}

func TestFirstAndLastAreThoseOfTheWholeLog(t *testing.T) {
	tier.CI(t)
	skipped := 0
	for seed := range uint64(30) {
		rng := rand.New(rand.NewPCG(seed, 0))
		f := &fake{since: noon, most: 70 + rng.IntN(100)}
		for key := range 5 {
			f.lines = append(f.lines, randomVersions(rng, fmt.Sprint("app/", key), 1+rng.IntN(400)>>rng.IntN(2))...)
		}
		r, since := serve(t, f), secondOfTheDay(rng.IntN(60))
		for _, name := range []string{"app/", "app/2"} {
			path := "GET /log/" + name + "?changed&values=9&since=" + since.String()
			whole, brief := ask(r, path), ask(r, path+"&first-and-last")
			got, want := endsOf(t, brief.Body.String(), since), endsOf(t, whole.Body.String(), since)
			if brief.Code != 200 || !maps.Equal(got, want) {
				t.Fatalf("seed %d: %s&first-and-last = %d %q\nwant %q", seed, path, brief.Code, got, want)
			}
			if brief.Body.Len() < whole.Body.Len() {
				skipped++
			}
		}
	}
	if skipped < 20 {
		t.Errorf("only %d logs have skipped anything", skipped)
	}
}

type lineCounter struct {
	historyquery.Source
	lines int
}

func (c *lineCounter) Changes(ctx context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
	lines, next, err := c.Source.Changes(ctx, q)
	c.lines += len(lines)
	return lines, next, err
}

func TestFirstAndLastCostTheSameForMoreVersions(t *testing.T) {
	tier.CI(t)
	const keys = 8
	linesRead := func(versions int) int {
		f := &fake{since: noon}
		for key := range keys {
			for i := range versions {
				f.lines = append(f.lines, asof.Line{Key: fmt.Sprint("app/", key), Version: secondOfTheDay(i + 1)})
			}
		}
		counter := &lineCounter{Source: f}
		if w := ask(serveFrom(t, counter, nil), "GET /log/app/?changed&first-and-last"); w.Code != 200 {
			t.Fatalf("the log is %d %s", w.Code, w.Body)
		}
		return counter.lines
	}
	few, many := linesRead(2*pageSize), linesRead(6*pageSize)
	if few != many || many > pageSize+keys*2*pageAfterSkip {
		t.Errorf("the log has read %d lines, and %d for three times the versions", few, many)
	}
}
