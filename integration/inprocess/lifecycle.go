package inprocess

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	gateway "ringkv/gateway/server"
	node "ringkv/node/server"
)

// This file starts and ends the programs of a Cluster.

// Start starts a node or a gateway, with the data that it has. Each of extra is a flag, its value, or a variable such as
// RINGKV_TIMEOUT=1s. They are for this once.
func (c *Cluster) Start(t testing.TB, name string, extra ...string) {
	t.Helper()
	p := &program{host: c.newHost(t, name), log: &logBuffer{}, memory: c.options.Memory[name]}
	start, own := starter(gateway.Start), c.options.GatewayArgs
	args := []string{"-addr", c.Address(t, name), "-replicas", fmt.Sprint(c.options.Replicas)}
	if c.options.Static {
		args = append(args, "-nodes", strings.Join(c.staticNodes(t), ","), "-advertise", c.Address(t, name))
	} else if strings.HasPrefix(name, "n") {
		args = append(args, "-id", name)
		if c.options.Zones != nil {
			args = append(args, "-zone", string(rune('a'+zoneOf(p.host.ip))))
		}
	}
	if isNode(name) {
		p.data = c.NodeData(name)
		start, own = node.Start, slices.Concat([]string{"-data", p.data, "-destroy", "any"}, c.options.NodeArgs)
	}
	env := map[string]string{}
	for _, word := range slices.Concat(own, extra) {
		if variable, value, ok := strings.Cut(word, "="); ok && isVariable(variable) {
			env[variable] = value
		} else {
			args = append(args, word)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if last := c.programs[name]; last != nil && !last.hasEnded() {
		t.Fatalf("%s runs already", name)
	} else if last != nil {
		last.reportUnexpectedEnd(t, name)
		p.log = last.log
	}
	if err := p.start(start, name, args, env); err != nil {
		t.Fatalf("%s %s: %v", name, strings.Join(args, " "), err)
	}
	c.programs[name] = p
}

func isVariable(name string) bool {
	return strings.HasPrefix(name, "RINGKV_") || strings.HasPrefix(name, "CONSUL_")
}

// discard ends all programs, and shows their logs if the test has failed.
func (c *Cluster) discard(t testing.TB) {
	names := slices.Sorted(maps.Keys(c.programs))
	for _, name := range names {
		p := c.programs[name]
		p.reportUnexpectedEnd(t, name)
		p.log.mute(true)
		p.host.kill()
		p.stop()
	}
	for _, name := range names {
		_ = c.AwaitExit(t, name) // it has lost its listener
		if t.Failed() {
			t.Logf("the end of the log of %s:\n%s", name, c.programs[name].log.tail(6<<10))
		}
	}
}

func (p *program) reportUnexpectedEnd(t testing.TB, name string) {
	t.Helper()
	if p.hasEnded() && !p.expected {
		t.Errorf("%s has ended by itself: %v", name, p.err)
	}
}

// program returns what runs, or ran last, under a name.
func (c *Cluster) program(t testing.TB, name string) *program {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.programs[name] == nil {
		t.Fatalf("there is no %s in this cluster", name)
	}
	return c.programs[name]
}

// Kill is SIGKILL, to all of them before it waits for the first.
func (c *Cluster) Kill(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		c.program(t, name).kill()
	}
	for _, name := range names {
		if err := c.AwaitExit(t, name); !errors.Is(err, ErrKilled) {
			t.Fatalf("kill %s: it has ended with %v", name, err)
		}
	}
}

// Stop is SIGTERM, and waiting for the end.
func (c *Cluster) Stop(t testing.TB, name string) {
	t.Helper()
	if err := c.Interrupt(t, name); err != nil {
		t.Fatalf("stop %s: %v", name, err)
	}
}

// Signal is SIGTERM, without waiting for the end.
func (c *Cluster) Signal(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		c.program(t, name).stop()
	}
}

// Runs reports whether a program has yet to end.
func (c *Cluster) Runs(t testing.TB, name string) bool { return !c.program(t, name).hasEnded() }

// Interrupt is Stop for a program that may end with an error, which it returns.
func (c *Cluster) Interrupt(t testing.TB, name string) error {
	t.Helper()
	c.program(t, name).stop()
	return c.AwaitExit(t, name)
}

// Restart kills a program and starts it again, as Start does.
func (c *Cluster) Restart(t testing.TB, name string, extra ...string) {
	t.Helper()
	c.Kill(t, name)
	c.Start(t, name, extra...)
}

// AwaitExit waits until a program has ended, and returns the error that it would print. A program that ends by itself
// fails the test unless this is called.
func (c *Cluster) AwaitExit(t testing.TB, name string) error {
	t.Helper()
	p := c.program(t, name)
	select {
	case <-p.ended:
	case <-time.After(Patience):
		t.Fatalf("%s still runs after %v", name, Patience)
	}
	p.expected = true
	return p.err
}

// Log returns what all runs of a program have logged.
func (c *Cluster) Log(t testing.TB, name string) string {
	t.Helper()
	return c.program(t, name).log.tail(maxLog)
}

// NodeData returns where a node keeps its data.
func (c *Cluster) NodeData(id string) string { return filepath.Join(c.dir, id) }

// Wipe throws the data of a dead node away.
func (c *Cluster) Wipe(t testing.TB, id string) {
	t.Helper()
	if err := os.RemoveAll(c.NodeData(id)); err != nil {
		t.Fatal(err)
	}
}

// Forget leaves a program out of everything that is asked of all nodes or gateways, once the test has seen it end.
func (c *Cluster) Forget(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.programs[name]; p != nil && p.expected { // otherwise the end of the test reports it
		delete(c.programs, name)
	}
}
