package asof

import (
	"encoding/base64"
	"errors"

	"ringkv/hashring"
)

// Slots is a set of slots, as a bitmap. The zero value stands for all slots.
type Slots [hashring.Slots / 8]byte

// Add adds a slot. Adding to the zero value gives a set of that slot alone.
func (s *Slots) Add(slot int) { s[slot/8] |= 1 << (slot % 8) }

// Has reports whether the set contains a slot.
func (s *Slots) Has(slot int) bool { return s.hasBit(slot) || *s == Slots{} }

func (s *Slots) hasBit(slot int) bool { return s[slot/8]>>(slot%8)&1 == 1 }

// text returns s as a parameter of a URL, empty for all slots.
func (s *Slots) text() string {
	if *s == (Slots{}) {
		return ""
	}
	return base64.RawURLEncoding.EncodeToString(s[:])
}

func (s *Slots) parse(text string) error {
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err == nil && len(b) != len(s) && text != "" {
		err = errors.New("want a bit for each slot, or nothing for all")
	}
	copy(s[:], b)
	return err
}
