package historyquery_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/historyquery"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

func TestTheCheckOfALongListReadsNoOldLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := clustertest.NewStore(t)
		time.Sleep(time.Minute)
		store.Fill("app/a", "app/b")
		time.Sleep(time.Second)
		past := func(ctx context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
			answer, err := store.Cluster.Past(ctx, m, q)
			if err == nil && len(answer.Lines) > 0 {
				t.Errorf("node %s has read the line of %s", m.ID, answer.Lines[0].Key)
			}
			return answer, err
		}
		history := historyquery.ForLists{Now: time.Now,
			Source: historyquery.New(nodeclient.Cluster{View: store.Cluster.View, Past: past}, time.Minute, 0)}

		if err := history.Check(t.Context(), "app/", record.At(time.Now().Add(-time.Millisecond))); err != nil {
			t.Errorf("Check of the present = %v, want nil", err)
		}
		beforeStart := record.At(time.Now().Add(-time.Hour))
		if err := history.Check(t.Context(), "absent/", beforeStart); !errors.Is(err, coordinator.ErrNoHistory) {
			t.Errorf("Check of a time before the cluster's start = %v, want %v", err, coordinator.ErrNoHistory)
		}
	})
}
