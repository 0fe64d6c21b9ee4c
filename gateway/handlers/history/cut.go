package history

import (
	"context"
	"errors"
	"hash/fnv"
	"net/http"
	"slices"
	"strconv"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// This file chooses what a backup reads. A version is not the time of its write: clocks differ, and the
// data of 0.4 or earlier may have keys that a wrong clock has dated years ahead. So the versions themselves decide.
//
//	now 14:05:00    a at 14:04:10    b at 14:05:02    c tomorrow
//
// The backup waits until 14:05:03, and reads a and b as of then. It can't wait for c, so it takes the
// newest value of that.

// findCut returns a cut that has every write which was acknowledged before the call. The error is
// asof.TooOld if the nodes have no history of the present time.
func findCut(ctx context.Context, pages pager, now time.Time, maxSkew time.Duration) (asof.Cut, error) {
	newest, future, err := findVersions(ctx, pages, now, maxSkew)
	cut := asof.Cut{Time: newest.Time().UTC().Truncate(time.Second).Add(time.Second)}
	if err == nil && !future.IsZero() {
		cut.Future = record.Later(record.Version{HLC: future.HLC - 1}, record.At(cut.Time))
		cut.Digest, err = digestAfter(ctx, pages, cut.Future, anyLine)
	}
	return cut, err
}

// findCutAfter is findCut for a backup that may be of any second later than previous. If no key has changed since the
// present second began, the cut is that second, and the backup needn't wait for the next one.
func findCutAfter(ctx context.Context, pages pager, previous, now time.Time, maxSkew time.Duration) (asof.Cut, error) {
	if second := now.UTC().Truncate(time.Second); second.After(previous) {
		changed, err := hasLineAfter(ctx, pages, record.At(second))
		if _, uncovered := errors.AsType[*asof.TooOld](err); !changed && !uncovered {
			return asof.Cut{Time: second}, err
		}
	}
	return findCut(ctx, pages, now, maxSkew)
}

// findVersions returns the newest version that is worth waiting for, or else the present. future
// is the first version that lies further ahead, zero if there is none.
func findVersions(ctx context.Context, pages pager, now time.Time, maxSkew time.Duration) (
	newest, future record.Version, err error,
) {
	newest = record.At(now)
	limit := record.At(now.Add(asof.Margin(maxSkew)))
	err = eachLineAfter(ctx, pages, newest, func(l asof.Line) {
		if !l.Version.After(limit) {
			newest = record.Later(newest, l.Version)
		} else if future.IsZero() || future.After(l.Version) {
			future = l.Version
		}
	})
	return newest, future, err
}

func anyLine(asof.Line) bool { return true }

// digestAfter returns a digest of the changes that count and are dated after a version. If it is the same before and
// after a backup, the keys that have such changes were at rest.
func digestAfter(ctx context.Context, pages pager, future record.Version, counts func(asof.Line) bool) (string, error) {
	digest := fnv.New64a()
	err := eachLineAfter(ctx, pages, future, func(l asof.Line) {
		if counts(l) {
			_, _ = digest.Write(l.Version.AppendText([]byte(strconv.Quote(l.Key)))) // never fails
		}
	})
	return strconv.FormatUint(digest.Sum64(), 16), err
}

func queryChangesAfter(from record.Version) asof.Query {
	return asof.Query{From: from, To: asof.Never, Filter: asof.Changed, Most: pageSize}
}

func hasLineAfter(ctx context.Context, pages pager, from record.Version) (bool, error) {
	for lines, err := range pages(ctx, queryChangesAfter(from)) {
		if err != nil {
			return false, err
		}
		if slices.ContainsFunc(lines, func(l asof.Line) bool { return l.Version.After(from) }) {
			return true, nil
		}
	}
	return false, nil
}

func eachLineAfter(ctx context.Context, pages pager, from record.Version, do func(asof.Line)) error {
	for lines, err := range pages(ctx, queryChangesAfter(from)) {
		if err != nil {
			return err
		}
		for _, l := range lines {
			if l.Version.After(from) {
				do(l)
			}
		}
	}
	return nil
}

// serveCut serves GET /cut. With ?future=VERSION, it only computes the digest once more. For ?previous=TIME, see
// findCutAfter. For ?owners-since=TIME, see serveOwners.
func (s *server) serveCut(w http.ResponseWriter, r *http.Request) error {
	client, err := s.router.Guard(r)
	if err != nil {
		return err
	}
	all, err := client.Prefix(r.Context(), authz.Read, "")
	if err != nil {
		return err
	}
	if query := r.URL.Query(); query.Has("owners-since") {
		return s.serveOwners(w, r, client, query.Get("owners-since"))
	}
	var cut asof.Cut
	if cut.Future, err = futureOf(r); err != nil {
		return err
	}
	now := s.router.Now()
	previous := now
	if text := r.URL.Query().Get("previous"); text != "" {
		if previous, err = parseTime(text); err != nil {
			return httpapi.BadRequest.WithDetail("previous is a time with its zone, such as 2026-12-24T14:05:00Z")
		}
	}
	if cut.Future.IsZero() {
		cut, err = findCutAfter(r.Context(), s.readable(all), previous, now, s.MaxSkew)
	} else {
		cut.Digest, err = digestAfter(r.Context(), s.readable(all), cut.Future, anyLine)
	}
	if _, cut.NoHistory = errors.AsType[*asof.TooOld](err); err != nil && !cut.NoHistory {
		return clientError(err)
	}
	// Rounding may have taken the time beyond what /at/ accepts.
	poll.Pause(r.Context(), cut.Time.Add(-asof.Margin(s.MaxSkew)).Sub(s.router.Now()))
	w.Header().Set("Cache-Control", "no-store")
	return httpapi.JSON(w, http.StatusOK, cut)
}

// readable returns the pager of the keys with a prefix that its client may read.
func (s *server) readable(prefix authz.Prefix) pager {
	return func(ctx context.Context, q asof.Query) authz.Lines { return s.history.Readable(ctx, prefix, q) }
}

// futureOf returns the parameter ?future of a request, zero if it has none.
func futureOf(r *http.Request) (record.Version, error) {
	text := r.URL.Query().Get("future")
	if text == "" {
		return record.Version{}, nil
	}
	v, err := record.ParseVersion(text)
	if err != nil {
		return v, httpapi.BadRequest.WithDetail("future is a version, as GET /cut returns it")
	}
	return v, nil
}
