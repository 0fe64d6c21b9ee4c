package jsonstore

import (
	"bytes"
	"context"
	"sync"
	"time"
)

// A recent has what a catalog would have of a segment that is being written to. The segment is
// read when somebody asks more than its journal can answer cheaply, and then only what is new.
type recent struct {
	mu    sync.Mutex // guards the rest, also while the file is read
	upTo  int64      // the file was read up to there
	parts []*search  // of catalogs, each less than half as large as the one before
	asked bool       // since the last forget
	spent int        // by askJournal since the last forget, in lines read
}

const forgetEvery = time.Minute

func (r *recent) ask(ctx context.Context, s *Store, a *answer) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.asked = true
	if err := r.readLocked(ctx, s, a.in); err != nil {
		return err
	}
	for _, part := range r.parts {
		if err := part.ask(ctx, a); err != nil {
			return err
		}
	}
	return nil
}

// readLocked makes a catalog of what is new. It takes in those before that aren't much larger. Who
// asks may give up, once two other nodes have answered. It goes on all the same: the next one would
// begin again, and give up as well.
func (r *recent) readLocked(ctx context.Context, s *Store, src *source) error {
	if src.size <= r.upTo {
		return nil
	}
	next := newSorter(src.size - r.upTo)
	if err := s.scan(context.WithoutCancel(ctx), src, r.upTo, next.add); err != nil {
		return err
	}
	n := len(r.parts)
	for ; n > 0 && r.parts[n-1].end < 2*int64(len(next.text)); n-- {
		if err := r.parts[n-1].each(next.add); err != nil {
			return err
		}
	}
	text := next.catalog()
	part, err := newSearch(bytes.NewReader(text), int64(len(text)))
	if err == nil {
		r.upTo, r.parts = src.size, append(r.parts[:n], part)
	}
	return err
}

// forget gives the memory back if nobody has asked since the last call.
func (r *recent) forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.asked {
		r.upTo, r.parts = 0, nil
	}
	r.asked, r.spent = false, 0
}
