package replica

import (
	"strconv"
	"testing"

	"ringkv/hashring/base/limits/limitstest"
	"ringkv/node/internal/feeds"
	"ringkv/node/store/jsonstore"
)

// A replica reports when it evicts a change feed. The test opens the feeds directly, because a list
// request for each would take many seconds.
func TestTooManyChangeFeedsAreReported(t *testing.T) {
	set := limitstest.Expect(t, "change_feeds")
	r, err := New(jsonstore.InMemory(jsonstore.Options{Manual: true}),
		Options{ID: "a", Disk: "disk-a", Limits: set})
	if err != nil {
		t.Fatal(err)
	}
	for i := range feeds.Max {
		r.feeds.Open(strconv.Itoa(i))
	}
	if got := set.Recent(); len(got) != 0 {
		t.Errorf("limits are reported while every folder has its feed: %v", got)
	}
	r.feeds.Open("one more")
}
