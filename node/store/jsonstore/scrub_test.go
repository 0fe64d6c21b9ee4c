package jsonstore

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

// Get takes a recent record from the tail cache. The scrub reads the disk all the same.
func TestTheScrubFindsDamageBehindTheTailCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := faulty.New()
		s := mustOpen(t, d, Options{})
		for pass, wait := range []time.Duration{2 * scrubDelay, scrubInterval} {
			key := fmt.Sprint("k", pass)
			put := record.Record{Key: key, Version: record.Version{HLC: 1}, Value: []byte("intact " + key)}
			if err := s.Apply(store.Batch{Records: []record.Record{put}}); err != nil {
				t.Fatal(err)
			}
			name := s.active.name()
			d.Flip(name, int64(bytes.Index(d.Bytes(name), put.Value)), 1)
			if got, _, err := s.Get(key); err != nil || !bytes.Equal(got.Value, put.Value) {
				t.Errorf("Get = %q, %v, want the cached value", got.Value, err)
			}
			time.Sleep(wait) // fake time
			if _, _, err := s.Get(key); !errors.Is(err, store.ErrCorrupt) {
				t.Errorf("after pass %d of the scrub, Get ends with %v, want %v", pass+1, err, store.ErrCorrupt)
			}
		}
	})
}
