package ownership

import (
	"maps"
	"slices"
	"time"
)

// This file is about pins that have ended. The end of a pin moves no keys, so the store that had a key before may still
// have its latest value, or a session that holds it as a lock.

// EndPins records pins as former pins. A former pin is never removed from the ownership table: ringkv's own token may
// not be allowed to list its keys in Consul, so ringkv can't find out that none is left there.
func (t *Table) EndPins(pins Patterns, now time.Time) {
	t.ClearPins = t.ClearPins.Without(pins)
	for _, pin := range pins {
		t.addFormerPin(pin, t.Folders.LastTurn(), now.UTC())
	}
}

func (t *Table) addFormerPin(pin string, turn int, until time.Time) {
	if t.FormerPins == nil {
		t.FormerPins = map[string]int{}
	}
	if t.PinsUntil == nil {
		t.PinsUntil = map[string]time.Time{}
	}
	t.FormerPins[pin], t.PinsUntil[pin] = turn, until
}

func (t *Table) isFormerPin(pin string) bool {
	_, found := t.FormerPins[pin]
	return found
}

// WasPinned reports whether a former pin matches key.
func (t *Table) WasPinned(key string) bool {
	return Patterns(slices.Collect(maps.Keys(t.FormerPins))).Has(key)
}

// LeftInConsul reports whether ringkv owns key only because the key has left -consul-keys. Nothing was copied then, so
// Consul may still have the key's value and lock. It is false once an adoption has copied the key.
func (v *View) LeftInConsul(key string) bool {
	for pin, turn := range v.Table.FormerPins {
		if (Patterns{pin}).Has(key) {
			_, entry, _ := v.Table.Folders.Of(key)
			if entry.Turn <= turn && (entry.In != Consul || !v.Flags.FromConsul.Contain(key)) {
				return true
			}
		}
	}
	return false
}

// LeftInRingkv reports whether Consul owns key, but ringkv may still hold a lock on it. That is so if the key matches a
// former pin and its folder has never moved: ringkv may have granted the lock before the key was pinned.
func (v *View) LeftInRingkv(key string) bool {
	_, entry, _ := v.Table.Folders.Of(key)
	return entry.In == Consul && entry.Turn == 0 && v.Table.WasPinned(key)
}

// HasLostPinsOf reports whether an earlier ownership table has a pin that t has neither as a pin nor as a former pin.
// That happens only if all nodes were lost, or if a gateway without capability.EnforcedOwners has written the table.
func (t *Table) HasLostPinsOf(earlier *Table) bool {
	for pin := range earlier.FormerPins {
		if !t.isFormerPin(pin) {
			return true
		}
	}
	return slices.ContainsFunc(earlier.Pins.Without(t.Pins), func(pin string) bool { return !t.isFormerPin(pin) })
}

// TakePinsOf adds the present and former pins of an earlier ownership table that t has lost.
func (t *Table) TakePinsOf(earlier *Table) {
	t.Pins = append(t.Pins, slices.DeleteFunc(earlier.Pins.Without(t.Pins), t.isFormerPin)...)
	for pin, turn := range earlier.FormerPins {
		if !t.isFormerPin(pin) {
			t.addFormerPin(pin, turn, earlier.PinsUntil[pin])
		}
	}
}
