package repair

import (
	"context"
	"fmt"
	"testing"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
)

// A pagedStore has the keys k000 to k999, and examines ten of them for a page. Only k505 was ever replaced.
type pagedStore struct {
	store.Store
	pages int
}

func (s *pagedStore) Past(_ context.Context, q asof.Query, _ func(int) store.Counts) (lines []asof.Line, next *asof.Place, _ error) {
	s.pages++
	examined := 0
	for i := range 1000 {
		l := asof.Line{Key: fmt.Sprintf("k%03d", i), Version: record.Version{HLC: 1}}
		place := asof.Place{Key: l.Key, Version: l.Version}
		if place.Compare(q.After) <= 0 {
			continue
		}
		if l.Key == "k505" || l.Key == q.After.Key {
			lines = append(lines, l)
		}
		if examined++; examined == 10 {
			return lines, &place, nil
		}
	}
	return lines, nil, nil
}

func TestALookupInOwnHistoryReadsOnlyNearItsKey(t *testing.T) {
	st := &pagedStore{}
	own := ownLines{store: st}
	for _, key := range []string{"a", "k200", "k505", "k506", "k900", "z1"} {
		st.pages = 0
		l, err := own.seek(t.Context(), asof.Place{Key: key})
		if err != nil || (l.Key == key) != (key == "k505") || st.pages > 1 {
			t.Errorf("the lookup of %s took %d pages, and returned %q, %v", key, st.pages, l.Key, err)
		}
	}
}
