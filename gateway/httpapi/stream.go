package httpapi

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"
)

// lastLineTime is how long a client has to read the rest of a stream that has been stopped.
const lastLineTime = time.Second

var (
	errManyStreams = Overloaded.WithDetail("too many clients wait for changes at this gateway: ask another one")
	errShutdown    = NotReady.WithDetail("this gateway is shutting down: ask another one, or try again in a moment")
)

// Stream serves lines of JSON for as long as send runs, and counts as a blocking query: see Wait. The context of send
// is done when the client disconnects, the server stops, or stop is called with the error for the client. A write
// that blocks then fails a moment later.
//
// If send fails after its first line, the error becomes the last line, and the connection is aborted. So no client
// takes that for a proper end. A handler returns the result.
func Stream(w http.ResponseWriter, r *http.Request, send func(ctx context.Context, stop func(error)) error) error {
	if err := StartLines(w, r); err != nil {
		return err
	}
	h := w.Header()
	abort := func() {}
	if c := connOf(r); c != nil {
		abort = func() { _ = c.Conn.Close() } // it may be closed already
	}
	var result error = errManyStreams
	Wait(r, func(waiting context.Context) {
		ctx, stop := context.WithCancelCause(waiting)
		defer stop(nil)
		var complete atomic.Bool // then the connection may serve another request
		defer context.AfterFunc(ctx, func() {
			time.AfterFunc(lastLineTime, func() {
				if !complete.Load() {
					abort()
				}
			})
		})()
		result = send(ctx, stop)
		complete.Store(result == nil && waiting.Err() == nil)
		switch {
		// To hang up is how a client ends a stream.
		case result == nil, errors.Is(result, errClientGone), r.Context().Err() != nil && Begun(w):
			result = nil
			return
		case waiting.Err() != nil:
			result, h["Connection"] = errShutdown, connectionClose
		case ctx.Err() != nil:
			result, h["Connection"] = context.Cause(ctx), connectionClose
		}
		if Begun(w) {
			p := ProblemOf(result)
			noteProblem(r.Context(), p)
			_, _ = w.Write(append(p.body(), '\n')) // if these fail, the client is gone
			_ = http.NewResponseController(w).Flush()
			abort()
			result = p.Outcome
		}
	})
	return result
}
