package replica_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/wire"
	"ringkv/node/replica"
)

// All sleeps in this file are in fake time.

func wantCommitTime(t *testing.T, r *replica.Replica, when string, want time.Duration) {
	t.Helper()
	if got := r.CommitTime().Round(time.Millisecond); got != want {
		t.Errorf("%s, a commit takes %v, want %v", when, got, want)
	}
}

func TestCommitTime(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.store.gate = make(chan struct{})
		commit := func(version, bytes int, takes time.Duration) (finish func()) {
			done := f.send(f.request(wire.OpWrite, "k", ver(version), strings.Repeat("v", bytes)))
			synctest.Wait()
			time.Sleep(takes)
			return func() { f.store.gate <- struct{}{}; <-done }
		}
		finish := commit(1, 1, time.Second)
		wantCommitTime(t, f.Replica, "while one hangs", time.Second)
		finish()
		wantCommitTime(t, f.Replica, "after it", time.Second)
		time.Sleep(time.Minute)
		wantCommitTime(t, f.Replica, "after an idle minute", time.Second)
		commit(2, 1<<20, 40*time.Millisecond)()
		wantCommitTime(t, f.Replica, "after a large one at the rate of a healthy disk", 0)
	})
}

// A slowCheckStore takes a second for a disk check.
type slowCheckStore struct{ *troubledStore }

func (slowCheckStore) Check(context.Context) error { time.Sleep(time.Second); return nil }

func TestCommitTimeOfAnIdleNode(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r, err := replica.New(slowCheckStore{newStore()}, replica.Options{ID: "a"})
		if err == nil {
			err = r.CheckDisk(t.Context())
		}
		if err != nil {
			t.Fatal(err)
		}
		wantCommitTime(t, r, "after a slow disk check", time.Second)
	})
}
