package replica

import (
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/wire"
)

func TestAFarPauseReplacesOnlyANearOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ps pauses
		ask := func(length, want time.Duration) {
			t.Helper()
			ps.begin("s/", length)
			if wait := ps.enter("s/.lock"); wait != want {
				t.Errorf("after a request for %v, a ballot waits %v, want %v", length, wait, want)
			}
		}
		ask(wire.MaxPause/2, wire.MaxPause/2)
		ask(wire.MaxPause, wire.MaxPause/2)
		ask(time.Hour, time.Second)
		time.Sleep(time.Second) // fake time: the writers' turn begins
		ask(time.Second, 0)
	})
}
