package historycmd

import (
	"errors"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/inprocess"
)

// Only n1 stores the loser of a race, and g1, which the commands use, depends on n1. A second begins between the timestamps of
// the loser and the winner, and a backup reads that second while the loser's outcome is still open.
func TestCommandsDoNotShowTheLoserOfARace(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Gateways: 2}, func(t *testing.T, c clitest.Cluster) {
		time.Sleep(10 * time.Second) // a node's history begins a few seconds after its start
		c.Expect(0, "", "put", "app/k", "old")
		loser := c.SkewedCoordinator(t, "s1", 0)
		c.Cut(t, "g1", "n3")
		c.Cut(t, "g2", "n1")
		second := time.Now().Truncate(time.Second).Add(3 * time.Second)
		at := func(offset time.Duration) { time.Sleep(time.Until(second.Add(offset))) }

		var race sync.WaitGroup
		race.Go(func() {
			at(-200 * time.Millisecond)
			_, err := loser.PutIf(t.Context(), record.Record{Key: "app/k", Value: []byte("loser")}, func(held record.Record) bool {
				if time.Now().Before(second) { // the ballot has its promises
					c.Hold(t, "s1", "n2")
					c.Hold(t, "s1", "n3")
				}
				return string(held.Value) == "old"
			})
			if !errors.Is(err, coordinator.ErrPreconditionFailed) {
				t.Errorf("the loser gets %v", err)
			}
		})
		race.Go(func() {
			at(200 * time.Millisecond)
			addr := c.Address(t, "g2")
			version := c.Client.Get(t.Context(), addr, "app/k").Version
			if r := c.Client.Do(t.Context(), "PUT", addr, "/kv/app/k", new("winner"), `If-Match: "`+version+`"`); !r.Success {
				t.Errorf("the winner gets %v", r)
			}
			at(900 * time.Millisecond)
			c.Heal(t, "s1", "n2")
			c.Heal(t, "s1", "n3")
		})
		at(-100 * time.Millisecond)
		dir := t.TempDir()
		name, _, _ := strings.Cut(c.Expect(0, "of one moment", "backup", dir), ":")
		race.Wait()
		if rec, err := keyfile.ParseLine([]byte(clitest.Zcat(t, filepath.Join(dir, name)))); err != nil || string(rec.Value) != "old" {
			t.Errorf("the backup has %q (%v), want the old value", rec.Value, err)
		}

		then := second.UTC().Format(time.RFC3339)
		c.Expect(0, "app/k\t\"old\"\t\"winner\"", "diff", "-since", then, "app/")
		if out := c.Expect(0, "winner", "log", "app/k"); strings.Contains(out, "loser") {
			t.Errorf("the log has the loser:\n%s", out)
		}
		c.Expect(0, "", "undo", "-yes", "-to", then, "app/")
		if out := c.Expect(0, "", "get", "app/k"); out != "old" {
			t.Errorf("the undo has restored %q, want the old value", out)
		}
	})
}
