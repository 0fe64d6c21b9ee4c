package load

import (
	"testing"
	"time"

	"ringkv/integration/harness/oracle"
)

func TestShortRunsMayOnlyLoseRaces(t *testing.T) {
	for _, tt := range []struct {
		name                 string
		onlyRaces            bool
		total, races, others int
		kept                 bool
	}{
		{"a race in a short run", false, 300, 1, 0, true},
		{"another error in a short run", false, 300, 0, 1, false},
		{"two races in a short run", false, 300, 2, 0, false},
		{"any error in a thousand", false, 1000, 0, 1, true},
		{"a race on top of that", false, 1000, 1, 1, false},
		{"a few races", true, 300, fewRaces, 0, true},
		{"more than a few races", true, 300, fewRaces + 1, 0, false},
		{"as many in a long run", true, 5000, fewRaces + 1, 0, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			run := oracle.Availability{Total: tt.total, Errors: tt.races + tt.others}
			share := Promise{Errors: 0.001, OnlyRaces: tt.onlyRaces}.allowedShare(run, tt.others)
			if err := run.Check(share, time.Second); (err == nil) != tt.kept {
				t.Errorf("Check = %v, want the promise kept: %v", err, tt.kept)
			}
		})
	}
}
