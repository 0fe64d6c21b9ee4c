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
// The hash has a key that never leaves the process, so a number tells nothing about a token. The
// package is no audit log: a note may be missing, and a write never waits for one.
//
// Start reading at Notes.Tag. notes.go stores the notes, and names.go reads them.
package authors

import (
	"context"
	"hash/maphash"
	"net/http"
	"strings"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// Tag wraps h so that the context of a request that may change keys has a record.Author.
func (n *Notes) Tag(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if changesKeys(r) {
			n.addAuthor(r)
		}
		h.ServeHTTP(w, r)
	})
}

// addAuthor changes r in place, which spares each write a copy of the request on the heap.
func (n *Notes) addAuthor(r *http.Request) {
	c := client{httpapi.ClientAddress(r), httpapi.TokenOf(r)}
	a := &author{r.Context(), c, n, maphash.Comparable(n.seed, c)}
	var ctx context.Context = a
	// The steps of a mirror have a mark of their own.
	if run := record.ParseRun(httpapi.HeaderRun.In(r.Header)); run != 0 && !strings.HasPrefix(r.URL.Path, "/mirrors/") {
		ctx = record.InRun(a, a, run)
	}
	*r = *r.WithContext(ctx)
}

// changesKeys reports whether a request's writes are its client's own. Those of other routes, such as
// an operator's commands, may copy values that somebody else has written.
func changesKeys(r *http.Request) bool {
	path := r.URL.Path
	return r.Method != http.MethodGet && r.Method != http.MethodHead &&
		(strings.HasPrefix(path, "/kv/") || strings.HasPrefix(path, "/v1/kv/") ||
			path == "/v1/txn" || path == "/import" || strings.HasPrefix(path, "/undo/") ||
			strings.HasPrefix(path, "/apply/") || strings.HasPrefix(path, "/mirrors/"))
}

type client struct{ address, token string }

// An author is the record.Author of a request. It also is the request's context, so that tagging takes
// one allocation.
type author struct {
	context.Context
	client
	notes *Notes
	tag   uint64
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
func (a *author) Writes(v record.Version) { a.notes.add(v.Writer, a.client) }
