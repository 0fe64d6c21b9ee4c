//go:build integration

package containers

import (
	"context"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/client"
	"ringkv/hashring/base/poll"
	"ringkv/integration/harness/load"
)

// This file has the applications that run during TestFirstDisasterDrill. They are remote clients, with a token and HTTPS.

// gatewayURL returns the address at which the test's own process reaches the machine's gateway.
func (m machine) gatewayURL() string {
	m.t.Helper()
	ip, err := m.ctr.ContainerIP(m.t.Context())
	if err != nil {
		m.t.Fatal(err)
	}
	return "https://" + net.JoinHostPort(ip, "8001")
}

// consulClient returns Consul's client for the machine's gateway. The CA is in dir.
func (m machine) consulClient(dir, token string) *consul.KV {
	m.t.Helper()
	c, err := consul.NewClient(&consul.Config{Address: m.gatewayURL(), Token: token,
		TLSConfig: consul.TLSConfig{Address: m.name, CAFile: filepath.Join(dir, "consul-agent-ca.pem")}})
	if err != nil {
		m.t.Fatal(err)
	}
	return c.KV()
}

// ourClient returns ringkv's client for the machine's gateway. The CA is in dir.
func (m machine) ourClient(dir, token string) *client.Client {
	m.t.Helper()
	env := map[string]string{"RINGKV_GATEWAY": m.gatewayURL(), "CONSUL_HTTP_TOKEN": token,
		"CONSUL_TLS_SERVER_NAME": m.name, "CONSUL_CACERT": filepath.Join(dir, "consul-agent-ca.pem")}
	c, err := client.FromEnv(func(name string) string { return env[name] })
	if err != nil {
		m.t.Fatal(err)
	}
	return c
}

// runUntilEnd runs a client until the test ends, and waits for it before the machines stop.
func runUntilEnd(t testing.TB, run func(context.Context)) {
	var running sync.WaitGroup
	running.Go(func() { run(t.Context()) })
	t.Cleanup(running.Wait)
}

// A folderState has the values of a folder's keys, by their full names.
type folderState map[string]string

func (s folderState) String() string {
	return fmt.Sprintf("%d keys with the pool %q and the host %q", len(s), s["app/pool"], s["app/db/host"])
}

func stateOf(pairs consul.KVPairs) folderState {
	state := folderState{}
	for _, pair := range pairs {
		state[pair.Key] = string(pair.Value)
	}
	return state
}

// readFolder lists a folder. It retries, since one gateway may learn of a restore later than another.
func readFolder(t testing.TB, kv *consul.KV, folder string) (state folderState) {
	t.Helper()
	load.Eventually(t, time.Minute, "list "+folder, func() error {
		pairs, _, err := kv.List(folder, new(consul.QueryOptions).WithContext(t.Context()))
		state = stateOf(pairs)
		return err
	})
	return state
}

func wantFolder(t *testing.T, kv *consul.KV, folder string, want folderState) {
	t.Helper()
	if got := readFolder(t, kv, folder); !maps.Equal(got, want) {
		t.Errorf("%s has %v, want %v", folder, got, want)
	}
}

// A watcher fails the test if it sees a state that nobody has deployed, such as an empty or a partial one.
type watcher struct {
	t        testing.TB
	name     string
	deployed []folderState
	last     atomic.Pointer[folderState]
}

func (w *watcher) see(state folderState) {
	if !slices.ContainsFunc(w.deployed, func(s folderState) bool { return maps.Equal(s, state) }) {
		w.t.Errorf("%s sees %v, which nobody has deployed", w.name, state)
	}
	w.last.Store(&state)
}

func (w *watcher) await(want folderState) {
	w.t.Helper()
	load.Eventually(w.t, 2*time.Minute, fmt.Sprintf("%s sees %v", w.name, want), func() error {
		if last := w.last.Load(); last == nil || !maps.Equal(*last, want) {
			return fmt.Errorf("it sees %v", last)
		}
		return nil
	})
}

// watchWithConsulsClient runs the loop of blocking queries that Consul's documentation describes.
func watchWithConsulsClient(t testing.TB, kv *consul.KV, folder string, deployed []folderState) *watcher {
	w := &watcher{t: t, name: "Consul's client", deployed: deployed}
	runUntilEnd(t, func(ctx context.Context) {
		var index uint64
		for ; ctx.Err() == nil; poll.Pause(ctx, 50*time.Millisecond) {
			pairs, meta, err := kv.List(folder, (&consul.QueryOptions{WaitIndex: index}).WithContext(ctx))
			if err != nil {
				continue
			}
			w.see(stateOf(pairs))
			if meta.LastIndex < index {
				index = 0
			} else {
				index = meta.LastIndex
			}
		}
	})
	return w
}

