package jsonstore

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/record"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

// Get takes a recent record from the tail cache. The scrub reads the disk all the same.
func TestTheScrubFindsDamageBehindTheTailCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := faulty.New()
		s := mustOpen(t, d, Options{})
		put := record.Record{Key: "k", Version: record.Version{HLC: 1}, Value: []byte("intact")}
		if err := s.Apply(store.Batch{Records: []record.Record{put}}); err != nil {
			t.Fatal(err)
		}
		name := s.active.name()
		d.Flip(name, int64(bytes.Index(d.Bytes(name), put.Value)), 1)
		if got, _, err := s.Get("k"); err != nil || string(got.Value) != "intact" {
			t.Errorf("Get = %q, %v, want the cached value", got.Value, err)
		}
		time.Sleep(2 * scrubDelay) // fake time
		if _, _, err := s.Get("k"); !errors.Is(err, store.ErrCorrupt) {
			t.Errorf("after the scrub, Get ends with %v, want %v", err, store.ErrCorrupt)
		}
	})
}
