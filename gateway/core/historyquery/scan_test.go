package historyquery_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/historyquery"
	"ringkv/hashring"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

const scanPages, scanPageKeys = 20, 50

// A scanned is a node that has every key of its slots. The value is "new", or empty for each tenth key.
type scanned struct {
	fake
	outdated bool // it has missed the last write of each key
}

func scanKey(i int) string { return fmt.Sprintf("k%04d", i) }

func scanValue(i int) string {
	if i%10 == 0 {
		return ""
	}
	return "new"
}

// page answers a query, and counts the values that aren't empty.
func (s scanned) page(v *placement.View, m placement.Member, q asof.Query) (a *asof.Answer, values int) {
	a = &asof.Answer{Same: true, Since: at(max(s.since, 10))}
	var before int
	_, _ = fmt.Sscanf(q.After.Key, "k%d", &before) // the first page has no number
	for i := before + 1; i <= before+scanPageKeys; i++ {
		if !v.ReplicaSet(hashring.SlotOf(scanKey(i))).Has(placement.Identity(m.ID, m.Disk)) {
			continue
		}
		written, value := 50, scanValue(i)
		if s.outdated {
			written, value = 40, "old"
		}
		l := asof.Line{Key: scanKey(i), Version: record.At(at(written)), Size: len(value)}
		switch {
		case q.LeavesValueToOthers(&l):
		case s.damaged:
			l.Damaged = true
		default:
			l.Value, l.Flags = []byte(value), 7
			values += min(l.Size, 1)
		}
		a.Lines = append(a.Lines, l)
	}
	a.Next = &asof.Place{Key: scanKey(before + scanPageKeys), Version: q.From}
	return a, values
}

// Each node takes its turn as the odd one, so that it is the first sender once.
func TestAScanReadsEachValueOnce(t *testing.T) {
	tier.CI(t)
	for name, row := range map[string]struct {
		odd, others scanned
		reads       float64 // the most for one value
		within      time.Duration
	}{
		"all are well":   {reads: 1},
		"disks are slow": {odd: scanned{fake: fake{takes: 3 * time.Second}}, others: scanned{fake: fake{takes: time.Second}}, reads: 1, within: 62 * time.Second},
		"one is down":    {odd: scanned{fake: fake{err: errDown}}, reads: 1.2},
		"one hangs":      {odd: scanned{fake: fake{takes: hangs}}, reads: 1.2, within: 11 * time.Second},
		"one is behind":  {odd: scanned{outdated: true}, reads: 1.2},
		"one is damaged": {odd: scanned{fake: fake{damaged: true}}, reads: 1.2},
		"one is new":     {odd: scanned{fake: fake{since: 200}}, reads: 1.2},
	} {
		for _, ids := range []string{"abc", "abcde"} {
			v := view(t, first(t, ids))
			for _, odd := range ids {
				t.Run(fmt.Sprintf("%s/%c of %s", name, odd, ids), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						began := time.Now()
						reads := scanAll(t, v, func(id string) scanned {
							if id == string(odd) {
								return row.odd
							}
							return row.others
						})
						if took := time.Since(began); reads > row.reads || took > row.within {
							t.Errorf("%.2f reads for a value in %v, want at most %v in %v", reads, took, row.reads, row.within)
						}
					})
				})
			}
		}
	}
}

// scanAll reads and checks all pages, and returns how often the nodes have sent a value, on average.
func scanAll(t *testing.T, v *placement.View, node func(id string) scanned) float64 {
	var mu sync.Mutex
	sent, wanted := 0, 0
	n := historyquery.Nodes{Timeout: 30 * time.Second, Random: rand.Float64, View: func() *placement.View { return v }}
	n.Ask = func(ctx context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
		s := node(m.ID)
		poll.Pause(ctx, s.takes)
		if ctx.Err() != nil || s.err != nil {
			return nil, errDown
		}
		q, err := asof.ParseQuery(q.Parameters().Encode(), nil)
		a, values := s.page(v, m, q)
		mu.Lock()
		defer mu.Unlock()
		sent += values
		return a, err
	}
	q := asof.Query{From: record.At(at(100)), To: record.At(at(100)), Values: true, Most: scanPageKeys, Scan: true}
	for page := range scanPages {
		lines, next, err := n.Changes(t.Context(), q)
		if err != nil || len(lines) != scanPageKeys {
			t.Fatalf("page %d has %d lines, %v", page, len(lines), err)
		}
		for i, l := range lines {
			number := page*scanPageKeys + i + 1
			if l.Key != scanKey(number) || string(l.Value) != scanValue(number) || l.Flags != 7 {
				t.Fatalf("line %d is %+v", number, l)
			}
			wanted += min(l.Size, 1)
		}
		q.After = *next
	}
	return float64(sent) / float64(wanted)
}
