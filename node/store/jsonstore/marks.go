package jsonstore

import (
	"cmp"
	"context"
	"errors"
	"io/fs"

	"ringkv/node/store"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

// learnMarks reads the lines of the Marked records of which the hints have said too little: see keydir's marks.go. Until
// it is done, lists read these lines themselves.
func (s *Store) learnMarks(ctx context.Context) error {
	for s.index.HasUnreadMarks() { // compaction may move lines to a segment that this pass doesn't know
		for _, seg := range s.segments.list() {
			if err := s.learnMarksIn(ctx, seg); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *Store) learnMarksIn(ctx context.Context, seg *segment) (err error) {
	if s.closed.Load() {
		return store.ErrClosed
	}
	unread := s.index.UnreadMarks(seg.id)
	lines := make([]sought, len(unread))
	for i, at := range unread {
		lines[i] = sought{place: i, off: at.Off, size: min(at.Size-1, headBytes)}
	}
	pace, unpaced, improvesHint := s.newPace(fastBackgroundRate, copyStep), 0, false
	readLines(seg.file, lines, func(i int, text []byte, readErr error) bool {
		if errors.Is(readErr, fs.ErrClosed) { // compaction has moved the lines
			return false
		}
		l := jsonl.Decode(text)
		if readErr != nil || !l.HeadOK { // the failure may be chance, or the head is very long
			l, _ = s.readLine(unread[i].Location)
		}
		improvesHint = s.index.LearnMark(unread[i], &l) || improvesHint
		if unpaced += len(text); unpaced >= copyStep {
			unpaced -= copyStep
			err = pace.WaitN(ctx, copyStep)
		}
		return err == nil
	})
	if improvesHint {
		seg.hintIsStale.Store(true)
		s.background.wake()
	}
	return cmp.Or(err, ctx.Err())
}
