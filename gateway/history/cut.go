package history

import (
	"context"
	"errors"
	"hash/fnv"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringkv/gateway/access"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/past"
	"ringkv/gateway/record"
	"ringkv/hashring/poll"
)

// This file chooses what a backup reads. A version is not the time of its write: clocks differ, and a
// wrong clock of a program without capability.ClockChecks may have dated a key years ahead. So the versions themselves
// decide.
//
//	now 14:05:00    a at 14:04:10    b at 14:05:02    c tomorrow
//
// The backup waits until 14:05:03, and reads a and b as of then. It can't wait for c, so it takes the
// newest value of that.

// FindCut returns a cut that has every write which was acknowledged before the call. The error is
// past.TooOld if the nodes have no history of the present time.
func FindCut(ctx context.Context, source Source, now time.Time, maxSkew time.Duration) (past.Cut, error) {
	newest, future, err := findVersions(ctx, source, "", now, maxSkew)
	cut := past.Cut{Time: newest.Time().UTC().Truncate(time.Second).Add(time.Second)}
	if err == nil && !future.IsZero() {
		cut.Future = record.Later(record.Version{HLC: future.HLC - 1}, record.At(cut.Time))
		cut.Digest, err = FutureDigest(ctx, source, cut.Future)
	}
	return cut, err
}

// findVersions returns the newest version below a prefix that is worth waiting for, or else the present. future
// is the first version that lies further ahead, zero if there is none.
func findVersions(ctx context.Context, source Source, prefix string, now time.Time, maxSkew time.Duration) (
	newest, future record.Version, err error,
) {
	newest = record.At(now)
	limit := record.At(now.Add(past.Margin(maxSkew)))
	err = eachLineAfter(ctx, source, prefix, newest, func(l past.Line) {
		if !l.Version.After(limit) {
			newest = record.Later(newest, l.Version)
		} else if future.IsZero() || future.After(l.Version) {
			future = l.Version
		}
	})
	return newest, future, err
}

// FutureDigest returns a digest of the changes that are dated after a version. If it is the same
// before and after a backup, the keys that have such changes were at rest.
func FutureDigest(ctx context.Context, source Source, future record.Version) (string, error) {
	return digestAfter(ctx, source, "", future, func(past.Line) bool { return true })
}

// digestAfter is FutureDigest for some of the lines below a prefix.
func digestAfter(ctx context.Context, source Source, prefix string, future record.Version,
	counts func(past.Line) bool) (string, error) {
	digest := fnv.New64a()
	err := eachLineAfter(ctx, source, prefix, future, func(l past.Line) {
		if counts(l) {
			_, _ = digest.Write(l.Version.AppendText([]byte(strconv.Quote(l.Key)))) // never fails
		}
	})
	return strconv.FormatUint(digest.Sum64(), 16), err
}

func eachLineAfter(ctx context.Context, source Source, prefix string, from record.Version,
	do func(past.Line)) error {
	q := past.Query{Prefix: prefix, From: from, To: past.Never, Filter: past.Changed, Most: pageSize}
	for lines, err := range Pages(ctx, source, q) {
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

// ReadCut returns one page of the point-in-time read q, in which each key that has versions after
// future has the newest of them instead. future may be zero for none.
func ReadCut(ctx context.Context, source Source, q past.Query, future record.Version) (
	[]past.Line, *past.Place, error,
) {
	lines, next, err := source.Changes(ctx, q)
	if err != nil || future.IsZero() {
		return lines, next, err
	}
	// Values come only for the newest line of a key, since a key may have a long past in the future.
	ahead := past.Query{Prefix: q.Prefix, After: q.After, From: future, To: past.Never, Filter: past.Changed,
		Most: pageSize}
	var newest []past.Line
	for more := true; more; { // unlike Pages, this ends where the page of q does
		page, after, err := source.Changes(ctx, ahead)
		if err != nil {
			return nil, nil, err
		}
		for _, l := range page {
			switch n := len(newest); {
			case !l.Version.After(future), next != nil && l.Key > next.Key:
			case n > 0 && newest[n-1].Key == l.Key:
				newest[n-1] = l
			case n == maxFutureKeys:
				next = new(afterKey(newest[n-1].Key))
			default:
				newest = append(newest, l)
			}
		}
		if more = after != nil && (next == nil || after.Key <= next.Key); more {
			ahead.After = *after
		}
	}
	for i, size := 0, 0; i < len(newest) && q.Values; i++ {
		if l := newest[i]; !l.Deleted {
			whole, _, err := source.Changes(ctx,
				past.Query{Key: l.Key, From: l.Version, To: l.Version, Values: true, Most: 1})
			if err != nil {
				return nil, nil, err
			}
			if len(whole) == 0 || whole[0].Damaged {
				return nil, nil, errDamagedValue
			}
			newest[i] = whole[0]
		}
		if size += newest[i].Size; size >= maxLookupBytes {
			newest, next = newest[:i+1], new(afterKey(newest[i].Key))
		}
	}
	lines = append(newest, slices.DeleteFunc(lines,
		func(l past.Line) bool { return next != nil && l.Key > next.Key })...)
	slices.SortStableFunc(lines, func(a, b past.Line) int { return strings.Compare(a.Key, b.Key) })
	return slices.CompactFunc(lines, func(a, b past.Line) bool { return a.Key == b.Key }), next, nil
}

// maxFutureKeys is how many keys with a version in the future one page has. Each takes a query.
const maxFutureKeys = 1000

// serveCut serves GET /cut. With ?future=VERSION, it only computes the digest once more.
func (s *server) serveCut(w http.ResponseWriter, r *http.Request) error {
	client, err := s.router.Client(r)
	if err == nil {
		_, err = client.AuthorizePrefix(r.Context(), access.Read, "", errHidden)
	}
	if err != nil {
		return err
	}
	var cut past.Cut
	if cut.Future, err = futureOf(r); err != nil {
		return err
	}
	if cut.Future.IsZero() {
		cut, err = FindCut(r.Context(), s, s.router.Now(), s.MaxSkew)
	} else {
		cut.Digest, err = FutureDigest(r.Context(), s, cut.Future)
	}
	if _, cut.NoHistory = errors.AsType[*past.TooOld](err); err != nil && !cut.NoHistory {
		return clientError(err)
	}
	// Rounding may have taken the time beyond what /at/ accepts.
	poll.Pause(r.Context(), cut.Time.Add(-past.Margin(s.MaxSkew)).Sub(s.router.Now()))
	w.Header().Set("Cache-Control", "no-store")
	return httpapi.JSON(w, http.StatusOK, cut)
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
