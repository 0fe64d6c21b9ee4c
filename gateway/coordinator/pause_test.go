package coordinator

import (
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/placement"
)

// A read may have a key's turn, and meet other writes, before it has made a ballot.
func TestAPauseBeforeTheFirstBallotTakesTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, err := New(func() *placement.View { return nil }, nil, nil, Options{})
		if err != nil {
			t.Fatal(err)
		}
		o := &operation{c: c, ctx: t.Context(), began: time.Now(), latch: new(latch), contended: true}
		o.extendDeadline(o.began, time.Second)
		if res := o.pause(); res != again || time.Since(o.began) == 0 {
			t.Errorf("pause = %v after %v, want another try after a while", res, time.Since(o.began))
		}
	})
}
