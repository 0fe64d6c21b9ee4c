package retention

import (
	"math/rand/v2"
	"testing"
	"time"
)

// The result is at least the true maximum of the window, and at most that of a slightly longer one.
func TestRecentMaxFollowsItsWindow(t *testing.T) {
	const window = 320
	random, start := rand.New(rand.NewPCG(1, 2)), time.Unix(0, 0)
	var m recentMax
	var sizes []int64
	largest := func(minutes int) (most int64) {
		for _, size := range sizes[max(0, len(sizes)-minutes):] {
			most = max(most, size)
		}
		return most
	}
	for i := range 5000 {
		sizes = append(sizes, int64(100000-10*(i%1000)+random.IntN(30)))
		m.observe(sizes[i], start.Add(time.Duration(i)*time.Minute), window*time.Minute)
		if got := m.value(); got < largest(window) || got > largest(window+window/maxSamples+2) || len(m) > maxSamples+3 {
			t.Fatalf("after %d minutes, the maximum is %d of %d samples, want about %d", i, got, len(m), largest(window))
		}
	}
}

func TestRecentMaxSurvivesGapsAndClockJumps(t *testing.T) {
	start := time.Unix(0, 0)
	var m recentMax
	m.observe(9, start, time.Hour)
	if m.observe(1, start.Add(day), time.Hour); m.value() != 9 {
		t.Errorf("the first observation after a gap lowers the maximum to %d", m.value())
	}
	m.observe(1, start, time.Hour)
	if m.observe(1, start.Add(2*time.Hour), time.Hour); m.value() != 1 {
		t.Errorf("two windows after the clock has gone back, the maximum is still %d", m.value())
	}
}
