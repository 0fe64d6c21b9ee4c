//go:build integration && linux

package processes

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
	"golang.org/x/sync/errgroup"

	"ringkv/gateway/auth/mtls"
	"ringkv/integration/harness/load"
)

// Locks and conditional writes hold their promises when clients of three gateways contend.
func TestLocksAndCounters(t *testing.T) {
	t.Parallel()
	var links []*delayingLink
	dir := t.TempDir()
	data := func(id string) string { return filepath.Join(dir, id) }
	c := NewCluster(t, Options{Gateways: 3, Data: data, Advertise: func(addr string) string {
		links = append(links, newDelayingLink(t, addr, data(fmt.Sprint("n", len(links)+1))))
		return links[len(links)-1].Addr().String()
	}})
	for delayed := 3; delayed >= 2; delayed-- {
		t.Run(fmt.Sprintf("a fenced write is late at %d replicas", delayed), func(t *testing.T) {
			stallLeader(t, c, links[:delayed])
		})
	}
	t.Run("a session ends while its acquisition waits", func(t *testing.T) { stallAcquisition(t, c, links) })
	for _, limit := range []int{1, 3} {
		t.Run(fmt.Sprint("consul lock -n ", limit), func(t *testing.T) { contendForLock(t, c, limit) })
	}
	t.Run("counters", func(t *testing.T) { runCounters(t, c) })
	t.Run("a lock that nothing would end", func(t *testing.T) { holdEndlessLock(t, c) })
	c.expectNoKeysInConsul(t)
}

// holdEndlessLock checks that any gateway names the lock of a remote client's session without a TTL, and no other.
func holdEndlessLock(t *testing.T, c *Cluster) {
	c.Start(t, "g4", "RINGKV_TRUST=any") // it serves a proxy's clients without ACLs
	c.WaitWhole(t)
	local, remote := c.consulClient(t, "g4"), c.consulClient(t, "g4")
	remote.AddHeader("X-Forwarded-For", "10.0.0.7")
	acquire := func(client *api.Client, key, ttl string) string {
		session, _, err := client.Session().Create(&api.SessionEntry{TTL: ttl}, nil)
		if err != nil {
			t.Fatal(err)
		}
		if ok, _, err := client.KV().Acquire(&api.KVPair{Key: key, Session: session}, nil); !ok {
			t.Fatalf("%s isn't acquired: %v", key, err)
		}
		return session
	}
	acquire(local, "endless/local", "")
	acquire(remote, "endless/ttl", "1h")
	session := acquire(remote, "endless/remote", "")
	c.awaitStatusText(t, "g2", "nothing would end 1 lock ", `"endless/remote" of session `+session)
	if _, err := remote.Session().Destroy(session, nil); err != nil {
		t.Fatal(err)
	}
	load.Eventually(t, patience, "the status names no lock", func() error {
		out, err := c.ringkv(t, "g2", "status")
		if strings.Contains(out, "nothing would end") {
			return fmt.Errorf("it says:\n%s", out)
		}
		return err
	})
}

// consulClient returns a client of Consul's API that asks a gateway.
func (c *Cluster) consulClient(t *testing.T, gateway string) *api.Client {
	t.Helper()
	return apiAt(t, c.Address(t, gateway))
}

// expectNoKeysInConsul checks that Consul has no keys but the cluster's own.
func (c *Cluster) expectNoKeysInConsul(t *testing.T) {
	t.Helper()
	keys, _, err := c.Consul.Client.KV().Keys("", "", nil)
	keys = slices.DeleteFunc(keys, func(key string) bool { return strings.HasPrefix(key, "ringkv/") })
	if err != nil || len(keys) > 0 {
		t.Errorf("Consul has the keys %q (%v), want them in ringkv", keys, err)
	}
}

// expectInRingkv checks that ringkv's own API has a key, and that Consul has none.
func (c *Cluster) expectInRingkv(t *testing.T, key string) {
	t.Helper()
	if r := c.client.Get(t.Context(), c.Address(t, "g1"), key); r.Status != 200 {
		t.Errorf("GET /kv/%s = %v, want 200", key, r)
	}
	c.expectNoKeysInConsul(t)
}

