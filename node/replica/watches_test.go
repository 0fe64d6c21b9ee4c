package replica_test

import (
	"testing"
	"testing/synctest"

	"ringkv/hashring/protocol/wire"
)

// watch returns where it shows that a watch was told.
func (f *fixture) watch(name string, prefix bool) (told <-chan struct{}, forget func()) {
	ended := make(chan struct{}, 2)
	forget = f.Watch(&wire.Request{Op: wire.OpWatch, Key: name, Prefix: prefix},
		func() { ended <- struct{}{} })
	return ended, forget
}

func TestWatchesAreToldOnceOfWhatConcernsThem(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		key, _ := f.watch("app/a", false)
		prefix, _ := f.watch("app/", true)
		all, _ := f.watch("", true)
		other, _ := f.watch("app/b", false)
		longer, _ := f.watch("app/a/", true)
		gone, forget := f.watch("app/a", false)
		forget()
		forget() // twice does no harm
		wantTold := func(when string, want int, told ...<-chan struct{}) {
			t.Helper()
			synctest.Wait()
			for i, c := range told {
				if len(c) != want {
					t.Errorf("%s: watch %d was told %d times, want %d", when, i, len(c), want)
				}
			}
		}
		f.want(f.request(wire.OpWrite, "other", ver(1), "v"), wire.OK)
		wantTold("another key", 1, all)
		wantTold("another key", 0, key, prefix, other, longer, gone)
		f.want(f.request(wire.OpWrite, "app/a", ver(2), "v"), wire.OK)
		f.want(f.request(wire.OpWrite, "app/a", ver(3), "v"), wire.OK)
		wantTold("the key", 1, key, prefix, all)
		wantTold("the key", 0, other, longer, gone)
		f.want(f.request(wire.OpWrite, "app/b", ver(2), "v"), wire.OK)
		wantTold("its neighbour", 1, other)
	})
}

// Others may write the key in a later epoch, and this node never hears of it.
func TestWatchesAreToldOfALaterEpoch(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		key, _ := f.watch("k", false)
		prefix, _ := f.watch("a", true)
		read := f.request(wire.OpRead, "k", ver(0), "")
		read.ReplicaSet = later(9, "b", "c", "d")
		f.want(read, wire.NotReplica)
		synctest.Wait()
		if len(key) != 1 || len(prefix) != 1 {
			t.Errorf("told %d and %d times, want once each", len(key), len(prefix))
		}
	})
}

func TestWatchIsToldOnceTheRecordCanBeRead(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		st.gate = make(chan struct{})
		told, _ := f.watch("k", false)
		answer := f.send(f.request(wire.OpWrite, "k", ver(1), "v"))
		synctest.Wait()
		if len(told) > 0 {
			t.Error("told before the record was durable")
		}
		st.gate <- struct{}{}
		<-told
		f.wantRead("k", "v")
		<-answer
	})
}
