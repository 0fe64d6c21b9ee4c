package retention

import (
	"slices"
	"time"
)

// maxSamples is the number of intervals into which a recentMax divides its window.
const maxSamples = 32

// A recentMax is the maximum of a size over a sliding window of time. It keeps the samples that may yet become the
// maximum, the oldest and largest first.
type recentMax []sample

// A sample says that the size was Bytes until a time.
type sample struct {
	Bytes int64     `json:"bytes"`
	Until time.Time `json:"until"`
}

// observe adds the present size. The previous size counts as having lasted until now, so a single observation never
// lowers the maximum, however long ago the previous one was.
func (m *recentMax) observe(bytes int64, now time.Time, window time.Duration) {
	samples := *m
	for i := range samples {
		if i == len(samples)-1 || samples[i].Until.After(now) { // the clock may have gone back
			samples[i].Until = now
		}
	}
	samples = slices.DeleteFunc(samples, func(s sample) bool { return s.Bytes <= bytes || now.Sub(s.Until) > window })
	interval := window / maxSamples
	if n := len(samples); n >= 2 && samples[n-2].Until.Truncate(interval).Equal(samples[n-1].Until.Truncate(interval)) {
		samples[n-2].Until = samples[n-1].Until
		samples = samples[:n-1]
	}
	*m = append(samples, sample{bytes, now})
}

// value returns the maximum as of the last observation, or 0 if there was none.
func (m recentMax) value() int64 {
	if len(m) == 0 {
		return 0
	}
	return m[0].Bytes
}
