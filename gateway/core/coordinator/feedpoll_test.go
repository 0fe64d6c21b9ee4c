package coordinator_test

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
)

// restingMirror has found no change at its last read, so its next one may join a poll.
func restingMirror(t *testing.T, c *cluster) *mirror {
	m := newMirror(t, c, 3)
	m.wantCurrent("at the start")
	for id := range c.nodes {
		c.set(id, func(n *testNode) { n.delay = time.Millisecond })
	}
	return m
}

// changesInACrowd reads the changes after m's cursor 50 times at once. All reads must have the same result.
func (m *mirror) changesInACrowd(wantKeys int, wantErr error) {
	var reads sync.WaitGroup
	for range 50 {
		reads.Go(func() {
			keys, _, err := m.co.Changes(m.t.Context(), "app/", m.cursor, m.options())
			if len(keys) != wantKeys || !errors.Is(err, wantErr) {
				m.t.Errorf("Changes = %d keys, %v, want %d, %v", len(keys), err, wantKeys, wantErr)
			}
		})
	}
	reads.Wait()
}

func TestPollsAreShared(t *testing.T) {
	for name, fault := range map[string]func(*cluster, *mirror){
		"healthy":        func(*cluster, *mirror) {},
		"a node is down": func(c *cluster, _ *mirror) { c.kill("a") },
		"a node hangs":   func(c *cluster, _ *mirror) { c.set("a", func(n *testNode) { n.mute = true }) },
		"a node has restarted": func(c *cluster, m *mirror) {
			c.restart("a")
			for range 3 { // whichever nodes are asked first
				m.wantCurrent("after the restart")
			}
		},
	} {
		inCluster(t, func(t *testing.T, c *cluster) {
			m := restingMirror(t, c)
			mustPut(t, m.co, "other", "v")
			fault(c, m)
			before := c.count(wire.OpList)
			m.changesInACrowd(0, nil)
			if asked := c.count(wire.OpList) - before + c.count(wire.OpFeeds); asked > 15 {
				t.Errorf("%s: 50 reads have sent %d requests", name, asked)
			}
		})
	}
}

func TestPollsHideNothing(t *testing.T) {
	tier.CI(t)
	missedWrite := func(c *cluster, m *mirror) { c.without("c", func() { mustPut(m.t, m.co, "app/k", "v") }) }
	for name, test := range map[string]func(*cluster, *mirror){
		"the fastest node has missed a write": func(c *cluster, m *mirror) {
			missedWrite(c, m)
			c.set("c", func(n *testNode) { n.delay = 0 })
			m.changesInACrowd(1, nil)
		},
		"only that node is up": func(c *cluster, m *mirror) {
			missedWrite(c, m)
			c.kill("a")
			c.kill("b")
			m.changesInACrowd(0, coordinator.ErrQuorumUnavailable)
		},
		"the other nodes have restarted": func(c *cluster, m *mirror) {
			missedWrite(c, m)
			c.restart("a")
			c.restart("b")
			m.changesInACrowd(0, coordinator.ErrCursorLost)
		},
		"all nodes take most of the timeout": func(c *cluster, m *mirror) {
			m.co = c.intercepted(2, coordinator.Options{Timeout: 2 * time.Second}, func(sent message) {
				c.deliverAfter(1600*time.Millisecond, sent)
			})
			m.changesInACrowd(0, nil)
		},
		"the nodes know no polls": func(c *cluster, m *mirror) {
			missedWrite(c, m)
			m.co = c.intercepted(2, coordinator.Options{}, func(sent message) {
				if sent.Op == wire.OpFeeds {
					sent.replies <- wire.Reply{Node: sent.node, Response: wire.Response{Status: wire.BadRequest}}
				} else {
					c.deliver(sent)
				}
			})
			m.changesInACrowd(1, nil)
		},
		"the slots have moved": func(c *cluster, m *mirror) {
			old := c.view.Load()
			for _, id := range []string{"d", "e", "f"} {
				c.add(id)
				c.start(id)
			}
			c.moveTo("d", "e", "f")
			mustPut(m.t, m.co, "app/0001", "moved")
			m.changesInACrowd(0, coordinator.ErrCursorLost)
			m.co = c.newCoordinator(func() *placement.View { return old }, c,
				record.NewClock(time.Now, 2, time.Second), coordinator.Options{})
			m.changesInACrowd(0, coordinator.ErrCursorLost)
		},
		"a write reaches its quorum after its first node has named it": func(c *cluster, m *mirror) {
			write := c.writeOf(record.Record{Key: "app/k", Value: []byte("v"), Version: versionIn(0, 9)})
			c.tell(m.t, "a", write)
			co := m.co
			m.co = c.intercepted(2, coordinator.Options{}, func(sent message) {
				if sent.node == "a" && sent.Op == wire.OpRead {
					sent.replies <- wire.Reply{Node: "a", Err: wire.ErrNotSent}
				} else {
					c.deliver(sent)
				}
			})
			for i := range 4 { // a names the write in one of three reads, and misses the fourth
				c.set("a", func(n *testNode) { n.down = i == 3 })
				if _, err := m.follow(); err != nil {
					m.t.Fatal(err)
				}
			}
			c.set("a", func(n *testNode) { n.down = false })
			c.tell(m.t, "b", write)
			c.kill("b")
			m.co = co
			m.changesInACrowd(1, nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) { test(c, restingMirror(t, c)) })
		})
	}
}

// The writer's messages overtake the answers to polls, so a read must not join a poll that is under way.
func TestPollsSeeEachAcknowledgedWrite(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		writer := c.coordinator(1, 0, coordinator.Options{})
		reader := c.intercepted(2, coordinator.Options{}, func(sent message) {
			c.deliverVia(sent, func(wire.Reply) { time.Sleep(50 * time.Millisecond) })
		})
		var acknowledged atomic.Int64
		var readers sync.WaitGroup
		const writes = 20
		for range 16 {
			readers.Go(func() {
				m := &mirror{t: t, co: reader}
				for m.scan(); len(m.keys) < writes; time.Sleep(time.Duration(c.random() * 5e7)) {
					least := int(acknowledged.Load())
					if _, err := m.follow(); err != nil || len(m.keys) < least {
						t.Errorf("a read finds %d of %d acknowledged keys, %v", len(m.keys), least, err)
						return
					}
				}
			})
		}
		for i := range writes {
			time.Sleep(517 * time.Millisecond)
			mustPut(t, writer, fmt.Sprint("app/", i), "v")
			acknowledged.Add(1)
		}
		if readers.Wait(); c.count(wire.OpFeeds) < writes {
			t.Errorf("only %d requests were polls", c.count(wire.OpFeeds))
		}
	})
}
