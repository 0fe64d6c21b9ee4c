package history

import (
	"net/http"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/record"
)

const undoPath = "/undo/"

// mountUndo adds POST /undo/, which requires key:write on the key. That permission includes
// reading.
func (s *server) mountUndo() {
	s.router.Keys(undoPath).Handle(http.MethodPost, undoPath, httpapi.Keyed(undoPath, s.undo))
}

// undo restores the value that a key had at a point in time, with one conditional write. The write
// names no lock, so the Store treats the present one as for any other write, and no old one returns.
func (s *server) undo(w http.ResponseWriter, r *http.Request, key string) error {
	holds, err := httpapi.Precondition(r)
	if err != nil {
		return err
	}
	if holds == nil {
		return httpapi.BadRequest.WithDetail(
			"say what the key holds now, so that nobody's change is lost: " +
				"send its ETag as If-Match, or If-None-Match: * if it has no value")
	}
	if err := s.refuseConsulKey(key); err != nil {
		return err
	}
	at, err := s.parsePointInTime(r.URL.Query().Get("to"))
	if err != nil {
		return err
	}
	old, err := s.readAt(r.Context(), key, at)
	if err != nil {
		return err
	}
	if !old.Exists() {
		_, deleted, err := s.Store.DeleteIf(r.Context(), key, func(present record.Record) bool {
			return !present.Exists() || holds(present) // an absent key needs no undo
		})
		if err != nil {
			return err
		}
		return httpapi.Deleted(w, key, deleted)
	}
	if old.Expires != 0 && old.Expires <= time.Now().Unix() {
		return httpapi.Conflict.WithDetail("the value at that time had a ttl, which has expired")
	}
	if err := s.router.Values().Take(len(old.Value)); err != nil {
		return err
	}
	defer s.router.Values().Give(len(old.Value))
	v, err := s.Store.PutIf(r.Context(), record.Record{Key: key, Type: old.Type, Flags: old.Flags,
		Expires: old.Expires, Value: old.Value}, holds)
	if err != nil {
		return err
	}
	return httpapi.Stored(w, key, v)
}
