package record

import (
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"math"
	"time"
)

// A Version orders all writes of a key. The zero Version stands for "never written".
//
// HLC is a hybrid logical clock (Kulkarni et al., "Logical Physical Clocks", 2014): the time since
// 1970 in steps of 1/2,048 ms. A clock that would give one step twice takes the next one. Each
// process draws a random Writer when it starts, so that two writes never share a version. A gateway
// mixes its client's tag into that (see Author), so a Writer doesn't identify a process.
type Version struct {
	HLC    uint64
	Writer uint64
}

// ErrBadVersion is returned by ParseVersion for text that is not a version.
var ErrBadVersion = errors.New("not a version: want 16 hex digits, a dash, 16 hex digits")

const stepBits = 11 // a millisecond has 1<<stepBits steps

// Compare returns -1, 0 or +1 as v is before, equal to or after w.
func (v Version) Compare(w Version) int {
	if c := cmp.Compare(v.HLC, w.HLC); c != 0 {
		return c
	}
	return cmp.Compare(v.Writer, w.Writer)
}

// After reports whether v is newer than w.
func (v Version) After(w Version) bool { return v.Compare(w) > 0 }

// Later returns the newer of two versions.
func Later(a, b Version) Version {
	if b.After(a) {
		return b
	}
	return a
}

// Previous returns the version just before v, which must not be zero.
func (v Version) Previous() Version {
	if v.Writer == 0 {
		return Version{v.HLC - 1, math.MaxUint64}
	}
	return Version{v.HLC, v.Writer - 1}
}

// IsZero reports whether v stands for "never written".
func (v Version) IsZero() bool { return v == Version{} }

// Time returns the wall-clock part of v, in steps of a millisecond.
func (v Version) Time() time.Time { return time.UnixMilli(int64(v.HLC >> stepBits)) }

// Moment returns when v was made, as exactly as At needs to find v again. It prints with up to seven
// digits behind the second.
func (v Version) Moment() time.Time {
	const digit = 100 // nanoseconds, which is finer than a step
	steps := v.HLC & (1<<stepBits - 1)
	digits := (steps*1e6 + digit<<stepBits - 1) / (digit << stepBits) // rounded up
	return v.Time().Add(time.Duration(digits) * digit).UTC()
}

// At returns the last version of a moment: v isn't after At(v.Moment()), and the next one of its
// writer is.
func At(t time.Time) Version { return Version{hlc(t), math.MaxUint64} }

// IsReservation reports whether v, as the ballot of a stored record, is a bound on what its replica may
// have promised since, and no ballot of a writer. Such a bound is made by At.
func (v Version) IsReservation() bool { return v.Writer == math.MaxUint64 }

// Index returns the version as clients of Consul's KV know it: an even number that grows with each
// write of the key. It stays below 1<<53, since JavaScript and jq read it as a float64. Two
// versions may share an index, but never two values that clients read: see collision.go.
func (v Version) Index() uint64 {
	const year2024 = 1_704_067_200_000 << stepBits
	return 2 * (v.HLC - year2024) & (1<<53 - 1)
}

// String returns the version as users see it: "000cdd2617b9a1c3-5f2e11c09ab3d477", for example. The
// text sorts as the versions do.
func (v Version) String() string { return string(v.AppendText(make([]byte, 0, textLen))) }

const textLen = 16 + 1 + 16

// AppendText appends the text of String to b.
func (v Version) AppendText(b []byte) []byte {
	var raw [16]byte
	binary.BigEndian.PutUint64(raw[:8], v.HLC)
	binary.BigEndian.PutUint64(raw[8:], v.Writer)
	b = hex.AppendEncode(b, raw[:8])
	b = append(b, '-')
	return hex.AppendEncode(b, raw[8:])
}

// MarshalText implements encoding.TextMarshaler, with the text of String.
func (v Version) MarshalText() ([]byte, error) { return v.AppendText(nil), nil }

// UnmarshalText implements encoding.TextUnmarshaler by ParseVersion.
func (v *Version) UnmarshalText(text []byte) (err error) {
	*v, err = ParseVersion(string(text))
	return err
}

// ParseVersion reads the text that String writes, in capitals as well.
func ParseVersion(s string) (Version, error) {
	var raw [16]byte
	if len(s) != textLen || s[16] != '-' {
		return Version{}, ErrBadVersion
	}
	if _, err := hex.Decode(raw[:8], []byte(s[:16])); err != nil {
		return Version{}, ErrBadVersion
	}
	if _, err := hex.Decode(raw[8:], []byte(s[17:])); err != nil {
		return Version{}, ErrBadVersion
	}
	return Version{binary.BigEndian.Uint64(raw[:8]), binary.BigEndian.Uint64(raw[8:])}, nil
}
