package inprocess_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func statusOf(t *testing.T, c *inprocess.Cluster) (s diagnosis.Status) {
	t.Helper()
	if err := c.Client.Ask(t, c.Address(t, "g1"), "/cluster", &s); err != nil {
		t.Fatal(err)
	}
	return s
}

// firstStep finds the first thing in an advice that an operator without other disks can do.
var firstStep = regexp.MustCompile("^start it(?:$|\\.)|first start|move its files away|" +
	"`consul kv delete -http-addr=CONSUL_AGENT (\\S+)`|`kvnode remove (-yes [^`]+)`")

// followAdvice takes one step of the status at a time until the cluster is well, and returns their first words.
func (r *rollback) followAdvice() string {
	r.t.Helper()
	var steps []string
	for range 12 {
		time.Sleep(markInterval)
		s := statusOf(r.t, r.Cluster)
		if s.State == diagnosis.Well {
			return strings.Join(steps, " ")
		}
		r.t.Log(s.Text())
		for _, todo := range s.Todo {
			id, step := strings.Fields(todo.Trouble)[0], firstStep.FindStringSubmatch(todo.Do)
			if step == nil || step[0] == "first start" {
				continue
			}
			if steps = append(steps, strings.Trim(strings.Fields(step[0])[0], "`")); step[2] != "" {
				text, err := r.Operate(r.t, "n1", "remove", strings.Fields(step[2])...)
				if err != nil || !strings.Contains(text, "lose their history, so undo") {
					r.t.Fatalf("kvnode remove says %q (%v), want that history ends", text, err)
				}
				break
			} else if step[1] != "" {
				_, err := r.consul.KV().Delete(step[1], nil)
				r.must(errors.Join(err, os.Remove(filepath.Join(r.NodeData(id), "copy.txt"))))
			} else if step[0] == "move its files away" {
				r.Wipe(r.t, id)
			}
			r.Start(r.t, id)
			break
		}
	}
	r.t.Fatalf("the cluster isn't well after the steps %v", steps)
	return ""
}

func TestAdviceOnRestoredSnapshots(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	for _, tc := range []struct{ restored, down, steps, value string }{
		{"n3", "", "move", "new"},
		{"n3", "n2", "start move", "new"},
		{"n2 n3", "", "consul move", "new"},
		{"n1 n2 n3", "", "consul consul move", "old"},
	} {
		t.Run(fmt.Sprintf("%s restored, %q down", tc.restored, tc.down), func(t *testing.T) {
			withRollback(t, nil, func(r *rollback) {
				restored := strings.Fields(tc.restored)
				r.Kill(r.t, strings.Fields(tc.down)...)
				r.restoreAndStart(restored...)
				for _, id := range restored {
					r.expectRefusal(id)
				}
				time.Sleep(5 * time.Second)
				s := statusOf(r.t, r.Cluster)
				if text := fmt.Sprint(s.Todo); strings.Count(text, "is outdated") != len(restored) ||
					strings.Contains(text, "kvnode remove") {
					r.t.Errorf("want the cause for each node, and no removal, in:\n%s", s.Text())
				}
				if steps := r.followAdvice(); steps != tc.steps {
					r.t.Errorf("the steps were %q, want %q", steps, tc.steps)
				}
				r.ExpectKeys(r.t, "g1", "k/", inprocess.NumberedKeys("k/", 5, tc.value))
			})
		})
	}
}

func TestTheRefusalOfACloneEndsWhenItsOriginalRuns(t *testing.T) {
	tier.CI(t)
	withRollback(t, nil, func(r *rollback) {
		r.Stop(r.t, "n1")
		r.restore("n1", "x1")
		r.Start(r.t, "x1")
		r.expectRefusal("x1")
		r.Start(r.t, "n1")
		time.Sleep(2 * markInterval)
		r.Kill(r.t, "n1")
		if steps := r.followAdvice(); steps != "start" {
			r.t.Errorf("the steps were %q, want only a start", steps)
		}
	})
}

func TestAdviceOnTwoLostDisks(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	for name, tc := range map[string]struct {
		consulToo  bool
		successors []string
	}{
		"Consul has the placement": {false, []string{"n2", "n3"}},
		"Consul has lost it":       {true, []string{"n2", "n3"}},
		"and the IDs are new":      {true, []string{"n4", "n5"}},
	} {
		t.Run(name, func(t *testing.T) {
			withRollback(t, nil, func(r *rollback) {
				r.Kill(r.t, "n1", "n2", "n3", "g1")
				r.Wipe(r.t, "n2")
				r.Wipe(r.t, "n3")
				if tc.consulToo {
					r.Consul.Empty()
				}
				for _, id := range append(tc.successors, "n1") {
					r.Start(r.t, id, "-bootstrap-expect", "3")
				}
				r.Start(r.t, "g1")
				if steps := r.followAdvice(); steps != "kvnode" {
					r.t.Errorf("the steps were %q, want only a removal", steps)
				}
				r.ExpectKeys(r.t, "g1", "k/", r.keys)
			})
		})
	}
}

// Consul's clients take a 404 for an empty folder.
func TestAnAddressWithAnUnknownPathListsNoEmptyFolder(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		c.Store(t, "g1", inprocess.Keys{"app/key": "value"})
		list := func(program, path string) ([]string, error) {
			keys, _, err := c.ConsulClient(t, "http://"+c.Address(t, program)+path).KV().Keys("app/", "", nil)
			return keys, err
		}
		for _, program := range []string{"g1", "n1"} {
			for _, path := range []string{"/web-1", "/As/web-1", "/ringkv/as/web-1", "/as"} {
				if keys, err := list(program, path); err == nil || !strings.Contains(err.Error(), "501") ||
					!strings.Contains(err.Error(), "/as/MACHINE") {
					t.Errorf("%s%s lists %q (%v), want 501 with the right form", program, path, keys, err)
				}
			}
		}
		if keys, err := list("g1", "/as/web-1"); len(keys) != 1 {
			t.Errorf("the advised address lists %q (%v)", keys, err)
		}
	})
}
