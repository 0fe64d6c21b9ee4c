package simulation

import (
	"ringkv/gateway/core/valuecache"
	"ringkv/hashring/protocol/wire"
)

// newValueCache returns the value cache of a gateway's process, which takes values of any length. Some caches are so small
// that they evict, and some take nothing.
func (w *world) newValueCache(p *process, purpose string) *valuecache.Cache {
	cache, size := valuecache.New(1), pick[int64](w.random(purpose+" values"), 0, 1<<10, 1<<20, 1<<20)
	w.lives.Go(func() { cache.Run(p.ctx, func() int64 { return size }) })
	return cache
}

// countCachedValue counts a read whose value a node has left out, since the gateway has it.
func (w *world) countCachedValue(req *wire.Request, resp *wire.Response) {
	if resp.Record.Exists() && resp.Record.Version == req.Unneeded.Version && len(resp.Record.Value) == 0 {
		w.net.cached.Add(1)
	}
}
