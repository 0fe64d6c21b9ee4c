package stream

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/singleflight"

	"ringkv/gateway/core/foldercache"
	"ringkv/gateway/core/historyquery"
	"ringkv/gateway/handlers/history"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

const (
	maxLogLines = 10_000
	// logTimeout limits the wait for a query's turn, and then the query. A reset is the quicker way after that.
	logTimeout = 2 * time.Second
)

// A changeLog has the keys of a folder that were written since some time. It is immutable.
type changeLog struct {
	keys   []string // sorted
	writes []write  // what they held then, and all later versions; sorted by version
}

type write struct {
	version record.Version
	key     int    // index in changeLog.keys
	digest  uint64 // 0 for a deletion
}

// A logReader reads changeLogs from history, one at a time. When a gateway dies, all of its clients resume at once, so
// those that wait for the same log share the query. It is safe for concurrent use.
type logReader struct {
	source  historyquery.Source
	queue   *limits.Queue
	waiting singleflight.Group // the queries that haven't begun
}

func newLogReader(source historyquery.Source, set *limits.Set) *logReader {
	limit := set.Declare("stream_resumes", 1, "history queries at a time for streams that resume",
		"spread the streams over more gateways; those that wait too long get a reset")
	return &logReader{source: source, queue: limit.Queue(1, logTimeout, "")}
}

var errLongLog = errors.New("too many changes")

// read returns the log of a folder from a query that begins after the call, or why there is none.
func (r *logReader) read(ctx context.Context, folder string, since time.Time) (*changeLog, reason) {
	since = since.Truncate(time.Second)
	id := strconv.FormatInt(since.Unix(), 10) + " " + folder
	log, err, _ := r.waiting.Do(id, func() (any, error) {
		ctx := context.WithoutCancel(ctx) // others wait for the result
		if err := r.queue.Acquire(ctx, 1); err != nil {
			return nil, err
		}
		defer r.queue.Release(1)
		r.waiting.Forget(id) // a later caller may have read writes that this query misses
		return r.query(ctx, folder, since)
	})
	switch _, tooOld := errors.AsType[*asof.TooOld](err); {
	case tooOld:
		return nil, noHistory
	case errors.Is(err, errLongLog):
		return nil, tooManyChanges
	case err != nil:
		return nil, busy
	}
	return log.(*changeLog), ""
}

func (r *logReader) query(ctx context.Context, folder string, since time.Time) (*changeLog, error) {
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	log := new(changeLog)
	q := asof.Query{Prefix: folder, From: record.At(since), To: asof.Never, Filter: asof.Changed, Most: 1000}
	for page, err := range history.Pages(ctx, r.source, q) {
		if err != nil {
			return nil, err
		}
		for _, l := range page {
			log.add(l)
		}
		if len(log.writes) > maxLogLines {
			return nil, errLongLog
		}
	}
	slices.SortStableFunc(log.writes, func(a, b write) int { return a.version.Compare(b.version) })
	return log, nil
}

// add takes the next line of a query.
func (c *changeLog) add(l asof.Line) {
	if len(c.keys) == 0 || c.keys[len(c.keys)-1] != l.Key {
		c.keys = append(c.keys, l.Key)
	}
	w := write{version: l.Version, key: len(c.keys) - 1}
	if !l.Deleted {
		w.digest = foldercache.Digest(l.Key, record.Record{Version: l.Version, Origin: l.Origin}.Known(), l.Expires)
	}
	c.writes = append(c.writes, w)
}
