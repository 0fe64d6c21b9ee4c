//go:build integration && linux

package processes

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// flood sends a GET many times. It pipelines the requests, so that the client doesn't limit their rate.
func flood(t *testing.T, addr, path string, connections, each int) {
	t.Helper()
	var all errgroup.Group
	for range connections {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if err := conn.SetDeadline(time.Now().Add(2 * patience)); err != nil {
			t.Fatal(err)
		}
		all.Go(func() error {
			_, err := io.WriteString(conn, strings.Repeat("GET "+path+" HTTP/1.1\r\nHost: localhost\r\n\r\n", each))
			return err
		})
		all.Go(func() error {
			responses := bufio.NewReader(conn)
			for range each {
				resp, err := http.ReadResponse(responses, nil)
				if err != nil {
					return err
				} else if err := resp.Body.Close(); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		t.Fatal(err)
	}
}

func (c *Cluster) droppedLines(t *testing.T, addr string) string {
	t.Helper()
	m := regexp.MustCompile(`(?m)^ringkv_log_dropped_lines_total (.*)$`).FindStringSubmatch(c.ask(t, addr, "", "GET /metrics").Text)
	if m == nil {
		t.Fatal("no metric counts dropped lines")
	}
	return m[1]
}

func TestABurstIntoAFileDropsNoLine(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, Options{Static: true, NodeArgs: []string{"-access-log"}, GatewayEnv: []string{"RINGKV_ACCESS_LOG=true"}})
	// The second request is the fastest, since it is rejected at once. Its lines would fill the buffer twice.
	const connections, each = 32, 500
	keys := []string{"burst", "burst/" + strings.Repeat("x", 1100)}
	for _, name := range []string{"g1", "n1"} {
		addr := c.Address(t, name)
		for _, key := range keys {
			flood(t, addr, "/kv/"+key, connections, each)
		}
		dropped := c.droppedLines(t, addr)
		c.Stop(t, name)
		log := read(t, c.process(t, name).Log)
		got := bytes.Count(log, []byte(" msg=request method=GET route=/kv key=burst"))
		if want := len(keys) * connections * each; got != want || dropped != "0" {
			t.Errorf("%s has logged %d of %d requests, and counts %s as dropped", name, got, want, dropped)
		}
		for _, routine := range []string{"route=/health-check status=200", "route=/move", "route=/members"} {
			if bytes.Contains(log, []byte(routine)) {
				t.Errorf("%s has logged %s", name, routine)
			}
		}
	}
}

func TestFailedAndSlowRequestsAreLoggedByDefault(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	c := NewCluster(t, Options{})
	const secret = "s3cr3t"
	ask := func(name, method, path, body string) {
		c.client.Do(t.Context(), method, c.Address(t, name), path, &body, "X-Consul-Token: "+secret)
	}
	expectLine := func(name, pattern string) {
		t.Helper()
		load.Eventually(t, patience, name+" logs "+pattern, func() error {
			log := read(t, c.process(t, name).Log)
			if line := regexp.MustCompile(pattern + ".*").Find(log); line != nil && !bytes.Contains(log, []byte(secret)) {
				t.Logf("%s", line)
				return nil
			}
			return fmt.Errorf("the log lacks that line, or has a secret:\n%s", log)
		})
	}
	c.awaitOK(t, "PUT", "g1", "/v1/txn", `[{"KV":{"Verb":"set","Key":"x"}},{"KV":{"Verb":"set","Key":"y"}}]`)
	c.Freeze(t, "n2")
	c.Freeze(t, "n3")
	var requests sync.WaitGroup
	requests.Go(func() { ask("g1", "PUT", "/kv/orders/4711", secret) })
	requests.Go(func() { ask("n1", "GET", "/kv/orders/4712", "") })
	requests.Go(func() {
		ask("g1", "PUT", "/v1/txn", `[{"KV":{"Verb":"set","Key":"a"}},{"KV":{"Verb":"set","Key":"b"}}]`)
	})
	requests.Go(func() { ask("g1", "GET", "/v1/kv/orders/?recurse", "") })
	const lateNodes = `.* waited_for="[^"]*node n[23] [^"]*node n[23] `
	expectLine("g1", `msg="request failed" method=PUT route=/kv key=orders/4711 .* error=".*n[23]`+lateNodes)
	expectLine("n1", `msg="request failed" method=GET route=/kv key=orders/4712 `+lateNodes)
	c.Thaw(t, "n2") // requests under /v1/ outlast the stall
	c.Thaw(t, "n3")
	requests.Wait()
	expectLine("g1", `msg="(slow request|request failed)" method=PUT route=/v1/txn .* write_keys="\[\\"a\\",\\"b\\"\]"`+lateNodes)
	expectLine("g1", `msg="(slow request|request failed)" method=GET route=/v1/kv prefix=orders/ `+lateNodes)

	session := c.lastingSession(t)
	c.Consul.Pause()
	ask("g1", "PUT", "/v1/kv/lock?acquire="+session, "")
	c.Consul.Resume()
	expectLine("g1", `msg="request failed" method=PUT route=/v1/kv key=lock status=500 .* waited_for="Consul `)
	if bytes.Contains(read(t, c.process(t, "g1").Log), []byte(session)) {
		t.Error("the log has the ID of the session")
	}
}

// startWithFullPipe starts a program whose standard error is a full pipe that nobody reads.
func startWithFullPipe(t *testing.T, name string, args ...string) *exec.Cmd {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	t.Cleanup(func() { _ = r.Close() })
	raw, err := w.SyscallConn()
	if err == nil {
		err = raw.Write(func(fd uintptr) bool {
			for full := error(nil); !errors.Is(full, syscall.EAGAIN); {
				_, full = syscall.Write(int(fd), []byte{'\n'})
			}
			return true
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	cmd := exec.CommandContext(ctx, program(name), args...)
	cmd.Stderr = w
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cancel(); _ = cmd.Wait() })
	return cmd
}

func TestNothingWaitsForABlockedLog(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, Options{Static: true})
	ports, err := subprocess.FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	addr, nodes := subprocess.Loopback(ports[0]), strings.Join(c.static, ",")
	gateway := startWithFullPipe(t, "kvgateway", "-addr", addr, "-nodes", nodes, "-access-log")
	exits := map[*exec.Cmd]int{gateway: 0, // the others find their addresses in use
		startWithFullPipe(t, "kvgateway", "-addr", c.Address(t, "g1"), "-nodes", nodes):             1,
		startWithFullPipe(t, "kvnode", "-addr", c.static[0], "-nodes", nodes, "-data", t.TempDir()): 1}
	load.Eventually(t, patience, "the gateway stores a key", func() error {
		if r := c.ask(t, addr, "", "PUT /kv/a"); r.Status != http.StatusOK {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
	flood(t, addr, "/kv/"+strings.Repeat("x", 1100), 8, 1000)
	if c.droppedLines(t, addr) == "0" {
		t.Error("the metric counts no dropped line")
	}
	if err := gateway.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	for cmd, want := range exits {
		if err := cmd.Wait(); cmd.ProcessState.ExitCode() != want {
			t.Errorf("%s: %v, want the exit status %d", cmd, err, want)
		}
	}
}
