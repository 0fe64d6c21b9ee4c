package server

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/core/valuecache"
	"ringkv/hashring/base/machine"
)

const (
	valueCacheShare = 32 // the value cache takes this part of the memory limit
	maxValueCache   = 32 << 20
)

// startValueCache returns the coordinator's cache of large values, whose size follows the memory limit.
func (g *gateway) startValueCache(m machine.Machine) *valuecache.Cache {
	cache := valuecache.New(valuecache.MinValue)
	g.Metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "ringkv_value_cache_bytes",
		Help: "Size of the cache of large values that clients read repeatedly."},
		func() float64 { return float64(cache.Used()) }))
	g.Go(func(ctx context.Context) error {
		cache.Run(ctx, func() int64 {
			var heap, stacks int64
			if m.IsOS() {
				heap, stacks = liveMemory()
			}
			return valueCacheSize(m.MemoryLimit(), heap+stacks)
		})
		return nil
	})
	return cache
}

// valueCacheSize returns the size of the value cache under a memory limit, which is 0 if it is unknown. The cache only
// saves CPU time, so it gives way to connections and requests once the gateway's live memory exceeds half of the limit.
func valueCacheSize(limit, live int64) int64 {
	if limit == 0 {
		return maxValueCache / 2
	}
	if live > limit/2 {
		return 0
	}
	return min(limit/valueCacheShare, maxValueCache)
}
