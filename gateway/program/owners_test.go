package program

import "testing"

// With another hash, gateways of two releases would take each other's flags for different during an upgrade.
func TestOwnersHashIsThatOfTheLastRelease(t *testing.T) {
	for want, folders := range map[string][]string{"0a6c277ff363c844": nil, "dae1763053254bf1": {"app/", "locks/"}} {
		if got := OwnersHash(folders); got != want {
			t.Errorf("OwnersHash(%q) = %s, want %s", folders, got, want)
		}
	}
}
