package status

import (
	"testing"
	"time"
)

func TestTimeLeftFollowsTheObservedRate(t *testing.T) {
	const wave = 16 // slots that end together
	for _, askEvery := range []int{1, 7, 78} {
		var p pace
		now := paceSample{at: time.Unix(0, 0), lacking: 4096}
		for _, secondsPerWave := range []int{0, 12, 60, 0, 6} { // 0 is a stall
			for second := 1; second <= 600; second++ {
				now.at = now.at.Add(time.Second)
				if secondsPerWave > 0 && second%secondsPerWave == 0 {
					now.lacking -= wave
				}
				if second%askEvery != 0 {
					continue
				}
				got, want := p.observe(now), time.Duration(now.lacking/wave*secondsPerWave)*time.Second
				hadTimeToAdapt := second > 400
				if hadTimeToAdapt && (got < want/3 || got > 3*want) {
					t.Fatalf("asked every %d s, after %d s with a wave every %d s: %v left, want about %v", askEvery, second,
						secondsPerWave, got, want)
				}
			}
		}
	}
}

// A node that has restarted finds half of its records on its disk, and copies ten slots a second from then on.
func TestResumedPrefillIsNoRate(t *testing.T) {
	var p pace
	now := paceSample{at: time.Unix(0, 0), lacking: 4000}
	p.observe(now)
	now.lacking, now.resumed = 2000, 2000
	var got time.Duration
	for range 10 {
		now.at, now.lacking = now.at.Add(time.Second), now.lacking-10
		got = p.observe(now)
	}
	if want := 190 * time.Second; got != want {
		t.Errorf("%v left, want %v", got, want)
	}
}
