package server

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
)

// TestReserveCountsAsLiving: the garbage collector waits until the heap is twice the reserve.
func TestReserveCountsAsLiving(t *testing.T) {
	t.Setenv("GOGC", "")
	defer debug.SetGCPercent(debug.SetGCPercent(100)) // the node of an earlier test may have lowered it
	reserved := reserve()
	runtime.GC()
	goal := []metrics.Sample{{Name: "/gc/heap/goal:bytes"}}
	metrics.Read(goal)
	got, want := goal[0].Value.Uint64(), uint64(2*len(reserved))
	if len(reserved) == 0 || got < want {
		t.Errorf("%d bytes are reserved, and the heap is collected at %d, want at least %d",
			len(reserved), got, want)
	}
	runtime.KeepAlive(reserved)
	t.Setenv("GOGC", "50")
	if n := len(reserve()); n != 0 {
		t.Errorf("%d bytes are reserved though GOGC says how often to collect", n)
	}
}
