package top

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/base/limits/clients"
)

func TestFewLargeRequestsRankBeforeManySmallOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := start(t, 1)
		heartbeat := get("large/key", "10.0.0.1", "heartbeat")
		heartbeat.Sent = 200_000
		s.Count(heartbeat)
		for range 15 {
			s.Count(get("small/key", "10.0.0.2", "poller"))
		}
		time.Sleep(time.Second)
		r := Merge([]Report{s.Report(t.Context())})
		if r.Keys[0].Name != "large/key" || r.Folders[0].Name != "large/" || r.Clients[0].UserAgent != "heartbeat" {
			t.Errorf("%+v, want the large key, its folder and its client first", r)
		}
	})
}

func TestClientsThatHoldMuchAreShownWithoutARequest(t *testing.T) {
	table := new(clients.Table)
	connect := func(userAgent string, connections int) (c *clients.Client) {
		for range connections {
			c = table.Connect("10.0.0.1").Identify(userAgent, "")
		}
		return c
	}
	connect("calm", manyConnections-1)
	connect("slow reader", 1).Memory.Add(muchMemory)
	connect("leak\x1b", 300).Waiting.Add(200)
	r := New(Options{Describe: describeNothing, Clients: table}).Report(t.Context())
	want := []Holder{{"10.0.0.1", "leak\ufffd", "", 600, 400, 0}, {"10.0.0.1", "slow reader", "", 2, 0, 2 * muchMemory}}
	if got := Merge([]Report{r, r, {}}).Holders; !slices.Equal(got, want) {
		t.Errorf("two gateways have %+v, want %+v", got, want)
	}
}
