package replica_test

import (
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/replica"
)

func (f *fixture) acquiring(key string, ballot record.Version) *wire.Request {
	return &wire.Request{Op: wire.OpPrepare, ReplicaSet: f.replicas(key), Key: key, Ballot: ballot,
		Intent: true, Locking: true}
}

func (f *fixture) readUpTo(key string, ceiling record.Version) *wire.Request {
	return &wire.Request{Op: wire.OpRead, ReplicaSet: f.replicas(key), Key: key, Ballot: ceiling}
}

// The read doesn't see the intent, which isn't on disk yet. So the intent has to see the ceiling.
func TestACeilingCountsUntilTheIntentIsDurable(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		st.gate = make(chan struct{})
		promise := f.send(f.acquiring("k", ver(6)))
		synctest.Wait()
		f.want(f.readUpTo("k", ver(7)), wire.OK)
		close(st.gate)
		if r := <-promise; r.Status != wire.BelowCeiling || !r.Version.After(ver(7)) {
			t.Errorf("the prepare gets %v, and has to be above %v", r.Status, r.Version)
		}
		f.want(f.acquiring("k", ver(8)), wire.OK)
	})
}

// A restart assumes no higher ceiling than that.
func TestACeilingTooFarAheadIsRefused(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.want(f.readUpTo("k", record.At(time.Now().Add(time.Minute))), wire.TooFarAhead)
		f.want(f.acquiring("k", ver(1)), wire.OK)
	})
}

func TestAnIntentWakesNoWatch(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		told, _ := f.watch("k", false)
		f.want(f.acquiring("k", ver(5)), wire.OK)
		if len(told) > 0 {
			t.Errorf("%d watches are told", len(told))
		}
		f.want(f.request(wire.OpAccept, "k", ver(5), "v"), wire.OK)
		if len(told) != 1 {
			t.Error("the accept doesn't end the watch")
		}
	})
}

// The data of 0.4 may have ceilings up to the allowed skew ahead.
func TestAfterAnOlderReleaseARestartAssumesItsCeilings(t *testing.T) {
	for older, want := range map[bool]wire.Status{false: wire.OK, true: wire.BelowCeiling} {
		bubble(t, func(t *testing.T) {
			st := newStore()
			start(t, st, true).stop()
			f := startWith(t, st, true, replica.Options{AfterOlderRelease: older})
			ballot := record.At(time.Now().Add(2 * time.Second))
			f.want(f.readUpTo("k", ballot), wire.TooFarAhead)
			ballot.Writer = 1
			f.want(f.acquiring("k", ballot), want)
		})
	}
}
