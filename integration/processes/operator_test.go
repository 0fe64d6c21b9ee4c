//go:build integration && linux

package processes

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"ringkv/integration/harness/load"
)

// This file has what an operator does and looks at in identity_test.go and clocks_test.go.

// none is the number of nodes or gateways of a Cluster that starts without any.
const none = -1

// ringkv runs the command-line client at a gateway. The error has its exit status and its stderr.
func (c *Cluster) ringkv(t *testing.T, gateway string, args ...string) (stdout string, err error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program("ringkv"), args...)
	cmd.Env = append(os.Environ(), "RINGKV_GATEWAY="+c.Address(t, gateway))
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("ringkv %s: %w: %s", strings.Join(args, " "), err, exit.Stderr)
	}
	return string(out), err
}

// awaitStatusText waits until ringkv status prints all of these texts. It returns the output as one
// line, with single spaces.
func (c *Cluster) awaitStatusText(t *testing.T, gateway string, texts ...string) (status string) {
	t.Helper()
	load.Eventually(t, patience, fmt.Sprintf("ringkv status says %q", texts), func() error {
		out, err := c.ringkv(t, gateway, "status")
		status = strings.Join(strings.Fields(out), " ")
		if slices.ContainsFunc(texts, func(s string) bool { return !strings.Contains(status, s) }) {
			return errors.Join(fmt.Errorf("it says:\n%s", out), err)
		}
		return nil
	})
	return status
}

// A nodeStatus is a part of a node's /status.
type nodeStatus struct {
	Cluster, Conflict string
	Keys              int
}

// awaitNode waits until a node's /status is as wanted, and returns it.
func (c *Cluster) awaitNode(t *testing.T, id, what string, ok func(nodeStatus) bool) (s nodeStatus) {
	t.Helper()
	load.Eventually(t, patience, id+" "+what, func() error {
		err := c.client.Ask(t, c.Address(t, id), "/status", &s)
		if err == nil && !ok(s) {
			err = fmt.Errorf("its /status has %+v", s)
		}
		return err
	})
	return s
}

// awaitConflict waits until a node says that it stays out, and returns why.
func (c *Cluster) awaitConflict(t *testing.T, id string) string {
	t.Helper()
	return c.awaitNode(t, id, "stays out", func(s nodeStatus) bool { return s.Conflict != "" }).Conflict
}

// restart kills a program and starts it again. The environment is for this once.
func (c *Cluster) restart(t *testing.T, name string, env ...string) {
	t.Helper()
	c.Kill(t, name)
	c.Start(t, name, env...)
}

// store puts keys through a gateway. It repeats a write that a busy machine has made fail.
func (c *Cluster) store(t *testing.T, gateway string, keys load.KeySet) {
	t.Helper()
	for key, value := range keys {
		c.awaitOK(t, "PUT", gateway, "/kv/"+key, value)
	}
}

// awaitOK repeats a request until it gets 200.
func (c *Cluster) awaitOK(t *testing.T, method, gateway, path, body string) (r load.Reply) {
	t.Helper()
	load.Eventually(t, patience, method+" "+path+" at "+gateway, func() error {
		if r = c.client.Do(t.Context(), method, c.Address(t, gateway), path, &body); r.Status != 200 {
			return errors.New(r.String())
		}
		return nil
	})
	return r
}

// expectKeys waits until a gateway lists a prefix. The first list must have exactly these keys.
func (c *Cluster) expectKeys(t *testing.T, gateway, prefix string, want load.KeySet) {
	t.Helper()
	kv := c.consulClient(t, gateway).KV()
	load.Eventually(t, patience, gateway+" lists "+prefix, func() error {
		got, _, err := load.ListKeys(kv, prefix, nil)
		if wrong := want.Differences(got); err == nil && wrong != nil {
			t.Fatalf("%s lists %s: %v", gateway, prefix, wrong)
		}
		return err
	})
}

// A keyLine is a line of an export or of /log/.
type keyLine struct{ Key, Value, Change string }

func parseKeyLines(t *testing.T, text string) (lines []keyLine) {
	t.Helper()
	for decoder := json.NewDecoder(strings.NewReader(text)); decoder.More(); {
		var l keyLine
		if err := decoder.Decode(&l); err != nil {
			t.Fatalf("%v: %s", err, text)
		}
		lines = append(lines, l)
	}
	return lines
}

// lastValues returns the keys below a prefix as they are after all lines of an export or a log.
func lastValues(t *testing.T, text, prefix string) load.KeySet {
	t.Helper()
	keys := load.KeySet{}
	for _, l := range parseKeyLines(t, text) {
		if l.Change == "delete" {
			delete(keys, l.Key)
		} else if l.Key != "" && strings.HasPrefix(l.Key, prefix) {
			keys[l.Key] = l.Value
		}
	}
	return keys
}
