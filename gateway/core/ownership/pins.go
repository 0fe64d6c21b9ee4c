package ownership

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// This file is about pins: the entries of -consul-keys, a flag by which gateways up to release 0.13 left keys to Consul.
// Stored tables still have them. No key of a present pin is served. The end of a pin moves no keys, so the store that
// had a key before may still have its latest value, and a session may still hold the key as a lock there.

// PinAdvice is the upgrade step for a cluster that has used -consul-keys.
const PinAdvice = "on release 0.13, add the folders to -from-consul at all gateways, and then remove -consul-keys. The " +
	"changelog has other steps for a folder inside an adopted one, for other prefixes, for suffixes, and for a cluster that " +
	"is upgraded already"

// Patterns are pins. Each is a prefix such as locks/, or a * followed by a suffix
// such as */.lock.
type Patterns []string

// Has reports whether one of the patterns matches key.
func (p Patterns) Has(key string) bool {
	return slices.ContainsFunc(p, func(pattern string) bool {
		if suffix, isSuffix := strings.CutPrefix(pattern, "*"); isSuffix {
			return strings.HasSuffix(key, suffix)
		}
		return strings.HasPrefix(key, pattern)
	})
}

// Below returns the patterns that match some keys with a prefix. A suffix matches keys under every prefix.
func (p Patterns) Below(prefix string) Patterns {
	return slices.DeleteFunc(slices.Clone(p), func(pattern string) bool {
		return !IsSuffix(pattern) && !Prefix(prefix).Overlaps(pattern)
	})
}

// without returns the patterns of p that aren't literally among others.
func (p Patterns) without(others Patterns) Patterns {
	return slices.DeleteFunc(slices.Clone(p), func(pattern string) bool { return slices.Contains(others, pattern) })
}

// IsPinned reports whether a present pin matches key.
func (v *View) IsPinned(key string) bool { return v.Table.Pins.Has(key) }

// PinnedUntil returns the latest time at which a pin that matched some key of s has ended, or the zero time if none
// has. The ownership table doesn't record when a pin began, so the key may have been Consul's at any earlier time. A
// suffix counts only for a single key, since it would otherwise count for every folder. A prefix that is still wholly
// Consul's doesn't count for the folders above it, whose history leaves its keys out.
func (v *View) PinnedUntil(s Span) (until time.Time) {
	for pin, ended := range v.Table.PinsUntil {
		matches := Patterns{pin}.Has(s.Name)
		if s.IsPrefix {
			matches = !IsSuffix(pin) && s.Overlaps(pin) && v.Locate(Prefix(pin)).InRingkv
		}
		if matches && ended.After(until) {
			until = ended
		}
	}
	return until
}

// RedundantPins returns the present pins whose keys -from-consul leaves to Consul as well, so that their end changes no
// value that a client sees.
func (v *View) RedundantPins() Patterns {
	return slices.DeleteFunc(slices.Clone(v.Table.Pins), func(pin string) bool {
		at := v.Locate(Prefix(pin))
		return IsSuffix(pin) || v.Entering || at.InRingkv || at.Refused
	})
}

// IsSuffix reports whether a pin matches the ends of keys.
func IsSuffix(pin string) bool { return strings.HasPrefix(pin, "*") }

// EndPins turns pins into former pins. The record of a former pin stays for good: ringkv's own token may not be
// allowed to list the matching keys in Consul, so ringkv can't find out that none is left there.
func (t *Table) EndPins(pins Patterns, now time.Time) {
	for _, pin := range pins {
		t.addFormerPin(pin, t.Folders.LastTurn(), now.UTC())
	}
	t.Pins, t.ClearPins = t.Pins.without(pins), t.ClearPins.without(pins)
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

// LeftInConsul reports whether ringkv owns key only because its prefix or suffix was removed from -consul-keys.
// Nothing was copied then, so Consul may still have the key's value and lock. It is false if the key's folder has
// moved since, because an adoption brings the value and the lock along.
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

// HasLostPinsOf reports whether t has lost a pin of an earlier ownership table. A former pin is lost if it isn't among
// t's former pins, and a present pin is lost if it is among neither t's present nor its former pins. A pin that ends
// stays a former pin for good, so pins are lost only if all nodes were lost, or in a table that
// release 0.4 wrote, which has no pins.
func (t *Table) HasLostPinsOf(earlier *Table) bool {
	for pin := range earlier.FormerPins {
		if !t.isFormerPin(pin) {
			return true
		}
	}
	return slices.ContainsFunc(earlier.Pins.without(t.Pins), func(pin string) bool { return !t.isFormerPin(pin) })
}

// TakePinsOf adds the present and former pins of an earlier ownership table that t has lost.
func (t *Table) TakePinsOf(earlier *Table) {
	t.Pins = append(t.Pins, slices.DeleteFunc(earlier.Pins.without(t.Pins), t.isFormerPin)...)
	for pin, turn := range earlier.FormerPins {
		if !t.isFormerPin(pin) {
			t.addFormerPin(pin, turn, earlier.PinsUntil[pin])
		}
	}
}
