package authz

import "ringkv/gateway/core/planview"

// With returns a Reader that shows the planned records of rollouts in place of the stored ones. Without layers, it
// returns r.
func (r *Reader) With(layers planview.Layers) *Reader {
	if len(layers) == 0 {
		return r
	}
	return NewReader(planview.Store{Layers: layers, Stored: r.from})
}
