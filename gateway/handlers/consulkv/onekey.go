package consulkv

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/lockholders"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
)

var errNoKey = badRequest("Missing key name")

// consistent are the options of all reads, even if the client asks for ?stale: see serveStale.
var consistent authz.ReadOptions

// get answers with what one key holds.
func (s *server) get(w http.ResponseWriter, r *http.Request, q *query) error {
	if q.key == "" {
		return errNoKey
	}
	if err := s.checkPlace(q); err != nil {
		return err
	}
	key, err := q.client.Key(r.Context(), authz.Read, q.key)
	if err != nil {
		return err
	}
	rec, err := s.read(r, q, key)
	if err == nil && q.index != 0 { // the token may have been revoked during the wait
		err = q.client.May(r.Context(), authz.Read, q.key)
	}
	if err != nil {
		return err
	}
	setMeta(w, q.keyIndex(rec))
	q.markStale(w)
	if !rec.Exists() {
		w.WriteHeader(http.StatusNotFound)
		return httpapi.NotFound
	}
	mem := s.values.OpenFor(r.Context())
	defer mem.Close()
	if err := mem.Grow(mem.Cap(2 * len(rec.Value))); err != nil { // the value, and the JSON made of it
		return err
	}
	if q.Has("raw") {
		w.Header()["Content-Type"] = textType
		httpapi.Raw(w, rec.Value)
		return nil
	}
	httpapi.WithBuffer(func(b []byte) []byte {
		b = slices.Grow(b, 256+len(rec.Key)+len(rec.Value)*4/3) // the value is sent as base64
		b = append(appendEntry(append(b, '['), rec, rec.Known().Index(), s.ShortIndexes), ']')
		err = answerJSON(w, q, http.StatusOK, b)
		return b
	})
	return err
}

// read returns what the key holds. If the client sent an index, read waits until the key has
// another one.
func (s *server) read(r *http.Request, q *query, key authz.Key) (rec record.Record, err error) {
	if waited := q.waitFor(r, func(ctx context.Context) {
		rec, err = s.watcherFor(q).Await(ctx, key, func(r record.Record) bool {
			return q.keyIndex(r) != q.index
		})
	}); !waited {
		return s.readerFor(q).Get(r.Context(), key, consistent)
	}
	if seen := q.keyIndex(rec); err == nil && seen != q.index && keyIndex(q.index, rec) < q.index {
		q.wait = min(q.wait, consulapi.ForeignPause) // the index is of another key
		if q.view != nil {                           // or of a planned value that has been taken back, which is urgent
			q.wait = min(q.wait, consulapi.ForeignPause/4)
		}
		q.waitFor(r, func(ctx context.Context) {
			rec, err = s.watcherFor(q).Await(ctx, key, func(r record.Record) bool { return q.keyIndex(r) != seen })
		})
	}
	if err == nil && rec.LockIndex() > 0 && rec.Holder() == "" && !rec.Delayed(s.router.Now()) {
		s.freed.note(q.key, rec.Known())
	}
	return rec, err
}

// waitFor calls wait, which waits for a change. It returns false instead if the client
// doesn't want to wait, if too many clients wait already, or if last replicas are to answer.
func (q *query) waitFor(r *http.Request, wait func(context.Context)) bool {
	return q.index != 0 && q.bound == nil && httpapi.Wait(r, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, q.wait)
		defer cancel()
		if q.view != nil {
			defer context.AfterFunc(q.view.Outdated, cancel)()
		}
		wait(ctx)
	})
}

// setMeta sets the headers of every read.
func setMeta(w http.ResponseWriter, index uint64) {
	h := w.Header()
	h["X-Consul-Index"] = []string{strconv.FormatUint(index, 10)}
	h["X-Consul-Knownleader"], h["X-Consul-Lastcontact"] = knownLeader, lastContact
	h["X-Consul-Query-Backend"] = queryBackend
}

// Header values that are the same in all answers are shared, and never changed.
var (
	textType     = []string{"text/plain; charset=utf-8"}
	jsonType     = []string{"application/json"}
	knownLeader  = []string{"true"}
	lastContact  = []string{"0"}
	queryBackend = []string{"blocking-query"}
)

// put stores a value.
func (s *server) put(w http.ResponseWriter, r *http.Request, q *query) error {
	rec, err := s.checkPut(r, q)
	if err != nil {
		return err
	}
	cas, conditional, err := s.condition(q)
	if err != nil {
		return err
	}
	key, err := q.client.Key(r.Context(), authz.Write, q.key)
	if err != nil {
		return err
	}
	mem := s.values.OpenFor(r.Context())
	defer mem.Close()
	if rec.Value, err = s.readBody(mem, w, r, s.values.MaxValue); err != nil {
		return err
	}
	if err := s.checkDatacenter(q); err != nil {
		return err
	}
	ctx := r.Context()
	httpapi.WarnOfName(w, q.key)
	if q.Has("acquire") || q.Has("release") {
		return s.lock(ctx, w, q, key, rec)
	}
	stored := true
	err = s.holders.Write(ctx, func(attempt *lockholders.Attempt) error {
		if !conditional && rec.Expires == 0 {
			return s.store.Replace(ctx, key, rec, func(present record.Record) bool {
				return attempt.StopsAt(rec.Key, present) || changesNothing(present, rec)
			})
		}
		_, err := s.store.Change(ctx, key, func(held record.Record) *record.Record {
			stored = !conditional || matches(held, cas)
			if attempt.StopsAt(rec.Key, held) || !stored {
				return nil
			}
			return replacement(held, rec)
		})
		return err
	})
	if err == nil {
		err = s.checkWritten(ctx, q.key, q.prefix)
	}
	if err != nil {
		return err
	}
	return answerJSON(w, q, http.StatusOK, strconv.AppendBool(nil, stored))
}

