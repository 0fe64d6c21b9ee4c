package hedge

import (
	"sync"
	"time"
)

// Recent remembers nodes for a while. The zero Recent is empty. It is safe for concurrent use.
type Recent struct {
	until sync.Map // expiry time.Time of each entry, by node id
}

// Add remembers node for so long from now.
func (r *Recent) Add(node string, long time.Duration) { r.until.Store(node, time.Now().Add(long)) }

// Has reports whether node is remembered.
func (r *Recent) Has(node string) bool {
	until, ok := r.until.Load(node)
	return ok && time.Now().Before(until.(time.Time))
}
