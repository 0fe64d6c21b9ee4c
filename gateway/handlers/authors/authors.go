// Package authors lets history say who changed a key, without a field in records:
//
//	PUT from 10.0.0.7 with token t    tag = hash(10.0.0.7, t)
//	its version                       TIME-NUMBER, where NUMBER = the gateway's Writer XOR tag
//	once a day, in the background     .ringkv/writers/NUMBER = {"client":"10.0.0.7","accessor":…}
//	GET /log/                         reads that note, and adds it to the version's line as "by"
//
// A request with a record.Run gets that as the lower half of NUMBER. Its note is under the number with zeros there, so a
// client's runs take only one more note, however many they are.
//
// A request's reason is hashed into the tag, too, so each reason has a note of its own, with the client in it.
//
// The hash has a key that never leaves the process, so a number tells nothing about a token. A write never fails for
// want of its note, so a note is missing if its gateway dies before it can store that, or is beyond its quota.
//
// Start reading at Notes.Tag. notes.go stores the notes, names.go reads them, and sweep.go deletes them.
package authors

import (
	"context"
	"hash/maphash"
	"net/http"
	"strings"
	"sync/atomic"

	"ringkv/gateway/formats/reason"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// Tag wraps h so that the context of a request that may change keys has a record.Author.
func (n *Notes) Tag(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !changesKeys(r) {
			h.ServeHTTP(w, r)
			return
		}
		a := n.addAuthor(w, r)
		h.ServeHTTP(w, r)
		// The end of the response is sent only now, so the client finds its reason in the log.
		if e := a.reasonNote.Load(); e != nil {
			e.awaitFirstTry(a)
		}
	})
}

// lostReason takes the place of a reason that is beyond the quota, so that the log shows the gap, and names the client.
const lostReason = "(not recorded: the gateway had reached its limit named_reasons)"

// addAuthor changes r in place, which spares each write a copy of the request on the heap.
func (n *Notes) addAuthor(w http.ResponseWriter, r *http.Request) *author {
	c := client{httpapi.ClientAddress(r), httpapi.TokenOf(r), reason.Decode(httpapi.HeaderReason.In(r.Header))}
	a := &author{Context: r.Context(), client: c, notes: n, tag: maphash.Comparable(n.seed, c)}
	if c.reason != "" && !n.admitsReason(a) {
		a.reason = lostReason
		a.tag = maphash.Comparable(n.seed, a.client)
		httpapi.AddWarning(w, "the reason for this change isn't recorded, since the gateway has reached its limit "+
			"named_reasons. Give the writes of one job the same reason")
	}
	var ctx context.Context = a
	// The steps of a mirror have a mark of their own.
	if run := record.ParseRun(httpapi.HeaderRun.In(r.Header)); run != 0 && !strings.HasPrefix(r.URL.Path, "/mirrors/") {
		ctx = record.InRun(a, a, run)
	}
	*r = *r.WithContext(ctx)
	return a
}

// changesKeys reports whether a request's writes are its client's own. Those of other routes, such as
// an operator's commands, may copy values that somebody else has written.
func changesKeys(r *http.Request) bool {
	path := r.URL.Path
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
	isRouteOfKeys := strings.HasPrefix(path, "/kv/") || strings.HasPrefix(path, "/v1/kv/") ||
		path == "/v1/txn" || path == "/import" || strings.HasPrefix(path, "/undo/") ||
		strings.HasPrefix(path, "/apply/") || strings.HasPrefix(path, "/mirrors/")
	return isRouteOfKeys && !isRead
}

type client struct{ address, token, reason string }

// An author is the record.Author of a request. It also is the request's context, so that tagging takes
// one allocation.
type author struct {
	context.Context
	client
	notes *Notes
	tag   uint64

	reasonNote atomic.Pointer[note] // set once the request has written with a reason
}

// Value implements context.Context.
func (a *author) Value(key any) any {
	if _, ok := key.(record.AuthorKey); ok {
		return a
	}
	return a.Context.Value(key)
}

// Tag implements record.Author.
func (a *author) Tag() uint64 { return a.tag }

// Writes implements record.Author. The number is taken from the version, since a clock has several
// Writers over time.
func (a *author) Writes(v record.Version) {
	if e := a.notes.add(v.Writer, a); a.reason != "" {
		a.reasonNote.Store(e)
	}
}
