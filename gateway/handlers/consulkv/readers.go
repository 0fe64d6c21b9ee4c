package consulkv

import (
	"context"
	"net/http"
	"strconv"

	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/watch"
	"ringkv/gateway/monitor/readers"
)

// trackReader records the client of a blocking query in Readers. Call the result after the
// response. A client that waits for the names of subfolders isn't a reader of the keys in them.
func (s *server) trackReader(w http.ResponseWriter, r *http.Request, q *query) func() {
	if s.Readers == nil || q.index == 0 || r.Method != http.MethodGet || q.separator() != "" {
		return func() {}
	}
	wait := s.Readers.Wait
	if q.seesRollout() {
		wait = s.Readers.WaitInRollout
	}
	answered := wait(r.RemoteAddr, q.key, q.Has("keys") || q.Has("recurse"), q.index)
	return func() {
		index, _ := strconv.ParseUint(w.Header().Get("X-Consul-Index"), 10, 64) // 0 after an error
		answered(index)
	}
}

// IsNewest reports whether a reader has what its key, or the list of its prefix, holds now.
func IsNewest(ctx context.Context, store kv.Getter, waiter watch.Waiter, r readers.Reader) (is bool, err error) {
	if r.Prefix {
		_, err = waiter.List(ctx, r.Key, func(l watch.Summary) bool {
			is = ListIndex(r.Index, l) == r.Index
			return true
		})
		return is, err
	}
	rec, err := store.Get(ctx, r.Key, consistent)
	return machineKeyIndex(r.Index, rec, false) == r.Index, err
}
