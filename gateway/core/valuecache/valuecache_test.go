package valuecache

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/record"
)

func inBubble(t *testing.T, test func(t *testing.T, c *Cache, size *atomic.Int64)) {
	synctest.Test(t, func(t *testing.T) {
		c, size := New(MinValue), new(atomic.Int64)
		size.Store(100 << 10)
		go c.Run(t.Context(), size.Load)
		synctest.Wait()
		test(t, c, size)
	})
}

// read tells c of some reads that have found a value of this version and length.
func (c *Cache) read(times int, key string, version uint64, length int) {
	for range times {
		c.Note(key, c.Get(key), &record.Record{Version: record.Version{HLC: version}, Value: make([]byte, length)})
	}
}

func TestOnlyLargeValuesThatAreReadAgainAreCached(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Cache, _ *atomic.Int64) {
		c.read(1, "once", 1, MinValue)
		c.read(2, "twice", 1, MinValue)
		c.read(2, "small", 1, MinValue-1)
		c.read(2, "huge", 1, 13<<10)
		c.read(2, "rewritten", 1, MinValue)
		c.read(1, "rewritten", 2, MinValue)
		c.read(2, "deleted", 1, MinValue)
		c.read(1, "deleted", 2, 0)
		for _, key := range []string{"once", "twice", "small", "huge", "rewritten", "deleted"} {
			if got, want := c.Get(key) != nil, key == "twice"; got != want {
				t.Errorf("%s is cached: %v, want %v", key, got, want)
			}
		}
	})
}

func TestTheCacheStaysWithinItsSize(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Cache, size *atomic.Int64) {
		for i := range 100 {
			c.read(2, fmt.Sprint(i), 1, 10<<10)
			c.read(1, "0", 1, 10<<10)
		}
		if used := c.Used(); used > size.Load() || used < size.Load()*8/10 || c.Get("0") == nil || c.Get("99") == nil {
			t.Errorf("%d bytes are used, want nearly %d, with the busy key and the last one", used, size.Load())
		}
		size.Store(0)
		time.Sleep(sweepInterval + time.Millisecond)
		if used := c.Used(); used != 0 {
			t.Errorf("%d bytes are used after the size has fallen to 0", used)
		}
	})
}

func TestAValueThatNoReadConfirmsIsDropped(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Cache, _ *atomic.Int64) {
		c.read(2, "polled", 1, MinValue)
		c.read(2, "unconfirmed", 1, MinValue)
		polled := c.Get("polled")
		for range 15 {
			time.Sleep(time.Second)
			c.read(1, "polled", 1, MinValue)
			c.Get("unconfirmed") // as a read does that fails
		}
		if c.Get("polled") != polled || c.Get("unconfirmed") != nil {
			t.Error("want only the polled value to have stayed")
		}
	})
}