// checkPut returns the record that a PUT stores, without its value.
func (s *server) checkPut(r *http.Request, q *query) (rec record.Record, err error) {
	if err := s.checkScope(q); err != nil {
		return rec, err
	}
	if q.key == "" {
		return rec, errNoKey
	}
	if err := q.checkConflicts("cas", "acquire", "release"); err != nil {
		return rec, err
	}
	rec.Key = q.key
	if rec.Flags, _, err = q.number("flags"); err != nil {
		return rec, err
	}
	rec.Expires, err = s.router.ExpiryTime(r)
	return rec, err
}

// readBody returns the body of a request, if it has at most `most` bytes, and charges mem with it.
// Terraform looks for "too large".
func (s *server) readBody(mem *limits.Account, w http.ResponseWriter, r *http.Request, most int64) ([]byte, error) {
	if r.ContentLength == 0 { // Consul takes a missing length for an empty body
		return nil, nil
	}
	body, err := s.values.ReadInto(mem, w, r, most)
	if p, ok := err.(*httpapi.Problem); ok && p.Outcome == httpapi.ValueTooLarge {
		return nil, tooLarge("Request body too large, max size: %d bytes. See -max-value.",
			s.values.MaxValue)
	}
	return body, err
}

// matches reports whether a write with ?cas may happen. 0 stands for "there is nothing".
func matches(held record.Record, cas uint64) bool {
	if !held.Exists() {
		return cas == 0
	}
	return cas != 0 && held.Known().Index() == cas
}

// replacement returns what to store in place of held, nil if rec has nothing new. If it only
// renews the ttl, the value keeps its index. Without a Lock, rec keeps the holder and resets
// the LockIndex.
func replacement(held, rec record.Record) *record.Record {
	if changesNothing(held, rec) {
		return nil
	}
	if renews(held, rec) && hasSameContent(held, rec) {
		rec.Origin = held.Known()
	}
	return &rec
}

// changesNothing reports whether rec needn't be stored in place of held.
func changesNothing(held, rec record.Record) bool {
	return held.Expires == 0 && rec.Expires == 0 && hasSameContent(held, rec)
}

// hasSameContent reports whether rec leaves the value, the flags and the lock of held as they are. It ignores
// the type and the expiry, which Consul's API doesn't show.
func hasSameContent(held, rec record.Record) bool {
	sameLock := held.LockIndex() == rec.LockIndex() && (rec.Lock == nil || held.Holder() == rec.Holder())
	return held.Exists() && sameLock && held.SameConsulValue(rec)
}

// renews reports whether rec does no more to the metadata of held than to put off its expiry. Nothing else may
// keep the index: history takes such a record for what the key has held all along, and conditions can't tell
// the two apart. A renewal through a gateway whose clock is behind may end a little earlier.
func renews(held, rec record.Record) bool {
	const skew = int64(record.DefaultMaxSkew / time.Second)
	return held.Expires != 0 && rec.Expires != 0 && rec.Expires >= held.Expires-skew && held.Type == rec.Type
}

// delete deletes one key, or all keys with a prefix.
func (s *server) delete(w http.ResponseWriter, r *http.Request, q *query) error {
	if err := s.checkScope(q); err != nil {
		return err
	}
	if err := q.checkConflicts("recurse", "cas"); err != nil {
		return err
	}
	if q.key == "" && !q.Has("recurse") {
		return errNoKey
	}
	cas, conditional, err := s.condition(q)
	if err != nil {
		return err
	}
	if err := s.checkDatacenter(q); err != nil {
		return err
	}
	ctx := r.Context()
	deleted := true
	var key authz.Key
	if !q.Has("recurse") {
		key, err = q.client.Key(ctx, authz.Write, q.key)
	}
	switch {
	case err != nil:
	case q.Has("recurse"):
		err = s.deleteAll(ctx, q)
	case conditional:
		_, err = s.store.DeleteIf(ctx, key, func(held record.Record) bool {
			return !held.Exists() || matches(held, cas)
		})
		if errors.Is(err, authz.ErrPreconditionFailed) {
			deleted, err = false, nil
		}
	default:
		err = s.deleteKey(ctx, key)
	}
	if err == nil {
		err = s.checkWritten(ctx, q.key, q.prefix)
	}
	if err != nil {
		return err
	}
	return answerJSON(w, q, http.StatusOK, strconv.AppendBool(nil, deleted))
}

// deleteKey deletes a key with its lock, and leaves a lock delay in force.
func (s *server) deleteKey(ctx context.Context, key authz.Key) error {
	return s.store.Replace(ctx, key, record.Record{Deleted: true},
		func(present record.Record) bool { return !present.Exists() })
}

// toConsul has Consul serve the request.
func (s *server) toConsul(w http.ResponseWriter, r *http.Request) error {
	if s.Consul == nil {
		return notSupported(
			"this is kept in Consul, and the gateway runs without one: ask a Consul agent")
	}
	s.Consul.ServeHTTP(w, r)
	return nil
}
