//go:build integration && linux

package processes

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
)

// An otherMachine is a network namespace with a link to the test's.
type otherMachine struct {
	peer   string // the address at which it reaches the test's network
	client *http.Client
}

var otherMachines atomic.Int32

const threadNetwork = "/proc/thread-self/ns/net"

// keepingNetwork calls do, which may change the network namespace of its thread, and then changes that back. The thread
// must not end instead, since the processes that it has started would end with it.
func keepingNetwork(do func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	own, err := os.Open(threadNetwork)
	if err != nil {
		return err
	}
	defer own.Close()
	return errors.Join(do(), unix.Setns(int(own.Fd()), unix.CLONE_NEWNET))
}

func newOtherMachine(t *testing.T) otherMachine {
	t.Helper()
	needApart(t)
	var namespace *os.File
	if err := keepingNetwork(func() (err error) {
		if err = unix.Unshare(unix.CLONE_NEWNET); err == nil {
			namespace, err = os.Open(threadNetwork)
		}
		return err
	}); err != nil {
		t.Fatalf("create a network namespace: %v", err)
	}
	t.Cleanup(func() { _ = namespace.Close() }) // it was only read
	inside := func(do func() error) error {
		return keepingNetwork(func() error {
			if err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err != nil {
				return err
			}
			return do()
		})
	}
	n := otherMachines.Add(1)
	link, near, far := fmt.Sprint("other", n), fmt.Sprintf("198.51.100.%d", 4*n+1), fmt.Sprintf("198.51.100.%d", 4*n+2)
	command(t, "ip", "link", "add", link, "up", "type", "veth", "peer", "name", "eth0",
		"netns", fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), namespace.Fd()))
	command(t, "ip", "address", "add", near+"/30", "dev", link)
	if err := inside(exec.Command("sh", "-c", "ip address add "+far+"/30 dev eth0 && ip link set eth0 up").Run); err != nil {
		t.Fatalf("connect the network namespace: %v", err)
	}
	transport := &http.Transport{DialContext: func(ctx context.Context, network, addr string) (conn net.Conn, _ error) {
		err := inside(func() (err error) {
			conn, err = new(net.Dialer).DialContext(ctx, network, addr)
			return err
		})
		return conn, err
	}}
	t.Cleanup(transport.CloseIdleConnections)
	return otherMachine{near, &http.Client{Transport: transport, Timeout: patience}}
}

// sendLine sends "METHOD /path | header | body" with further headers, and returns the status and the whole response.
func sendLine(t *testing.T, client *http.Client, addr, request string, headers ...string) (int, string) {
	t.Helper()
	parts := append(strings.SplitN(request, "|", 3), "", "")
	method, path, _ := strings.Cut(strings.TrimSpace(parts[0]), " ")
	r, err := http.NewRequestWithContext(t.Context(), method, "http://"+addr+path, strings.NewReader(strings.TrimSpace(parts[2])))
	if err != nil {
		t.Fatal(err)
	}
	for _, header := range append(headers, parts[1]) {
		if name, value, found := strings.Cut(strings.TrimSpace(header), ": "); found {
			r.Header.Set(name, value)
		}
	}
	resp, err := client.Do(r)
	if err != nil {
		t.Fatalf("%s: %v", request, err)
	}
	defer resp.Body.Close()
	var text bytes.Buffer
	_ = resp.Header.Write(&text) // a Buffer takes everything
	if resp.StatusCode != http.StatusSwitchingProtocols {
		if _, err := io.Copy(&text, resp.Body); err != nil {
			t.Fatalf("%s: %v", request, err)
		}
	}
	return resp.StatusCode, text.String()
}

// With default flags, a client on another machine that has no token gets no key from any route, and changes nothing.
func TestAnotherMachineGetsNothingByDefault(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, advice string
		start        func(*testing.T) *Cluster
	}{
		{"with ACLs", "CONSUL_HTTP_TOKEN", func(t *testing.T) *Cluster { return newGuarded(t, "", oneNode) }},
		{"without ACLs", "-trust auto,", func(t *testing.T) *Cluster {
			return NewCluster(t, Options{Nodes: 1, Replicas: 1, Away: true})
		}},
		{"without Consul", "-trust auto,", func(t *testing.T) *Cluster {
			// A node of -nodes that trusts only local clients is reached over loopback, whatever it listens on.
			c := NewCluster(t, Options{Nodes: 1, Replicas: 1, Static: true})
			for _, name := range []string{"n1", "g1"} {
				c.Stop(t, name)
				c.programs[name].Args[1] = ":" + port(t, c.Address(t, name))
				c.Start(t, name)
			}
			c.WaitWhole(t)
			return c
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			tt.start(t).expectStrangersGetNothing(t, tt.advice)
		})
	}
}

