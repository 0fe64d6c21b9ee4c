package inprocess_test

import (
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// newAddress is where n3 listens after moveN3.
const newAddress = "127.0.1.3:5001"

// moveN3 restarts n3 at a new address, as an update does with a pod.
func moveN3(t *testing.T, c *inprocess.Cluster) {
	t.Helper()
	c.Stop(t, "n3")
	c.Start(t, "n3", "-addr", newAddress)
}

// expectUnready checks that n3 stays unready while keys are served, and that its probe and its log say why.
func expectUnready(t *testing.T, c *inprocess.Cluster, why string) {
	t.Helper()
	for range 30 {
		if r := c.Client.Do(t.Context(), "GET", newAddress, "/in-sync", nil); r.Status == 200 {
			t.Fatalf("/in-sync = %v, want 503, since %s", r, why)
		}
		time.Sleep(time.Second)
	}
	useKeys(t, c, after(time.Second))
	awaitText(t, c, newAddress, "/in-sync", why)
	if !strings.Contains(c.Log(t, "n3"), why) {
		t.Errorf("the log of n3 doesn't say that %s", why)
	}
}

// expectReady waits until n3 is ready, and checks that the next node may stop then.
func expectReady(t *testing.T, c *inprocess.Cluster) {
	t.Helper()
	awaitInSync(t, c, newAddress)
	c.Stop(t, "n2")
	useKeys(t, c, after(time.Second))
}

func TestANodeIsUnreadyWhileOthersCannotUseIt(t *testing.T) {
	tier.CI(t)
	for name, tt := range map[string]struct {
		cut     []string
		from    string
		why     string
		witness string // a gateway whose status tells of it
	}{
		"all have lost Consul":    {[]string{"n1", "n2", "g1"}, "consul", "its address " + newAddress + " is unknown to n1, n2", "g2"},
		"gateways have lost it":   {[]string{"g1"}, "consul", "too few gateways are connected to it (0, and 1 to n1)", ""},
		"a firewall before nodes": {[]string{"n1"}, "n3", "its address " + newAddress + " can't be reached from n1", "g1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
				useKeys(t, c, after(time.Second))
				for _, program := range tt.cut {
					c.Cut(t, program, tt.from)
				}
				moveN3(t, c)
				expectUnready(t, c, tt.why)
				if tt.witness == "g2" {
					c.Start(t, "g2")
				}
				if tt.witness != "" {
					awaitText(t, c, tt.witness, "/", "n3 is not ready, because its address")
				}
				for _, program := range tt.cut {
					c.Heal(t, program, tt.from)
				}
				expectReady(t, c)
			})
		})
	}
}

func TestANodeIsReadyOnceOthersCanUseIt(t *testing.T) {
	tier.CI(t)
	for name, prepare := range map[string]func(*testing.T, *inprocess.Cluster){
		"a node is dead":              func(t *testing.T, c *inprocess.Cluster) { c.Kill(t, "n1") },
		"one node has lost Consul":    func(t *testing.T, c *inprocess.Cluster) { c.Cut(t, "n1", "consul") },
		"one gateway has lost Consul": func(t *testing.T, c *inprocess.Cluster) { c.Cut(t, "g3", "consul") },
		"all gateways are dead":       func(t *testing.T, c *inprocess.Cluster) { c.Kill(t, "g1", "g2", "g3") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inprocess.Test(t, inprocess.Options{Gateways: 3}, func(t *testing.T, c *inprocess.Cluster) {
				awaitInSync(t, c, "n3")
				prepare(t, c)
				moveN3(t, c)
				awaitInSync(t, c, newAddress)
			})
		})
	}
}

func TestAHungGatewayHoldsUpNoUpdate(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{Gateways: 2}, func(t *testing.T, c *inprocess.Cluster) {
		awaitInSync(t, c, "n3")
		defer c.Isolate(t, "g2")()
		moveN3(t, c)
		began := time.Now()
		awaitInSync(t, c, newAddress)
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("n3 is in sync after %v, want 10 s at most", took)
		}
	})
}

// To Consul, both g2 and g3 seem to hang. But g2 serves clients, and the machine of g3 is gone.
func TestAGatewayThatIsCutOffFromConsulIsNamed(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{Gateways: 3}, func(t *testing.T, c *inprocess.Cluster) {
		awaitInSync(t, c, "n3")
		c.Kill(t, "g3")
		time.Sleep(time.Second) // for its connections to end
		defer c.Isolate(t, "g3")()
		c.Hold(t, "g2", "consul")
		c.Hold(t, "consul", "g2")
		moveN3(t, c)
		time.Sleep(25 * time.Second)
		named := "These gateways fail a check in Consul: " + c.Address(t, "g2")
		expectPage(t, c, newAddress, "/in-sync", 503, named+"\n")
		awaitText(t, c, "g1", "/cluster", named)
	})
}
