package inprocess_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

const stopWait = 100 * time.Second

func withStopWait(t *testing.T, nodes int, body func(*testing.T, *inprocess.Cluster)) {
	t.Parallel()
	o := changingRing(nodes)
	o.NodeArgs = append(o.NodeArgs, "-stop-wait", stopWait.String())
	inprocess.Test(t, o, body)
}

// useKeys writes, reads and lists until done returns true. No request may fail.
func useKeys(t *testing.T, c *inprocess.Cluster, done func() bool) {
	t.Helper()
	for i, began := 0, time.Now(); !done(); i++ {
		for _, request := range []string{"PUT /kv/k/N", "GET /kv/k/N", "GET /list/k/N"} {
			method, path, _ := strings.Cut(strings.ReplaceAll(request, "N", fmt.Sprint(i)), " ")
			if r := c.Client.Do(t.Context(), method, c.Address(t, "g1"), path, new("")); r.Status != 200 {
				t.Fatalf("%s %s = %v", method, path, r)
			}
		}
		if time.Sleep(200 * time.Millisecond); time.Since(began) > stopWait-10*time.Second {
			t.Fatal("this takes nearly as long as -stop-wait")
		}
	}
}

func after(d time.Duration) func() bool {
	began := time.Now()
	return func() bool { return time.Since(began) >= d }
}

func awaitText(t *testing.T, c *inprocess.Cluster, name, path, want string) (text string) {
	t.Helper()
	load.Eventually(t, inprocess.Patience, path+" says "+want, func() error {
		if text = c.Client.Do(t.Context(), "GET", c.Address(t, name), path, nil).Text; !strings.Contains(text, want) {
			return fmt.Errorf("it says %s", text)
		}
		return nil
	})
	return text
}

// expectExits waits for programs that have been signaled.
func expectExits(t *testing.T, c *inprocess.Cluster, within time.Duration, names ...string) {
	t.Helper()
	began := time.Now()
	for _, name := range names {
		if err := c.AwaitExit(t, name); err != nil || time.Since(began) > within {
			t.Errorf("%s has ended after %v, want %v: %v", name, time.Since(began), within, err)
		}
	}
}

func TestStopWaitLetsFiveNodesBecomeThree(t *testing.T) {
	tier.CI(t)
	withStopWait(t, 5, func(t *testing.T, c *inprocess.Cluster) {
		keys := inprocess.NumberedKeys("old/", 100, "v")
		c.Store(t, "g1", keys)
		c.Signal(t, "n4", "n5")
		useKeys(t, c, after(5*time.Second))
		awaitText(t, c, "g1", "/", "n5 waits to stop, because n4 is down")
		useKeys(t, c, func() bool { return !c.Runs(t, "n5") })
		expectExits(t, c, 0, "n4", "n5")
		useKeys(t, c, after(3*time.Second))
		c.ExpectKeys(t, "g2", "old/", keys)
	})
}

func TestStopWaitHoldsUpAnUpdateWhileANodeIsDown(t *testing.T) {
	tier.CI(t)
	withStopWait(t, 3, func(t *testing.T, c *inprocess.Cluster) {
		c.Stop(t, "n1")
		for range 2 { // the only node that stays has a hiccup at the signal, and another one later
			reconnect := c.Isolate(t, "n2")
			c.Signal(t, "n3") // here, a further signal has no effect
			time.Sleep(4 * time.Second)
			reconnect()
			time.Sleep(5 * time.Second)
			useKeys(t, c, after(5*time.Second))
		}
		awaitText(t, c, "g1", "/", "n3 waits to stop, because n1 is down")
		c.Start(t, "n1")
		useKeys(t, c, func() bool { return !c.Runs(t, "n3") })
		expectExits(t, c, 0, "n3")
		useKeys(t, c, after(2*time.Second))

		c.Signal(t, "n2")
		useKeys(t, c, after(time.Second))
		if time.Sleep(stopWait - 2*time.Second); !c.Runs(t, "n2") {
			t.Error("n2 has stopped before the end of -stop-wait")
		}
		expectExits(t, c, 4*time.Second, "n2")
	})
}

func TestStopNowEndsStopWait(t *testing.T) {
	tier.CI(t)
	withStopWait(t, 3, func(t *testing.T, c *inprocess.Cluster) {
		c.Stop(t, "n1")
		if text, err := c.Operate(t, "n3", "stop-now"); err == nil || !strings.Contains(err.Error(), "isn't waiting to stop") {
			t.Errorf("kvnode stop-now before a signal = %s (%v), want a refusal", text, err)
		}
		c.Signal(t, "n3")
		awaitText(t, c, "g1", "/", "run `kvnode stop-now` on its machine")
		if r := c.Client.Do(t.Context(), "POST", c.Address(t, "n3"), "/stop-now?dry-run", nil); r.Status != 400 {
			t.Errorf("POST /stop-now?dry-run = %v, want 400", r)
		}
		useKeys(t, c, after(5*time.Second)) // neither refusal has ended the wait
		if !strings.Contains(c.Log(t, "n3"), "kvnode stop-now") {
			t.Error("the log doesn't name kvnode stop-now")
		}
		if text, err := c.Operate(t, "n3", "stop-now"); err != nil || !strings.Contains(text, `"despite": "n1 is down"`) {
			t.Errorf("kvnode stop-now = %s (%v), want what the node has waited for", text, err)
		}
		expectExits(t, c, 4*time.Second, "n3")
	})
}

func TestStopWaitHoldsUpNoneIfAllStop(t *testing.T) {
	tier.CI(t)
	for _, apart := range []time.Duration{0, 300 * time.Millisecond, 5 * time.Second} {
		t.Run(apart.String(), func(t *testing.T) {
			withStopWait(t, 3, func(t *testing.T, c *inprocess.Cluster) {
				for _, name := range c.Nodes() {
					time.Sleep(apart)
					c.Signal(t, name)
				}
				expectExits(t, c, 4*time.Second, c.Nodes()...)
			})
		})
	}
}

func TestTheProbeSaysHowToGoOnWithAllNewDisks(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{NodeArgs: []string{"-bootstrap-expect=3"}}, func(t *testing.T, c *inprocess.Cluster) {
		c.Kill(t, c.Nodes()...)
		for _, name := range c.Nodes() {
			c.Wipe(t, name)
			c.Start(t, name)
		}
		advice := awaitText(t, c, "n1", "/in-sync", "all nodes have new disks")
		if !strings.Contains(advice, "and then `ringkv restore -open`") {
			t.Errorf("the advice leaves the cluster closed: %s", advice)
		}
		command := strings.Fields(strings.Split(advice, "`")[1])
		if text, err := c.Operate(t, "n1", command[1], command[2:]...); err != nil {
			t.Fatalf("%v: %s: %v", command, text, err)
		}
		load.Eventually(t, inprocess.Patience, "the rebuilt cluster opens", func() error {
			if r := c.Client.Do(t.Context(), "POST", c.Address(t, "g1"), "/open", nil); r.Status != 200 {
				return fmt.Errorf("POST /open = %v", r)
			}
			return nil
		})
		c.WaitWhole(t)
		useKeys(t, c, after(time.Second))
	})
}
