package distance

import "time"

const (
	// firstSamples is how many round trips a new connection needs for a first estimate.
	firstSamples = 4
	window       = 30 * time.Second
	// queueing is how much the queues of a busy machine may add to each of a few round trips.
	queueing = 5 * time.Millisecond
)

// An Estimate derives the distance to one node from the times of its answers. The shortest stands for the network,
// since work and queues only add to it. The zero Estimate has no samples. It is not safe for concurrent use.
type Estimate struct {
	shortest time.Duration
	total    int

	// A route may also get longer. That shows if all samples of a window are clearly above shortest.
	began    time.Time
	inWindow time.Duration
	count    int
}

// Add takes in an answer that has arrived now, and returns the distance.
func (e *Estimate) Add(took time.Duration, now time.Time) time.Duration {
	took = max(took, 1) // 0 stands for an unknown distance
	if e.count == 0 {
		e.began, e.inWindow = now, took
	}
	if e.total == 0 || took < e.shortest {
		e.shortest = took
	}
	e.inWindow, e.count, e.total = min(e.inWindow, took), e.count+1, e.total+1
	if e.count >= firstSamples && now.Sub(e.began) >= window {
		if e.count = 0; isFarther(e.inWindow, e.shortest, queueing) {
			e.shortest = e.inWindow
		}
	}
	return e.shortest
}

// WantsSample reports whether there are too few samples so far.
func (e *Estimate) WantsSample() bool { return e.total < firstSamples }

// isFarther reports whether one round trip is clearly longer than another.
func isFarther(trip, than, noise time.Duration) bool { return trip > than+than/4+noise }
