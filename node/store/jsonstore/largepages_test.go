package jsonstore

import (
	"fmt"
	"reflect"
	"testing"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

func TestASampleEndsPagesElsewhereAndChangesNoAnswer(t *testing.T) {
	tier.CI(t)
	d := newDatedStore(t)
	began := d.now
	d.churn(40)
	for _, filter := range []asof.Filter{"", asof.Replaced, asof.Changed} {
		endsElsewhere := false
		for _, most := range []int{9, 40, 100, 333} {
			small := asof.Query{From: record.At(began), To: record.At(d.now), Values: true, Filter: filter, Most: most}
			large := small
			large.PageBytes = asof.MaxPageBytes
			if got, want := d.read(large), d.read(small); len(want) < 700 || !reflect.DeepEqual(got, want) {
				t.Errorf("filter %q, pages of %d: the %d lines differ from the %d without a sample", filter, most, len(got), len(want))
			}
			for more := true; more && !endsElsewhere; {
				lines, next, err := d.Past(t.Context(), large, d.countsOf)
				d.check(err)
				more = next != nil
				if more {
					endsElsewhere = len(lines) < most
					large.After = *next
				}
			}
		}
		if !endsElsewhere {
			t.Errorf("filter %q: no sample has ended a page", filter)
		}
	}
}

// A backfill asks for less after a short page, so a sample of only the largest files would keep its pages small.
func TestASampleFillsThePageIfFileSizesHaveACycle(t *testing.T) {
	d := newDatedStore(t)
	version := record.At(d.now)
	for file := range 72 {
		lines := 50
		if file%4 == 0 {
			lines *= 8
		}
		var batch []record.Record
		for i := range lines {
			version.HLC++
			batch = append(batch, record.Record{Key: fmt.Sprint("k", i%50), Version: version, Value: []byte("v")})
		}
		mustApply(t, d.Store, batch...)
		mustCompact(t, d.Store)
	}
	q := asof.Query{From: record.At(d.now), To: version, Filter: asof.Replaced, Most: 4000, PageBytes: asof.MaxPageBytes}
	lines, _, err := d.Past(t.Context(), q, d.countsOf)
	d.check(err)
	if len(lines) < q.Most*3/4 {
		t.Errorf("a page for %d lines has only %d", q.Most, len(lines))
	}
}
