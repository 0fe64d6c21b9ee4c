package inprocess_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// n1 misses a write, and its other two copies get damaged.
func TestARemovalWarnsOfUnrepairedRecords(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		c.Store(t, "g1", inprocess.Keys{"k": "the first value"})
		c.Stop(t, "n1")
		c.Store(t, "g1", inprocess.Keys{"k": "the later value"})
		c.Store(t, "g1", inprocess.Keys{"other": "v"}) // damage in the last record would pass for a torn write
		for _, id := range []string{"n2", "n3"} {
			c.Stop(t, id)
			damage(t, c.NodeData(id), "the later value", "the worst value")
		}
		for _, id := range []string{"n1", "n2", "n3"} {
			c.Start(t, id)
		}
		time.Sleep(30 * time.Second)
		c.Client.Local(t.Context(), c.Address(t, "n3"), "k") // a node notices damage when it reads the record
		c.Kill(t, "n2")
		c.Wipe(t, "n2")
		c.Start(t, "n2")
		time.Sleep(30 * time.Second)
		if s := statusOf(t, c); !strings.Contains(s.Text(), "n3 has yet to repair") {
			t.Fatalf("the status knows of no damage:\n%s", s.Text())
		}
		for _, args := range [][]string{{"n2"}, {"-yes", "-accept-loss", "n2"}} {
			text, err := c.Operate(t, "n1", "remove", args...)
			if err != nil || !strings.Contains(text, "acknowledged writes may be lost") ||
				!strings.Contains(text, "damaged records on n3") {
				t.Errorf("kvnode remove %v says %s (%v), want a warning of the record on n3", args, text, err)
			}
		}
	})
}

// damage replaces a text in the segments of a stopped node.
func damage(t *testing.T, data, from, to string) {
	t.Helper()
	segments, _ := filepath.Glob(filepath.Join(data, "segment-*.jsonl")) // the pattern is valid
	for _, path := range segments {
		text, err := os.ReadFile(path)
		if err == nil {
			err = os.WriteFile(path, bytes.ReplaceAll(text, []byte(from), []byte(to)), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestTheStatusNamesTheSuccessorOfALostDisk(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	for _, how := range []string{"killed", "stopped"} {
		t.Run(how, func(t *testing.T) {
			inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
				c.Store(t, "g1", inprocess.Keys{"k": "v"})
				if how == "killed" {
					c.Kill(t, "n3")
				} else {
					c.Stop(t, "n3")
				}
				c.Wipe(t, "n3")
				c.Start(t, "n3", "-id", "new")
				for _, wait := range []time.Duration{10 * time.Second, 2 * time.Minute} {
					time.Sleep(wait)
					s := statusOf(t, c)
					todo := fmt.Sprint(s.Todo)
					if !strings.Contains(todo, "n3 is down, and new runs at its address") ||
						!strings.Contains(todo, "kvnode remove -yes n3") ||
						strings.Contains(todo, "start") || strings.Contains(todo, "n3 is backfilling") {
						t.Errorf("after %v more, want only the removal of n3 in:\n%s", wait, s.Text())
					}
				}
				if _, err := c.Operate(t, "n1", "remove", "-yes", "n3"); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Minute)
				if s := statusOf(t, c); len(s.Todo) > 0 {
					t.Errorf("something is left to do:\n%s", s.Text())
				}
			})
		})
	}
}
