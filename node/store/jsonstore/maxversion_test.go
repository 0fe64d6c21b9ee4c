package jsonstore

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

// A node refuses to start if MaxVersion is below what it once was: see package highwater. So the power may go before
// any change of the disk, also while the only line with that version is being removed.
func TestMaxVersionOutlastsItsRecord(t *testing.T) {
	const key = "newest"
	newest, slot := record.Version{HLC: 900}, hashring.SlotOf(key)
	for name, remove := range map[string]func(*Store) error{
		"a dropped slot":        func(s *Store) error { return s.Apply(store.Batch{Drop: []int{slot}}) },
		"a collected tombstone": func(s *Store) error { return s.Forget(slot, newest) },
	} {
		t.Run(name, func(t *testing.T) {
			d, o := faulty.New(), small()
			o.History = 0
			s := mustOpen(t, d, o)
			var promised record.Version
			check := func() {
				after := d.PowerCut(faulty.KeepNone, rand.New(rand.NewPCG(1, 1)))
				if got := mustOpen(t, after, o).MaxVersion(); promised.After(got) {
					t.Fatalf("MaxVersion() = %v after a power cut, and was %v before", got, promised)
				}
			}
			d.Before(func(op faulty.Op) error {
				if promised = s.MaxVersion(); op.Changes() {
					check()
				}
				return nil
			})
			apply := func(r record.Record) error { return s.Apply(store.Batch{Records: []record.Record{r}}) }
			err := errors.Join(apply(record.Record{Key: key, Deleted: true, Version: newest}), remove(s))
			for i := range uint64(40) { // garbage, so that compaction is worth it
				err = errors.Join(err, apply(record.Record{Key: "other", Value: make([]byte, 100),
					Version: record.Version{HLC: i + 1}}))
			}
			if err := errors.Join(err, s.Compact(t.Context()), s.Close()); err != nil {
				t.Fatal(err)
			}
			for _, file := range d.Names() {
				if bytes.Contains(d.Bytes(file), []byte(`"`+key+`"`)) {
					t.Fatalf("%s still has the record, so this shows nothing", file)
				}
			}
			d.Before(nil)
			for _, file := range d.Names() {
				if strings.HasPrefix(file, "hint-") {
					err = errors.Join(err, d.Drop(file))
				}
			}
			if got := mustOpen(t, d, o).MaxVersion(); got != newest || err != nil {
				t.Errorf("MaxVersion() = %v without hints (%v), want %v", got, err, newest)
			}
		})
	}
}
