package consulproxy

import (
	"testing"

	"ringkv/hashring/base/limits/clients"
)

func TestALeakOfBlockingQueriesLeavesOthersAConnection(t *testing.T) {
	var table clients.Table
	c, shed := newConnections(), 0
	take := func(address string) (got int) {
		client := table.Connect(address).Client()
		for range defaultConnections {
			if c.beginWait(&wait{client: client, shed: func() { shed++ }}) {
				got++
			}
		}
		return got
	}
	if got := take("10.0.0.1"); got != 152 || shed != 0 {
		t.Errorf("a client that is alone gets %d connections and loses %d, want all 152", got, shed)
	}
	if got := take("10.0.0.2"); got != 8 || shed != 8 || len(c.waits) != 152 {
		t.Errorf("another client gets %d, the first loses %d, and %d are in use; want 8, 8 and 152", got, shed, len(c.waits))
	}
}
