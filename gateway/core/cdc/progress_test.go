package cdc

import (
	"fmt"
	"testing"
	"time"
)

func TestAProgressIsBoundedAndNeverTooLate(t *testing.T) {
	const stages = 1000
	key := func(i int) string { return fmt.Sprintf("%04d", i) }
	var p progress
	for i := range stages {
		p.add(key(i), time.Unix(int64(i), 0))
		p.add(key(i/2), time.Unix(stages, 0))
	}
	if got := p.since(key(stages)); !got.IsZero() || len(p) > maxStages {
		t.Errorf("there are %d stages, and a key behind them has the time %v", len(p), got)
	}
	p.add("", time.Unix(stages, 0))
	for i := range stages + 1 {
		if got := p.since(key(i)); got.IsZero() || got.Unix() > int64(i) || (i > stages-10 && got.Unix() != int64(i)) {
			t.Fatalf("since(%s) = %d", key(i), got.Unix())
		}
	}
}
