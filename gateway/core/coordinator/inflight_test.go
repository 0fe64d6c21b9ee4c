package coordinator_test

import "sync"

// inFlight counts the goroutines that deliver messages. Unlike a sync.WaitGroup, it may get new ones during a Wait, as from
// the voids that a coordinator sends in the background.
type inFlight struct {
	mu    sync.Mutex
	count int
	idle  chan struct{} // is closed when count returns to 0
}

func (f *inFlight) Go(deliver func()) {
	f.Add(1)
	go func() {
		defer f.Done()
		deliver()
	}()
}

func (f *inFlight) Add(n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.count == 0 && n > 0 {
		f.idle = make(chan struct{})
	}
	f.count += n
}

func (f *inFlight) Done() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.count--
	if f.count == 0 {
		close(f.idle)
	}
}

// Wait returns once no message is in flight.
func (f *inFlight) Wait() {
	f.mu.Lock()
	idle := f.idle
	f.mu.Unlock()
	if idle != nil {
		<-idle
	}
}