// stallLeader delays a leader's fenced write on these links, after its session was checked, until the
// next leader has read the key. That read shows the write, or no later read does.
func stallLeader(t *testing.T, c *Cluster, links []*delayingLink) {
	lock, key := fmt.Sprint("fenced/lock", len(links)), fmt.Sprint("fenced/key", len(links))
	late := fmt.Sprint("the late value ", len(links))
	former, next := c.consulClient(t, "g1"), c.consulClient(t, "g2")
	read := func(client *api.Client) string {
		pair, _, err := client.KV().Get(key, nil)
		if err != nil || pair == nil {
			t.Fatalf("GET %s = %v, %v", key, pair, err)
		}
		return string(pair.Value)
	}
	write := func(session, value string) (bool, error) {
		ok, _, _, err := former.Txn().Txn(api.TxnOps{
			{KV: &api.KVTxnOp{Verb: api.KVCheckSession, Key: lock, Session: session}},
			{KV: &api.KVTxnOp{Verb: api.KVSet, Key: key, Value: []byte(value)}},
		}, nil)
		return ok, err
	}
	session := becomeLeader(t, former, lock)
	if ok, err := write(session, "early"); !ok {
		t.Fatalf("the leader's write is refused: %v", err)
	}
	c.expectInRingkv(t, lock)

	// Only the last message of a write carries the value.
	delays, deliver := context.WithCancel(t.Context())
	var writer errgroup.Group
	defer func() { deliver(); _ = writer.Wait() }()
	for _, link := range links {
		link.next.Store(&delay{[]byte(late), delays.Done()})
	}
	var committed bool
	writer.Go(func() (err error) { committed, err = write(session, late); return err })
	load.Eventually(t, patience, "the write is on its way", func() error {
		if slices.ContainsFunc(links, func(l *delayingLink) bool { return l.next.Load() != nil }) {
			return fmt.Errorf("not all of %d links have seen it", len(links))
		}
		return nil
	})
	if _, err := next.Session().Destroy(session, nil); err != nil {
		t.Fatal(err)
	}
	becomeLeader(t, next, lock)
	first := read(next)

	deliver()
	err := writer.Wait() // on a slow machine, the gateway has given up by now
	t.Logf("the next leader reads %q; the write is committed: %v (%v)", first, committed, err)
	if err == nil && committed != (first == late) {
		t.Errorf("the write is committed: %v, but the next leader has read %q", committed, first)
	}
	for _, gateway := range c.Gateways() {
		if got := read(c.consulClient(t, gateway)); got != first {
			t.Errorf("%s reads %q after the next leader has read %q", gateway, got, first)
		}
	}
	if ok, err := write(session, "too late"); ok || err != nil {
		t.Errorf("a new write of the former leader = %v, %v, want a refusal", ok, err)
	}
}

// stallAcquisition cuts g1 off from the nodes while a session's acquisition waits there. That session is destroyed,
// and another one acquires the lock through g2, writes, and releases it.
func stallAcquisition(t *testing.T, c *Cluster, links []*delayingLink) {
	former, next := c.consulClient(t, "g1"), c.consulClient(t, "g2")
	for name, request := range map[string]func(lock, data, session string) string{
		"acquire": func(lock, _, session string) string {
			ok, _, err := former.KV().Acquire(&api.KVPair{Key: lock, Session: session, Value: []byte("former")}, nil)
			return fmt.Sprint(ok, err)
		},
		"transaction": func(lock, data, session string) string {
			ok, resp, _, err := former.Txn().Txn(api.TxnOps{
				{KV: &api.KVTxnOp{Verb: api.KVLock, Key: lock, Session: session, Value: []byte("former")}},
				{KV: &api.KVTxnOp{Verb: api.KVSet, Key: data, Value: []byte("former")}},
			}, nil)
			if err != nil || ok {
				return fmt.Sprint(ok, err)
			}
			return resp.Errors[0].What
		},
	} {
		lock, data := "stalled/"+name+"/lock", "stalled/"+name+"/data"
		session := newSession(t, former, api.SessionBehaviorRelease)
		delays, deliver := context.WithCancel(t.Context())
		var client sync.WaitGroup
		defer func() { deliver(); client.Wait() }()
		for _, link := range links {
			link.next.Store(&delay{[]byte(lock), delays.Done()})
		}
		var answer string
		client.Go(func() { answer = request(lock, data, session) })
		load.Eventually(t, patience, "the request has reached all links", func() error {
			if slices.ContainsFunc(links, func(l *delayingLink) bool { return l.next.Load() != nil }) {
				return fmt.Errorf("not all of %d links have seen it", len(links))
			}
			return nil
		})
		if _, err := next.Session().Destroy(session, nil); err != nil {
			t.Fatal(err)
		}
		holder := becomeLeader(t, next, lock)
		c.store(t, "g2", load.KeySet{data: "next"})
		if ok, _, err := next.KV().Release(&api.KVPair{Key: lock, Session: holder, Value: []byte("next")}, nil); !ok {
			t.Fatalf("%s isn't released: %v", lock, err)
		}
		deliver()
		// On a slow machine, the gateway has given up by now.
		if client.Wait(); !strings.Contains(answer, "invalid session") && !strings.Contains(answer, "quorum") {
			t.Errorf("%s: the answer is %q, want invalid session", name, answer)
		}
		t.Logf("%s: %s", name, answer)
		c.expectKeys(t, "g2", "stalled/"+name+"/", load.KeySet{lock: "next", data: "next"})
	}
}

// becomeLeader acquires a lock with a new session, which has the shortest lock delay.
func becomeLeader(t *testing.T, client *api.Client, lock string) (session string) {
	t.Helper()
	session, _, err := client.Session().CreateNoChecks(&api.SessionEntry{LockDelay: time.Millisecond}, nil)
	if err != nil {
		t.Fatal(err)
	}
	load.Eventually(t, patience, "a session acquires "+lock, func() error {
		held, _, err := client.KV().Acquire(&api.KVPair{Key: lock, Session: session}, nil)
		if err != nil {
			t.Fatal(err) // Consul's client gives up, too
		}
		if !held {
			return fmt.Errorf("%s isn't free", lock)
		}
		return nil
	})
	return session
}

