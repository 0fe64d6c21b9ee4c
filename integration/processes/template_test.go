//go:build integration && linux

package processes

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// consul-template renders a file from 300 keys, of which one changes all the time. Each version of
// the file has all keys, and it soon has the latest value.
func TestTemplatesAreWholeAndNew(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	const keys = 300
	soon := tier.Limit(10*time.Second, 25*time.Second)
	c := NewCluster(t, Options{NodeArgs: []string{"-rebalance-after", rebalanceAfter.String()}})
	gateway := c.Address(t, "g1")
	put := func(key int, value string) error {
		path := fmt.Sprintf("app/%03d", key)
		if r := c.client.Put(t.Context(), gateway, path, value); r.Status != 200 {
			return fmt.Errorf("PUT %s = %v", path, r)
		}
		return nil
	}
	for i := range keys {
		if err := put(i, "-"); err != nil {
			t.Fatal(err)
		}
	}
	versions := renderAll(t, gateway, `{{range ls "app"}}{{.Key}}={{.Value}} {{end}}`)

	var whole atomic.Bool
	var worst time.Duration
	var writer errgroup.Group
	writer.Go(func() error {
		for i := 0; !whole.Load(); i++ {
			value := fmt.Sprint("v", i)
			if err := put(i%keys, value); err != nil {
				return err
			}
			began := time.Now()
			for !strings.Contains(latest(versions()), "="+value+" ") {
				if time.Since(began) > soon {
					return fmt.Errorf("%v after the PUT of %s, the file has %.500s",
						soon, value, latest(versions()))
				}
				time.Sleep(10 * time.Millisecond) // each poll reads the whole file
			}
			worst = max(worst, time.Since(began))
		}
		return nil
	})
	c.Kill(t, "n1")
	c.Start(t, "n4")
	c.waitReplaced(t, "n2", "n3", "n4")
	c.Start(t, "n1")
	c.WaitWhole(t)
	whole.Store(true)
	if err := writer.Wait(); err != nil {
		t.Error(err)
	}
	all := versions()
	t.Logf("%d versions; the latest value was there after %v at most", len(all), worst)
	for _, version := range all {
		if n := strings.Count(version, "="); n != keys {
			t.Errorf("a version of the file has %d keys, want %d: %.200s", n, keys, version)
		}
	}
}

func latest(of []string) string { return of[len(of)-1] }

// renderAll runs consul-template with a template of one line. The function returns each version of
// the file so far, at least one.
func renderAll(t *testing.T, gateway, template string) func() []string {
	t.Helper()
	dir := t.TempDir()
	in, out, all := filepath.Join(dir, "in"), filepath.Join(dir, "out"), filepath.Join(dir, "all")
	if err := os.WriteFile(in, []byte(template+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	p, err := subprocess.Start(subprocess.Command{
		Name: "consul-template", Path: program("consul-template"), Log: filepath.Join(dir, "log"),
		Args: []string{"-consul-addr", gateway, "-template",
			fmt.Sprintf("%s:%s:cat %s >> %s", in, out, out, all)},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := p.Kill(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Logf("the end of the log of consul-template:\n%s", p.Tail(4<<10))
		}
	})
	versions := func() []string {
		text, err := os.ReadFile(all)
		if err != nil {
			return nil
		}
		whole, _, _ := strings.Cut(string(text)+"\x00", "\n\x00")
		return strings.Split(whole, "\n")
	}
	load.Eventually(t, patience, "the file is there", func() error {
		if len(versions()) == 0 {
			return fmt.Errorf("consul-template says: %s", p.Tail(1<<10))
		}
		return nil
	})
	return versions
}
