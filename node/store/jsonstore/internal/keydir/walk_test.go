package keydir

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"syscall"
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
)

// BenchmarkWalk lists a million names of 84 to 104 bytes, which were written in a random order.
func BenchmarkWalk(b *testing.B) {
	const keys = 1_000_000
	x := newIndex()
	for _, i := range rand.New(rand.NewPCG(1, 1)).Perm(keys) {
		put(x, 1, record.Record{Key: fmt.Sprintf("dir/%07d/%0*d", i, 72+i%21, 0)})
	}
	x.BuildOrder(b.Context())
	runtime.GC()
	s := x.Snapshot("dir/")
	defer s.Close()
	for _, count := range []int{hashring.Slots, hashring.Slots / 3, hashring.Slots / 64, 1} {
		var slots asof.Slots
		for slot := range count {
			slots.Add(slot)
		}
		b.Run(fmt.Sprint("slots=", count), func(b *testing.B) {
			listed, sum, began := 0, 0, cpuTime(b)
			for b.Loop() {
				if err := s.List("dir/", "", &slots, func(k store.Listed) bool {
					listed++
					sum += int(k.Key[0]) + int(k.Key[len(k.Key)-1])
					return true
				}); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(cpuTime(b)-began)/float64(listed), "cpu-ns/key")
		})
	}
}

// cpuTime returns the nanoseconds of CPU time that this process has used.
func cpuTime(b *testing.B) int64 {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return u.Utime.Nano() + u.Stime.Nano()
}
