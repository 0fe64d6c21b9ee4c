//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"testing"
	"testing/synctest"

	"ringkv/integration/harness/tier"
)

// countOperations returns the load of each of countedOperations, on so many new keys.
func (c *countedCluster) countOperations(ctx context.Context, keys int) (loads []nodeLoad, err error) {
	k := newKeyspace("f", keys)
	for _, op := range countedOperations {
		l, err := c.count(ctx, keys/op.keysEach, func(ask asker, i int) error { return op.send(k, ask, i) })
		if err != nil {
			return nil, fmt.Errorf("%s: %w", op.name, err)
		}
		loads = append(loads, l)
	}
	return loads, nil
}

// More nodes share the requests for single keys and transactions, while a list asks each of them once.
func TestTheBusiestNodesLoadFallsWithTheNodes(t *testing.T) {
	tier.CI(t)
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
		for i, op := range countedOperations {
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

func TestWrongAnswersEndACount(t *testing.T) {
	const (
		entry   = `[{"Key":"f0000/0000000","Value":"%s"}]`
		written = `{"KV":{"Flags":3,"Value":null}}`
		five    = `[{"Flags":2,"Value":""},{},{},{},{}]`
	)
	for _, test := range []struct {
		name         string
		send         func(*keyspace, asker, int) error
		wrong, right string
	}{
		{"a refused PUT", (*keyspace).put, "false", "true"},
		{"another value", (*keyspace).get, fmt.Sprintf(entry, ""), fmt.Sprintf(entry, encodedValue)},
		{"a lost ?cas", (*keyspace).cas, "false", "true"},
		{"a list without the ?cas", (*keyspace).list, `[{"Flags":1,"Value":""},{},{},{},{}]`, five},
		{"a list without a key", (*keyspace).list, `[{"Flags":2,"Value":""},{},{},{}]`, five},
		{"half a transaction", (*keyspace).transact,
			`{"Results":[` + written + `]}`, `{"Results":[` + written + `,` + written + `]}`},
	} {
		answeredBy := func(body string) error {
			return test.send(newKeyspace("f", 5), func(_, _, _ string) (a answer, err error) {
				_, err = io.WriteString(&a, body)
				return a, err
			}, 0)
		}
		if answeredBy(test.wrong) == nil {
			t.Errorf("%s is taken for a correct answer", test.name)
		}
		if err := answeredBy(test.right); err != nil {
			t.Errorf("the correct answer %s is refused: %v", test.right, err)
		}
	}
}

func TestAMissingMetricIsNotZero(t *testing.T) {
	const metrics = "# HELP requests_total 7\nrequests_total 0\nbytes_total 1.5e+06\n"
	for name, want := range map[string]float64{"requests_total": 0, "bytes_total": 1.5e6} {
		if got, err := numberAfter(metrics, name); err != nil || got != want {
			t.Errorf("%s = %v, %v, want %v", name, got, err, want)
		}
	}
	if got, err := numberAfter(metrics, "bytes"); err == nil {
		t.Errorf("a missing metric has the value %v", got)
	}
}
