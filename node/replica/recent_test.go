package replica

import (
	"fmt"
	"testing"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

func at(ms int) record.Version { return record.Version{HLC: uint64(ms) << 11, Writer: 1} }

// Only the keys stored last are remembered. Of a forgotten key nothing is known, and of its
// versions from before that nothing ever will be.
func TestPastsAreBounded(t *testing.T) {
	var p recent
	key := func(i int) string { return fmt.Sprint("key", i) }
	const all = 3 * recentKeys
	for i := range all {
		p.note(key(i), record.Version{}, record.Version{}, tenure{at(10), true, 0})
		p.note(key(i), at(10), at(10), tenure{at(20), true, 0})
		if n := len(p.young) + len(p.old); n > recentKeys {
			t.Fatalf("%d keys are remembered, want %d at most", n, recentKeys)
		}
	}
	had := func(i, v, held int) wire.Held {
		return p.had(at(v), record.Record{Key: key(i), Version: at(held)}, record.Version{}, 0)
	}
	for i := all - recentKeys/2; i < all; i++ {
		if had(i, 15, 20) != wire.HeldNever || had(i, 10, 20) != wire.HeldAccepted {
			t.Fatalf("key %d, of the last ones, is forgotten", i)
		}
	}
	if had(0, 15, 20) != wire.HeldUnknown || had(0, 10, 20) != wire.HeldUnknown {
		t.Error("the first key is still remembered")
	}
	p.note(key(0), at(20), at(20), tenure{at(30), true, 0})
	for v, want := range map[int]wire.Held{10: wire.HeldUnknown, 15: wire.HeldUnknown,
		20: wire.HeldUnknown, 25: wire.HeldNever} {
		if got := had(0, v, 30); got != want {
			t.Errorf("version %d of the forgotten key is said to be %d, want %d", v, got, want)
		}
	}
}

// A past that doesn't end with what is held says nothing, and is not gone on with.
func TestBrokenPastsStartOver(t *testing.T) {
	var p recent
	p.note("k", record.Version{}, record.Version{}, tenure{at(10), true, 0})
	p.note("k", at(10), at(10), tenure{at(20), true, 0})
	if got := p.had(at(15), record.Record{Key: "k", Version: at(40)}, record.Version{},
		0); got != wire.HeldUnknown {
		t.Errorf("a past that ends with 20 says %d where 40 is held", got)
	}
	p.note("k", at(40), at(40), tenure{at(50), true, 0})
	for v, want := range map[int]wire.Held{10: wire.HeldUnknown, 15: wire.HeldUnknown,
		30: wire.HeldUnknown, 45: wire.HeldNever} {
		if got := p.had(at(v), record.Record{Key: "k", Version: at(50)}, record.Version{},
			0); got != want {
			t.Errorf("version %d is said to be %d, want %d", v, got, want)
		}
	}
}
