package jsonstore

import (
	"bytes"
	"context"
	"sync"
	"time"

	"ringkv/node/store/jsonstore/internal/versionindex"
)

// A memIndex is the version index, in memory, of a segment that has none on disk yet. It is built
// when a query needs more than the segment's journal can answer cheaply, and extended with only the
// lines that are new.
type memIndex struct {
	mu      sync.Mutex // guards the fields below, also while the segment is read
	indexed int64      // offset up to which the segment is indexed
	// parts are indexes of consecutive ranges, each less than half as large as the one before.
	parts       []*versionindex.Reader
	used        bool // a query has searched parts since the last releaseIfIdle
	journalCost int  // lines that searchJournal has read since the last releaseIfIdle
}

// memIndexIdle is the interval between calls of releaseIfIdle.
const memIndexIdle = time.Minute

func (m *memIndex) search(ctx context.Context, s *Store, src *source,
	c *versionindex.Collector) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.used = true
	if err := m.extendLocked(ctx, s, src); err != nil {
		return err
	}
	for _, part := range m.parts {
		if err := part.Search(ctx, c); err != nil {
			return err
		}
	}
	return nil
}

// extendLocked indexes the new lines, merged with the earlier parts that aren't much larger. It
// ignores cancellation: a gateway cancels once two other nodes have answered, and the next query
// would start over and be cancelled as well.
func (m *memIndex) extendLocked(ctx context.Context, s *Store, src *source) error {
	if src.size <= m.indexed {
		return nil
	}
	next := versionindex.NewBuilder(src.size - m.indexed)
	if err := s.scan(context.WithoutCancel(ctx), src, m.indexed, next.Add); err != nil {
		return err
	}
	n := len(m.parts)
	for ; n > 0 && m.parts[n-1].Size() < 2*next.Size(); n-- {
		if err := m.parts[n-1].Each(next.Add); err != nil {
			return err
		}
	}
	text := next.Finish()
	part, err := versionindex.NewReader(bytes.NewReader(text), int64(len(text)))
	if err == nil {
		m.indexed, m.parts = src.size, append(m.parts[:n], part)
	}
	return err
}

// releaseIfIdle frees the index if no query has used it since the last call.
func (m *memIndex) releaseIfIdle() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.used {
		m.indexed, m.parts = 0, nil
	}
	m.used, m.journalCost = false, 0
}
