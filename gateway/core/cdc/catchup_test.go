package cdc

import (
	"context"
	"testing"
	"time"

	"golang.org/x/sync/semaphore"

	"ringkv/hashring/protocol/asof"
	"ringkv/integration/harness/clustertest"
)

func TestACatchUpNeedsNoEarlierLinesOfHistory(t *testing.T) {
	var asked []asof.Query
	history := func(_ context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
		asked = append(asked, q)
		return nil, nil, asof.ErrUnsettled
	}
	r := NewReader(Source{Store: clustertest.NewStore(t), History: history, Now: time.Now, Recent: semaphore.NewWeighted(0)},
		Options{Folder: "a/"})
	err := r.sendHistory(t.Context(), time.Now())
	if len(asked) != 1 || asked[0].Filter != asof.Changed || !asked[0].OnlyLater {
		t.Errorf("the queries are %+v (%v), want one for only the later lines", asked, err)
	}
}
