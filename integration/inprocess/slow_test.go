package inprocess_test

import (
	"strings"
	"testing"
	"time"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// No client sends a request, so the nodes' pings have to find the fault.
func TestAFlappingNodeIsNamedAndAFarOneIsNot(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	far := &inprocess.Zones{AB: time.Millisecond, AC: 150 * time.Millisecond, BC: 150 * time.Millisecond}
	inprocess.Test(t, inprocess.Options{Gateways: 3, Zones: far}, func(t *testing.T, c *inprocess.Cluster) {
		expect := func(want string) {
			t.Helper()
			var s diagnosis.Status
			err := c.Client.Ask(t, c.Address(t, "g1"), "/cluster", &s)
			named := ""
			for _, f := range s.Slow {
				named += f.Name + " " + string(f.Cause)
			}
			if err != nil || named != want {
				t.Fatalf("the status names %q (%v), want %q:\n%s", named, err, want, s.Text())
			}
		}
		useKeys(t, c, after(20*time.Second))
		expect("")
		for range 2 {
			reconnect := c.Isolate(t, "n2")
			time.Sleep(3 * time.Second) // fake time
			reconnect()
			time.Sleep(6 * time.Second)
		}
		expect("n2 network")
		time.Sleep(54 * time.Second)
		expect("")
		for _, name := range append(c.Nodes(), c.Gateways()...) {
			log := c.Log(t, name)
			began := strings.Count(log, `"component is slow"`)
			if began > 1 || began != strings.Count(log, `"component is no longer slow" kind=node name=n2 cause=network`) {
				t.Errorf("the log of %s is:\n%s", name, log)
			}
		}
	})
}
