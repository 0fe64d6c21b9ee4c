//go:build unix

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDataOfAnEarlierRunFits(t *testing.T) {
	for _, c := range []struct {
		had, wanted int
		fits        bool
	}{
		{0, 1, true}, {3, 3, true}, {3, 5, true}, {5, 3, false}, {1, 3, false}, {2, 1, false},
	} {
		cfg := config{nodes: c.wanted, nodePort: 5000, data: t.TempDir()}
		for i := range c.had {
			if err := os.Mkdir(filepath.Join(cfg.data, fmt.Sprint(5000+i)), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		err := cfg.checkData()
		if (err == nil) != c.fits {
			t.Errorf("%d nodes with the data of %d: %v, want it to fit: %v", c.wanted, c.had, err,
				c.fits)
		}
		if err != nil && !strings.Contains(err.Error(), fmt.Sprintf("NODES=%d", c.had)) {
			t.Errorf("the error doesn't say what to do: %v", err)
		}
	}
}

// In a fixed list a node's address is its id, so the demo must not open its data with other ports.
func TestDemoDataNeedsTheSameNodes(t *testing.T) {
	cfg := config{demo: true, nodes: 3, nodePort: 9998, data: t.TempDir()}
	cfg.data = filepath.Join(cfg.data, "demo")
	if err := cfg.checkData(); err != nil {
		t.Errorf("without data: %v", err)
	}
	for _, name := range []string{"9998", "9999", "10000", "log"} {
		if err := os.MkdirAll(filepath.Join(cfg.data, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := cfg.checkData(); err != nil {
		t.Errorf("with the same nodes: %v", err)
	}
	shifted, larger := cfg, cfg
	shifted.nodePort++
	larger.nodes++
	for _, other := range []config{shifted, larger} {
		err := other.checkData()
		if err == nil || !strings.Contains(err.Error(), "-node-port 9998 -nodes 3") {
			t.Errorf("with nodes on %v: %v, want an error that names the flags", other.nodePorts(), err)
		}
	}
}

// A user whose CONSUL_ variables name a production cluster must not get nodes registered there.
func TestWhichConsulIsUsed(t *testing.T) {
	for given, used := range map[string]bool{
		"": false, "localhost:8500": true, "http://127.0.0.1:8500": true, ":8500": true,
		"unix:///consul.sock": true, "192.0.2.1:8500": false, "https://192.0.2.1": false,
		"localhost:8001": false, "http://localhost:8001/at/2026-12-24T14:05:00Z": false,
	} {
		t.Setenv("CONSUL_HTTP_ADDR", given)
		t.Setenv("CONSUL_HTTP_SSL", "true")
		cfg, want := config{gatewayPort: 8001}, ""
		if used {
			want = given
		}
		cfg.findConsul()
		if _, set := os.LookupEnv("CONSUL_HTTP_SSL"); cfg.consul != want || set != used {
			t.Errorf("CONSUL_HTTP_ADDR=%s: run uses %q, want %q. Variables about it are set: %v", given,
				cfg.consul, want, set)
		}
	}
}
