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
		{"0.40.0", Roster, false},
		{"", Roster, false}, // the status couldn't be had
	} {
		if got := Lacks(c.version, c.capability); got != c.want {
			t.Errorf("Lacks(%q, %d) = %v, want %v", c.version, c.capability, got, c.want)
		}
	}
}
