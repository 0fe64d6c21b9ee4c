package capability

import "testing"

func TestLacks(t *testing.T) {
	for _, c := range []struct {
		version    string
		capability int
		want       bool
	}{
		{"0.4.0-dev+9779ff6", Locks, false},
		{"0.4.0-dev+9779ff6", LockListing, true},
		{"0.5.0", LockListing, false},
		{"0.5.0", Roster, true},
		{"0.6.0-dev+33f96a0", Roster, false},
		{"0.6.0-dev+33f96a0", Roster + 1, true},
		{"0.7.0-dev", Roster + 1, false},
		{"0.8.0", StopNow, true},
		{"0.9.0-dev+1d4ffb0", StopNow, false},
		{"0.9.0-dev+1d4ffb0", StopNow + 1, true},
		{"0.10.0-dev", StopNow, false}, // as text, it sorts before all of these
		{"0.10.0-dev+67988f5", NewestFirst, false},
		{"0.10.0-dev+67988f5", NewestFirst + 1, true},
		{"0.11.0-dev+a0ec7cd", SlownessNotes, false},
		{"0.11.0-dev+a0ec7cd", SlownessNotes + 1, true},
		{"0.12.0-dev", SlownessNotes + 1, false},
		{"0.40.0", Roster, false},
		{"", Roster, false}, // the status couldn't be had
	} {
		if got := Lacks(c.version, c.capability); got != c.want {
			t.Errorf("Lacks(%q, %d) = %v, want %v", c.version, c.capability, got, c.want)
		}
	}
}
