package authz

import "ringkv/gateway/core/overlay"

// With returns a Reader that shows the planned records of rollouts in place of the stored ones. Without layers, it
// returns r.
func (r *Reader) With(layers overlay.Layers) *Reader {
	if len(layers) == 0 {
		return r
	}
	return NewReader(overlay.Store{Layers: layers, Stored: r.from})
}
