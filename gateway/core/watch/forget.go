package watch

import "ringkv/hashring/protocol/wire"

// The nodes answer the watches of a topic that has ended only after minutes. Until then each would keep a few kB here,
// which no limit counts. This file frees them.

// forgetBatch is the number of ended topics whose watches are freed together.
const forgetBatch = 256

// forgetWatches is called when the goroutine of t ends.
func (w *Watcher) forgetWatches(t *topic) {
	if w.opt.ForgetWatches == nil || len(t.armed) == 0 {
		return
	}
	w.mu.Lock()
	batch := w.abandoned
	batch[t.replies] = true
	isFull := len(batch) == forgetBatch
	if isFull {
		w.abandoned = map[chan<- wire.Reply]bool{}
	}
	w.mu.Unlock()
	if isFull {
		w.opt.ForgetWatches(batch)
	}
}