func (c *Cluster) expectStrangersGetNothing(t *testing.T, advice string) {
	const owner = "X-Consul-Token: " + consultest.Root
	const known, unnamed = "app/pw", "keyThatNoRequestNames"
	stranger, local := newOtherMachine(t), &http.Client{Timeout: patience}
	t.Cleanup(local.CloseIdleConnections)
	put := func(key, value string) (version string) {
		load.Eventually(t, patience, "the owner writes "+key, func() error {
			r := c.client.Do(t.Context(), "PUT", c.Address(t, "g1"), "/kv/"+key, &value, owner)
			if version = r.Version; r.Status != 200 {
				return fmt.Errorf("PUT = %v", r)
			}
			return nil
		})
		return version
	}
	first := put(known, markerValue)
	put("app/"+unnamed, markerValue)
	last := put(known, markerValue+" again")
	showsKey := func(text string) bool {
		inBase64 := base64.StdEncoding.EncodeToString([]byte(markerValue[:len(markerValue)/3*3]))
		return strings.Contains(text, markerValue) || strings.Contains(text, inBase64) || strings.Contains(text, unnamed)
	}
	state := func() string {
		r := c.ask(t, c.Address(t, "g1"), owner, "GET /v1/kv/app/?recurse")
		if r.Status != 200 || !showsKey(r.Text) {
			t.Fatalf("the owner's list = %v", r)
		}
		return r.Text + c.ask(t, c.Address(t, "g1"), owner, "GET /v1/kv/?keys").Text +
			c.ask(t, c.Address(t, "g1"), owner, "GET /at/"+first+"/kv/"+known).Value +
			c.ask(t, c.Address(t, "n1"), owner, "GET /placement").Text
	}
	load.Eventually(t, patience, "history has the first value", func() error {
		if r := c.ask(t, c.Address(t, "g1"), owner, "GET /at/"+first+"/kv/"+known); r.Value != markerValue {
			return fmt.Errorf("it is %v", r)
		}
		return nil
	})
	before := state()

	fill := func(request, name string) string {
		return strings.NewReplacer("{name}", name, "{path}", name, "{query}", url.QueryEscape(name), "{json}", strconv.Quote(name),
			"{base64}", base64.RawURLEncoding.EncodeToString([]byte(name)), "{start}", first, "{time}", last, "{version}", last,
			"{session}", "2b6ac8b1-3a5c-4f0e-a3d8-5f2f70b4a9c1", "&cursor={cursor}", "", "{rollout}", "1").Replace(request)
	}
	for name, source := range map[string]string{"g1": "../../gateway", "n1": "../../node"} {
		addr := stranger.peer + ":" + port(t, c.Address(t, name))
		untried, shown := c.routesOf(t, c.Address(t, name), source), 0
		for i, e := range slices.Concat(readEntries, writeEntries, lastEntries) {
			entries := []routeEntry{e}
			if head, ok := e.asHead(); ok {
				entries = append(entries, head)
			}
			for _, e := range entries {
				delete(untried, e.label())
				for _, key := range []string{known, "app/", ""} {
					request := fill(e.request, key)
					for _, claim := range []string{"", "X-Forwarded-For: 127.0.0.1"} {
						if status, text := sendLine(t, stranger.client, addr, request, claim); showsKey(text) {
							t.Errorf("%s shows a key to another machine: %s = %d %.300s", name, request, status, text)
						}
					}
					if i >= len(readEntries) {
						continue
					}
					if _, text := sendLine(t, local, c.Address(t, name), request, owner); showsKey(text) {
						shown++
					}
				}
			}
		}
		if len(untried) > 0 {
			t.Errorf("%s has routes without an entry in leakroutes_test.go: %v", name, untried)
		}
		if shown < 20 {
			t.Errorf("only %d of these requests show a key to its owner at %s, so they prove little", shown, name)
		}
		if status, text := sendLine(t, stranger.client, addr, "GET /kv/"+known); status != 403 || !strings.Contains(text, advice) {
			t.Errorf("%s rejects another machine with %d %s, want 403 and %q", name, status, text, advice)
		}
	}
	c.expectNoHandshake(t, stranger)
	if after := state(); after != before {
		t.Errorf("another machine has changed\n%s\nto\n%s", before, after)
	}
	c.WaitWhole(t)
}

// expectNoHandshake asks n1 for a connection as a gateway without a key does.
func (c *Cluster) expectNoHandshake(t *testing.T, from otherMachine) {
	id := "n1"
	if c.options.Static {
		id = c.static[0]
	}
	status, text := sendLine(t, from.client, from.peer+":"+port(t, c.Address(t, "n1")), "GET /wire", "Connection: Upgrade",
		"Upgrade: ringkv", "Ringkv-Versions: 3-11", "Ringkv-Node: "+id, "Ringkv-Replicas: 1", "Ringkv-Cluster: ringkv-node",
		"Ringkv-Max-Value: 1")
	if status != 403 || !strings.Contains(text, "no key for mutual TLS") {
		t.Errorf("a handshake without a key = %d %s, want 403", status, text)
	}
	// Any host can send that, so it must not make the node unready.
	load.Eventually(t, patience, "n1 is in sync", func() error {
		r := c.ask(t, c.Address(t, "n1"), "", "GET /in-sync")
		if strings.Contains(r.Text, "mutual TLS") {
			t.Fatalf("after a stranger's handshake, /in-sync = %v", r)
		}
		if r.Status != 200 {
			return fmt.Errorf("/in-sync = %v", r)
		}
		return nil
	})
}
