package apply

import (
	"sync/atomic"

	"ringkv/gateway/httpapi"
)

// A reservation is the part of -max-inflight that one request holds. It is safe for concurrent use.
type reservation struct {
	values    *httpapi.Values
	total     atomic.Int64
	newValues atomic.Int64 // bytes that takeValue was asked for
}

func (r *reservation) take(bytes int) error {
	err := r.values.Take(bytes)
	if err == nil {
		r.total.Add(int64(bytes))
	}
	return err
}

// takeValue is take for a new value. It fails as soon as those are too large for one step.
func (r *reservation) takeValue(bytes int) error {
	if r.newValues.Add(int64(bytes)) > r.values.MaxValue {
		return tooLarge(r.values.MaxValue, "more")
	}
	return r.take(bytes)
}

func (r *reservation) release() { r.values.Give(int(r.total.Swap(0))) }