// watchWithOurClient calls Watch once, which has to outlast all outages.
func watchWithOurClient(t *testing.T, kv *client.Client, folder string, deployed []folderState) *watcher {
	w := &watcher{t: t, name: "ringkv's client", deployed: deployed}
	runUntilEnd(t, func(ctx context.Context) {
		err := kv.Watch(ctx, folder, func(keys map[string]client.Entry) error {
			state := folderState{}
			for key, entry := range keys {
				state[key] = string(entry.Value)
			}
			w.see(state)
			return nil
		})
		if ctx.Err() == nil {
			t.Errorf("Watch has ended: %v", err)
		}
	})
	return w
}

// A ledger writes one new key after the other, and records the writes that were acknowledged.
type ledger struct {
	t      testing.TB
	kv     *consul.KV
	folder string

	mu     sync.Mutex // guards writes
	writes []ledgerWrite
}

// A ledgerWrite has stored its key as the value.
type ledgerWrite struct {
	key                string
	sent, acknowledged time.Time
}

func startLedger(t testing.TB, kv *consul.KV, folder string) *ledger {
	l := &ledger{t: t, kv: kv, folder: folder}
	runUntilEnd(t, func(ctx context.Context) {
		for i := 0; ctx.Err() == nil; i++ {
			l.write(ctx, folder+strconv.Itoa(i))
			poll.Pause(ctx, 100*time.Millisecond)
		}
	})
	return l
}

func (l *ledger) write(ctx context.Context, key string) {
	sent := time.Now()
	if _, err := l.kv.Put(&consul.KVPair{Key: key, Value: []byte(key)}, new(consul.WriteOptions).WithContext(ctx)); err != nil {
		return
	}
	l.add(ledgerWrite{key: key, sent: sent, acknowledged: time.Now()})
}

func (l *ledger) add(w ledgerWrite) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.writes = append(l.writes, w)
}

func (l *ledger) all() []ledgerWrite {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.writes)
}

func (l *ledger) hasWriteSince(since time.Time) bool {
	return slices.ContainsFunc(l.all(), func(w ledgerWrite) bool { return w.sent.After(since) })
}

// awaitWrite returns once a write that was sent after the call has been acknowledged.
func (l *ledger) awaitWrite() {
	l.t.Helper()
	now := time.Now()
	load.Eventually(l.t, 2*time.Minute, "the writer succeeds", func() error {
		if !l.hasWriteSince(now) {
			return fmt.Errorf("no write since %v", now)
		}
		return nil
	})
}

func (l *ledger) wantNoneSince(loss time.Time) {
	l.t.Helper()
	if l.hasWriteSince(loss) {
		l.t.Error("a write was acknowledged between the loss and the restore")
	}
}

// wantRestored checks the keys after a restore. They must have the writes that were acknowledged before keptUntil, or sent after
// the loss. They must have none that was sent between goneFrom and the loss.
func (l *ledger) wantRestored(keptUntil, goneFrom, loss time.Time) {
	l.t.Helper()
	l.awaitWrite()
	writes := l.all()
	stored := readFolder(l.t, l.kv, l.folder)
	var lost, extra []string
	var lastKept time.Time
	for _, w := range writes {
		isStored, isAfterLoss := stored[w.key] == w.key, w.sent.After(loss)
		switch {
		case !isStored && (w.acknowledged.Before(keptUntil) || isAfterLoss):
			lost = append(lost, w.key)
		case isStored && !isAfterLoss && w.sent.After(goneFrom):
			extra = append(extra, w.key)
		case isStored && !isAfterLoss:
			lastKept = w.acknowledged
		}
	}
	l.t.Logf("%d keys after %d acknowledged writes. The last restored write is from %v before the loss", len(stored), len(writes),
		loss.Sub(lastKept).Round(time.Second))
	if len(lost) > 0 {
		l.t.Errorf("%d acknowledged writes are lost: %v", len(lost), lost)
	}
	if len(extra) > 0 {
		l.t.Errorf("%d writes from after the restored time are back: %v", len(extra), extra)
	}
}
