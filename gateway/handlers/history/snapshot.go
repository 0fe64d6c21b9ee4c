package history

import (
	"context"
	"net/http"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// This file serves /log/…?snapshot, whose end is one moment. A log is read page by page, so without that it
// would show a transaction that commits meanwhile only in the keys that are still to come:
//
//	log of u/      page 1: u/a is absent                   page 3: u/z was created
//	transaction                           creates both
//
// The moment is chosen as for a backup, so the log has every write that was acknowledged before the request:
// see cut.go. Keys that are dated too far ahead to wait for keep all their lines.

// A logEnd selects the lines of a log. The zero logEnd selects all.
type logEnd struct {
	at     record.Version // lines up to here are selected
	future record.Version // and those after this, unless it is zero
}

func (e logEnd) omits(l asof.Line) bool {
	return !e.at.IsZero() && l.Version.After(e.at) && (e.future.IsZero() || !l.Version.After(e.future))
}

// sendSnapshot calls send with q and the end of its snapshot.
func (s *server) sendSnapshot(ctx context.Context, w http.ResponseWriter, pages pager, q asof.Query,
	send func(asof.Query, logEnd) error) error {
	newest, future, err := findVersions(ctx, pages, s.router.Now(), s.MaxSkew)
	if err != nil {
		return clientError(err)
	}
	end := logEnd{at: record.Later(newest, q.From)}
	q.Ceiling = end.at
	w.Header().Set("Ringkv-At", end.at.Moment().Format(time.RFC3339Nano))
	if future.IsZero() {
		q.To = end.at
		return send(q, end)
	}
	// No ceiling keeps a transaction from committing in the future, so the log fails if one has.
	end.future = record.Later(record.Version{HLC: future.HLC - 1}, end.at)
	ordered := func(l asof.Line) bool { return l.Lock != nil }
	before, err := digestAfter(ctx, pages, end.future, ordered)
	if err != nil {
		return clientError(err)
	}
	if err := send(q, end); err != nil {
		return err
	}
	switch after, err := digestAfter(ctx, pages, end.future, ordered); {
	case err != nil:
		return clientError(err)
	case after != before:
		return httpapi.Overloaded.WithDetail("a transaction has changed keys that a wrong clock has dated " +
			"in the future, so this log is not a snapshot: try again")
	}
	return nil
}
