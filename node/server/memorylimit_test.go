package server

import "testing"

func TestKeyMemory(t *testing.T) {
	for limit, want := range map[int64]int64{0: 0, 100e6: 25e6, 200e6: 70e6, 400e6: 220e6, 2e9: 1.7e9} {
		if got := keyMemory(limit); got != want {
			t.Errorf("keyMemory(%d) = %d, want %d", limit, got, want)
		}
	}
}
