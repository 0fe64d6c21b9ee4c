package backup

import (
	"net/http"
	"strconv"

	"ringkv/gateway/access"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/keyfile"
	"ringkv/gateway/record"
)

// exportKey serves GET /export?key=KEY: the line of that key with its holder, or no line if it has no value.
// Unlike the export of a prefix, it neither reads nor needs a permission for longer names.
func (s *server) exportKey(w http.ResponseWriter, r *http.Request) error {
	key := r.URL.Query().Get("key")
	err := httpapi.CheckStorable(key)
	if err == nil {
		err = s.router.May(r, access.Read, key)
	}
	if err != nil {
		return err
	}
	rec, err := s.source.Get(r.Context(), key, coordinator.ReadOptions{})
	if err != nil {
		return err
	}
	mem := s.values.Open()
	defer mem.Close()
	if err := mem.Grow(mem.Cap(copies * len(rec.Value))); err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/x-ndjson")
	w.Header().Set("Cache-Control", "no-store")
	if rec.Key = key; rec.Exists() && !record.Hidden(key, key) {
		s.router.WarnIfShadowed(w, key)
		line := keyfile.AppendLineWithHolder(nil, rec)
		w.Header().Set("Content-Length", strconv.Itoa(len(line))) // shows a cut over HTTP/1.0, too

		_, _ = w.Write(line) // if this fails, the client is gone
	}
	return nil
}
