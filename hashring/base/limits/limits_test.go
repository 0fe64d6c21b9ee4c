package limits

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
)

func TestALimitIsReportedForTenMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := prometheus.NewRegistry()
		set := New(reg)
		set.Declare("unused", 5, "things", "wait")
		set.Declare("seats", 3, "passengers", "take the next bus").Reached()
		time.Sleep(shownFor / 2)
		set.Declare("seats", 3, "passengers", "take the next bus").Reached()
		want := []Report{{"seats", 3, "passengers", "take the next bus", 2, time.Now().UTC()}}
		time.Sleep(shownFor - time.Second)
		if got := set.Recent(); !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		time.Sleep(time.Second)
		if got := set.Recent(); len(got) != 0 {
			t.Errorf("after %v: %v", shownFor, got)
		}
		if err := testutil.GatherAndCompare(reg, strings.NewReader(`
# HELP ringkv_limit Configured value of a capacity limit.
# TYPE ringkv_limit gauge
ringkv_limit{limit="seats"} 3
ringkv_limit{limit="unused"} 5
# HELP ringkv_limit_reached_total Times that a capacity limit was reached.
# TYPE ringkv_limit_reached_total counter
ringkv_limit_reached_total{limit="seats"} 2
ringkv_limit_reached_total{limit="unused"} 0
`)); err != nil {
			t.Error(err)
		}
	})
}

func TestANilSetRecordsNothing(t *testing.T) {
	var set *Set
	set.Declare("seats", 3, "passengers", "take the next bus").Reached()
	if got := set.Recent(); got == nil || len(got) != 0 {
		t.Errorf("got %#v, want an empty list", got)
	}
}
