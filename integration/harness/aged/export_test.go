package aged

import (
	"time"

	"ringkv/hashring/protocol/record"
)

// EachPut calls put with the writes of Patroni and of configuration in one second.
func (w Workload) EachPut(left time.Duration, put func(key string, value []byte, lock *record.Lock)) {
	for _, write := range append(w.patroniWrites(left), w.configWrites(left)...) {
		put(write.key, write.value, write.lock)
	}
}
