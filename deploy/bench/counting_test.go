//go:build linux

package main

import (
	"io"
	"testing"
	"testing/synctest"
	"time"
)

// The manual promises that more nodes add capacity for single keys and transactions, and none for lists.
func TestTheBusiestNodesLoadFallsWithTheNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		loadsOf := func(nodes int) (loads []nodeLoad) {
			t.Helper()
			if err := countInProcess(t.Context(), nodes, func(c *countedCluster) (err error) {
				loads, err = c.countOperations(t.Context(), 400)
				return err
			}); err != nil {
				t.Fatalf("%d nodes: %v", nodes, err)
			}
			return loads
		}
		few, many := loadsOf(4), loadsOf(16)
		for i, op := range growthOperations {
			switch {
			case op.asksAll:
				if many[i].busiest != 1 || many[i].total < 15 {
					t.Errorf("%s: %v requests among 16 nodes, want one at nearly each", op.name, many[i])
				}
			case many[i].busiest <= 0 || many[i].busiest > few[i].busiest/2.5:
				t.Errorf("%s: the busiest of 4 nodes gets %.2f requests, and of 16 nodes %.2f; want about a quarter",
					op.name, few[i].busiest, many[i].busiest)
			case many[i].total > 1.1*few[i].total:
				t.Errorf("%s: 4 nodes get %.2f requests together, and 16 nodes %.2f; want the same",
					op.name, few[i].total, many[i].total)
			}
		}
	})
}

func TestIdleTrafficIsNotCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		requests := make(requestCounters, 2)
		c := &countedCluster{clients: make([]asker, 4), requests: requests.read}
		go func() {
			for range 1000 {
				requests[0].Add(1)
				time.Sleep(10 * time.Millisecond)
			}
		}()
		time.Sleep(time.Millisecond)
		if err := c.measureIdle(t.Context()); err != nil {
			t.Error(err)
		}
		l, err := c.count(t.Context(), 8, func(asker, int) error {
			requests[0].Add(1)
			requests[1].Add(2)
			time.Sleep(time.Second)
			return nil
		})
		if err != nil || l.String() != "2 (3)" {
			t.Errorf("count() = %v, %v, want 2 (3)", l, err)
		}
		time.Sleep(time.Minute) // until the idle traffic has ended
	})
}

func TestWrongAnswersEndACount(t *testing.T) {
	for _, test := range []struct {
		name string
		send func(*keyspace, asker, int) error
		body string
	}{
		{"a refused PUT", (*keyspace).put, "false"},
		{"another value", (*keyspace).get, `[{"Key":"f0000/0000000","Value":""}]`},
		{"a lost ?cas", (*keyspace).cas, "false"},
		{"a list without the ?cas", (*keyspace).list, `[{"Flags":1,"Value":""},{},{},{},{}]`},
		{"a list without a key", (*keyspace).list, `[{"Flags":2,"Value":""},{},{},{}]`},
		{"half a transaction", (*keyspace).transact, `{"Results":[{"KV":{"Flags":3,"Value":null}}]}`},
	} {
		ask := func(_, _, _ string) (a answer, err error) {
			_, err = io.WriteString(&a, test.body)
			return a, err
		}
		if err := test.send(newKeyspace("f", 5), ask, 0); err == nil {
			t.Errorf("%s is taken for a correct answer", test.name)
		}
	}
}