// A delayingLink is a TCP proxy in front of a node that can hold back one message, and all that follows
// it on the same connection.
type delayingLink struct {
	net.Listener
	next atomic.Pointer[delay] // nil again once a message has matched
}

type delay struct {
	containing []byte
	until      <-chan struct{}
}

// newDelayingLink returns a link to the node that has this address and data directory.
func newDelayingLink(t *testing.T, node, data string) *delayingLink {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	link := &delayingLink{Listener: listener}
	var all sync.WaitGroup
	t.Cleanup(func() { _ = listener.Close(); all.Wait() })
	all.Go(func() {
		for {
			caller, err := listener.Accept()
			if err != nil {
				return
			}
			callee, err := net.Dial("tcp", node)
			if err != nil {
				_ = caller.Close()
				continue
			}
			context.AfterFunc(t.Context(), func() { _, _ = caller.Close(), callee.Close() })
			all.Go(func() {
				plain := decrypted(caller, data)
				all.Go(func() { _, _ = io.Copy(plain, callee); _ = caller.Close() })
				link.forward(callee, plain)
				_ = callee.Close()
			})
		}
	})
	return link
}

// A peekedConn is a connection whose first bytes have been looked at.
type peekedConn struct {
	net.Conn
	reader *bufio.Reader
}

func (c peekedConn) Read(b []byte) (int, error) { return c.reader.Read(b) }

// decrypted ends a caller's TLS with the key in a node's data directory, so that the link can read the messages. The node
// admits the link without a key, since it is local.
func decrypted(caller net.Conn, data string) net.Conn {
	const tlsHandshake = 22
	conn := peekedConn{caller, bufio.NewReader(caller)}
	if first, err := conn.reader.Peek(1); err != nil || first[0] != tlsHandshake {
		return conn
	}
	text, _ := os.ReadFile(filepath.Join(data, "tls.key")) // Parse fails too
	key, err := mtls.Parse(text)
	if err != nil {
		return conn // the caller's handshake fails, and the cluster never gets whole
	}
	return tls.Server(conn, mtls.Server(key, nil))
}

func (l *delayingLink) forward(to, from net.Conn) {
	buffer := make([]byte, 64<<10)
	for {
		n, err := from.Read(buffer)
		if d := l.next.Load(); d != nil && bytes.Contains(buffer[:n], d.containing) &&
			l.next.CompareAndSwap(d, nil) {
			<-d.until
		}
		if _, failed := to.Write(buffer[:n]); err != nil || failed != nil {
			return
		}
	}
}

// contendForLock runs `consul lock` on all gateways, three times more than the limit allows. Each holder
// stays until the test lets it go, which it does when the limit is reached and all others wait.
func contendForLock(t *testing.T, c *Cluster, limit int) {
	contenders, dir, prefix := limit+3, t.TempDir(), fmt.Sprint("jobs/", limit)
	ctx, stop := context.WithCancel(t.Context())
	var commands errgroup.Group
	defer func() { stop(); _ = commands.Wait() }()
	for i := range contenders {
		// A holder has a file, and ends when the test has removed it.
		cmd := exec.CommandContext(ctx, consulProgram(t), "lock", "-child-exit-code",
			"-http-addr", c.Address(t, c.Gateways()[i%3]), "-n", fmt.Sprint(limit), prefix,
			fmt.Sprintf("touch %[1]s/%[2]d; while [ -e %[1]s/%[2]d ]; do sleep 0.02; done", dir, i))
		cmd.WaitDelay = time.Second
		commands.Go(func() error {
			out, err := cmd.CombinedOutput()
			if err != nil && ctx.Err() == nil {
				t.Errorf("consul lock: %v: %s", err, out)
			}
			return nil
		})
	}
	sessions := c.Consul.Client.Session()
	for left := contenders; left > 0; left-- {
		var holders []os.DirEntry
		load.Eventually(t, patience, "the lock is full, and the others wait", func() error {
			all, _, err := sessions.List(nil)
			if err != nil {
				return err
			}
			all = slices.DeleteFunc(all, func(s *api.SessionEntry) bool {
				return !strings.Contains(s.Name, dir)
			})
			if holders, err = os.ReadDir(dir); len(holders) > limit || t.Failed() {
				t.Fatalf("%d hold the lock, want at most %d", len(holders), limit)
			}
			if err == nil && (len(holders) < min(limit, left) || len(all) < left) {
				err = fmt.Errorf("%d holders and %d sessions of %d commands", len(holders), len(all), left)
			}
			return err
		})
		if left == contenders {
			c.expectInRingkv(t, prefix+"/.lock")
		}
		if err := os.Remove(filepath.Join(dir, holders[0].Name())); err != nil {
			t.Fatal(err)
		}
	}
	_ = commands.Wait() // each has reported its own error
}
