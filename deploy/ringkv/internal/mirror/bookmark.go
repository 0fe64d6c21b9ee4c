package mirror

import (
	"context"
	"time"
)

// This file spares -once the comparison of a large copy, which would keep the clients of a failback waiting. Only a catch-up
// from history can miss a late write, whereas the change feeds of the source's nodes name every write. So once a lap has
// found the copy equal, the checkpoint has a bookmark into these feeds:
//
//	catch-up, lap, changes ──► bookmark │ no mirror runs │ -once ──► the feeds go on at the bookmark ──► up to date
//	                                                                 else                            ──► catch-up, lap
//
// An older bookmark is as valid as the last one: the feeds then only name more keys.

const (
	// maxBookmarkBytes is enough for about 50 nodes. A checkpoint has a size limit.
	maxBookmarkBytes = 1 << 10
	// maxBookmarkedTime is how long bookmarks may put off the next comparison.
	maxBookmarkedTime = 24 * time.Hour
)

// usableBookmark returns the bookmark at which a new stream may go on, or "". A service compares after each interruption,
// since nobody waits for it.
func (r *run) usableBookmark() string {
	isComplete := r.batch == nil && !r.at.Partial && !r.at.DeletionRefused
	isCheapToCompare := r.at.Keys+r.expiringKeys <= smallCopy
	if !r.Once || !isComplete || isCheapToCompare || time.Since(r.at.Equal) > maxBookmarkedTime {
		return ""
	}
	return r.at.Bookmark
}

// keepBookmark takes the bookmark of a batch that is stored and compared. The source sends one only if no catch-up has come
// since the stream's bookmark, or since the start of a whole lap.
func (r *run) keepBookmark(ctx context.Context, bookmark string) error {
	c := &r.comparison
	if bookmark == "" || !c.isEqual {
		return nil
	}
	if len(bookmark) <= maxBookmarkBytes {
		r.at.Bookmark = bookmark
	}
	if c.hasBookmark { // the next step stores it
		return nil
	}
	if err := r.step(ctx, nil, r.at); err != nil {
		return err
	}
	c.hasBookmark, c.isSettled = true, true
	return nil
}
