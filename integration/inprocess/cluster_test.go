package inprocess

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"ringkv/hashring/base/machine"
	"ringkv/integration/harness/tier"
)

func TestAKilledProgramLeavesItsFilesAsTheyWere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := twoHosts(t)
		p := &program{host: a, data: filepath.Join(t.TempDir(), "data"), log: &logBuffer{}}
		state := filepath.Join(p.data, "state")
		run := func(ctx context.Context) error {
			err := errors.Join(os.Mkdir(p.data, 0o700), os.WriteFile(state, []byte("running"), 0o600))
			<-ctx.Done()
			return errors.Join(err, os.WriteFile(state, []byte("stopped in order"), 0o600))
		}
		err := p.start(func(machine.Machine, string, []string, io.Writer) (func(context.Context) error, error) {
			return run, nil
		}, "n1", nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		p.kill()
		<-p.ended
		if text, err := os.ReadFile(state); string(text) != "running" || !errors.Is(p.err, ErrKilled) {
			t.Errorf("the program has ended with %v, and left %q, %v", p.err, text, err)
		}
	})
}

func TestProgramsHaveAnEnvironmentOfTheirOwn(t *testing.T) {
	tier.CI(t)
	t.Setenv("RINGKV_MAX_VALUE", "not a size")
	t.Setenv("CONSUL_HTTP_ADDR", "127.0.0.1:1")
	Test(t, Options{}, func(t *testing.T, c *Cluster) {
		c.Start(t, "g2", "RINGKV_MAX_VALUE=1KiB")
		c.WaitWhole(t)
		value := string(make([]byte, 2048))
		for gateway, want := range map[string]int{"g1": 200, "g2": 413} {
			if r := c.Client.Put(t.Context(), c.Address(t, gateway), "k", value); r.Status != want {
				t.Errorf("PUT through %s = %v, want %d", gateway, r, want)
			}
		}
	})
}

func TestDestroyKillsOnlyItsNode(t *testing.T) {
	tier.CI(t)
	Test(t, Options{}, func(t *testing.T, c *Cluster) {
		c.Client.Do(t.Context(), "POST", c.Address(t, "n2"), "/destroy", nil)
		if err := c.AwaitExit(t, "n2"); !errors.Is(err, ErrKilled) {
			t.Errorf("n2 has ended with %v", err)
		}
		c.WaitRing(t, "n1", "n3")
	})
}
