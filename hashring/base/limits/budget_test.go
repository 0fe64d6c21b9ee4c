package limits

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAShareCountsAgainstItsBudget(t *testing.T) {
	set := New(nil)
	all := set.Declare("memory", 100, "bytes", "add some").Budget(100, "all is taken")
	share := all.Share(50, "the share is taken")
	a, b := all.Open(), share.Open()
	for i, step := range []struct {
		of   *Account
		n    int
		want string
	}{
		{b, 40, ""}, {b, 11, "the share is taken"}, {a, 61, "all is taken"}, {a, 55, ""},
		{b, 10, "all is taken"}, {b, 5, ""},
	} {
		got := ""
		if err := step.of.Grow(step.n); err != nil {
			got = err.Error()
		}
		if got != step.want || all.Used() != int64(a.Held()+b.Held()) || share.Used() != int64(b.Held()) {
			t.Errorf("step %d: %q with %d and %d used, want %q", i, got, all.Used(), share.Used(), step.want)
		}
	}
	a.Shrink(5)
	a.Close()
	b.Close()
	if all.Used() != 0 || share.Used() != 0 || set.Recent()[0].Count != 3 {
		t.Errorf("in the end %d and %d are used, and reached is %v", all.Used(), share.Used(), set.Recent())
	}
}

func TestAnAccountWaitsOnlyForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		budget := (*Limit)(nil).Budget(100, "full")
		own, other, began := budget.Open(), budget.Open(), time.Now()
		if own.Grow(30) != nil || other.Grow(1) != nil {
			t.Fatal("an empty budget refuses")
		}
		time.AfterFunc(MaxMemoryWait*3/2, other.Close)
		if err := own.Wait(t.Context(), own.Cap(1000)); err == nil || time.Since(began) != MaxMemoryWait {
			t.Errorf("%v after %v, want a refusal after %v", err, time.Since(began), MaxMemoryWait)
		}
		if err := own.Wait(t.Context(), own.Cap(1000)); err != nil || own.Held() != 100 {
			t.Errorf("alone, the account holds %d, %v, want all", own.Held(), err)
		}
	})
}
