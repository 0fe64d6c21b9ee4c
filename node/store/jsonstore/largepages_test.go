package jsonstore

import (
	"reflect"
	"testing"

	"ringkv/gateway/past"
	"ringkv/gateway/record"
)

func TestASampleEndsPagesElsewhereAndChangesNoAnswer(t *testing.T) {
	d := newDatedStore(t)
	began := d.now
	d.churn(40)
	for _, filter := range []past.Filter{"", past.Replaced, past.Changed} {
		endsElsewhere := false
		for _, most := range []int{9, 40, 100, 333} {
			small := past.Query{From: record.At(began), To: record.At(d.now), Values: true, Filter: filter, Most: most}
			large := small
			large.PageBytes = past.MaxPageBytes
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
