package httpapi

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"time"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/record"
)

// A Coordinator executes the requests of /kv/, and applies its own timeout to each. It is safe for
// concurrent use. Its errors are *coordinator.Error.
type Coordinator interface {
	Reader
	Put(ctx context.Context, rec record.Record) (record.Version, error)
	PutIf(ctx context.Context, rec record.Record,
		condition coordinator.Condition) (record.Version, error)
	Delete(ctx context.Context, key string) (v record.Version, deleted bool, err error)
	DeleteIf(ctx context.Context, key string,
		condition coordinator.Condition) (v record.Version, deleted bool, err error)
}

// Limits bound the memory that requests may take.
type Limits struct {
	MaxValue    int64 // bytes of the largest value
	MaxInflight int64 // bytes of all values in memory at once: MaxValue at least
}

// kv serves /kv/. Gateways and nodes serve it alike, each over a coordinator of its own.
type kv struct {
	coordinator Coordinator
	values      *Values
	router      *Router
}

const kvPrefix = "/kv/"

// MountKV adds the routes of /kv/ to r. It is called once for a router.
func MountKV(r *Router, c Coordinator, limits Limits) {
	r.values = &Values{Limits: limits, pieceTime: pieceTime}
	r.values.limit = r.Limits.Declare("inflight_bytes", int(limits.MaxInflight),
		"bytes of requests in flight", "add a gateway, or raise its -max-inflight")
	// Blocking queries keep their heads for minutes, and must not leave other requests without room.
	r.values.heads = r.values.Budget().Share(limits.MaxInflight/2, "requests with more than 4 KiB of path and "+
		"headers have reached their memory limit: try again in a moment, or send shorter headers")
	r.metrics.watchInflight(r.values)
	MountReads(r, c, func(*http.Request) time.Time { return r.Now() })
	k, keys := &kv{c, r.values, r}, r.Keys(kvPrefix)
	keys.Handle(http.MethodPut, kvPrefix, Keyed(kvPrefix, k.put))
	keys.Handle(http.MethodDelete, kvPrefix, Keyed(kvPrefix, k.delete))
}

// Keyed returns a Handler that validates the key behind prefix, and calls h with it. It adds the
// key to an error of h, and the current ETag if a precondition failed.
func Keyed(
	prefix string, h func(w http.ResponseWriter, r *http.Request, key string) error,
) Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		key, err := PathKey(r, prefix)
		if HasKeyInQuery(r, prefix) {
			EchoKey(w, key)
		}
		writes := r.Method != http.MethodGet && r.Method != http.MethodHead
		if err == nil && writes {
			err = CheckWritable(key)
		}
		if err = cmp.Or(checkParameters(r), err); err == nil {
			err = h(w, r, key)
		}
		if _, answered := err.(*Outcome); answered || err == nil {
			return err
		}
		if e, ok := errors.AsType[*coordinator.Error](err); ok && !e.Present.IsZero() {
			w.Header()["Etag"] = []string{entityTag(e.Present, asJSON)}
		}
		p := *ProblemOf(err)
		p.Key = key
		p.Unknown = p.Unknown && writes
		return &p
	}
}

func (k *kv) put(w http.ResponseWriter, r *http.Request, key string) error {
	warning, err := CheckWriteParameters(r, kvPrefix, "ttl")
	if err != nil {
		return err
	}
	condition, err := Precondition(r)
	if err != nil {
		return err
	}
	if r.Header["Content-Range"] != nil {
		return NotSupported.WithDetail(
			"a part of a value can't be written: send the whole, without Content-Range")
	}
	rec := record.Record{Key: key}
	if rec.Type, err = ValueType(r.Header); err != nil {
		return err
	}
	if rec.Expires, err = k.router.ExpiryTime(r); err != nil {
		return err
	}
	mem := k.values.Open()
	defer mem.Close()
	if rec.Value, err = k.values.readDecoded(mem, w, r); err != nil {
		return err
	}
	var version record.Version
	if condition == nil {
		version, err = k.coordinator.Put(r.Context(), rec)
	} else {
		version, err = k.coordinator.PutIf(r.Context(), rec, condition)
	}
	if err != nil {
		return err
	}
	k.router.WarnIfShadowed(w, key)
	WarnOfName(w, key)
	AddWarning(w, warning)
	return Stored(w, key, version)
}

// Stored sends the response to a successful write.
func Stored(w http.ResponseWriter, key string, v record.Version) error {
	w.Header()["Etag"] = []string{entityTag(v, asJSON)}
	return RawJSON(w, http.StatusOK, putBody(key, v))
}

func (k *kv) delete(w http.ResponseWriter, r *http.Request, key string) error {
	warning, err := CheckWriteParameters(r, kvPrefix)
	if err != nil {
		return err
	}
	condition, err := Precondition(r)
	if err != nil {
		return err
	}
	if bodyPending(r) {
		return BadRequest.WithDetail("a DELETE has no body")
	}
	var deleted bool
	if condition == nil {
		_, deleted, err = k.coordinator.Delete(r.Context(), key)
	} else {
		_, deleted, err = k.coordinator.DeleteIf(r.Context(), key, condition)
	}
	if err != nil {
		return err
	}
	k.router.WarnIfShadowed(w, key)
	AddWarning(w, warning)
	return Deleted(w, key, deleted)
}

// Deleted sends the response to a successful delete. deleted says whether the key had a value.
func Deleted(w http.ResponseWriter, key string, deleted bool) error {
	return RawJSON(w, http.StatusOK, deleteBody(key, deleted))
}
