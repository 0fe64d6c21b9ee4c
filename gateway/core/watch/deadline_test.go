package watch

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
)

// A slowStore takes a second for each read. Like the coordinator's, its own timer may fire just before the deadline.
type slowStore struct{ Store }

func (s slowStore) Get(ctx context.Context, key string, opt coordinator.ReadOptions) (record.Record, error) {
	if end, ok := ctx.Deadline(); ok && time.Until(end) < time.Second {
		time.Sleep(time.Until(end) - time.Nanosecond)
		return record.Record{}, limits.ErrOverloaded
	}
	poll.Pause(ctx, time.Second)
	if err := ctx.Err(); err != nil {
		return record.Record{}, err
	}
	return s.Store.Get(ctx, key, opt)
}

func TestAWaitThatEndsDuringAReadIsNoError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.w.opt.Store = slowStore{f.Store}
		old, want := f.put("a"), f.put("a")
		f.waitInBackground(t, "a")
		time.Sleep(2 * time.Second) // the topic has read the key
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if got, err := f.w.Key(ctx, "a", other(old)); err != nil || got.Version != want {
			t.Errorf("Key = %v, %v, want the version %v", got.Version, err, want)
		}
	})
}
