package load

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
)

// Bystanders are the well-behaved clients beside a Runaway. They renew a lock, read, write, export, and watch a key.
// They retry nothing, and each error fails the test.
type Bystanders struct {
	t      testing.TB
	client *Client
	addr   string

	stop    context.CancelFunc
	running sync.WaitGroup
	release func() error

	mu    sync.Mutex // guards the rest
	took  []time.Duration
	woken int // changes that the watch has seen
}

const (
	bystanderPause = 250 * time.Millisecond
	watchedKey     = "calm/watched"
)

// StartBystanders starts them at the gateway at addr. The caller calls Stop.
func StartBystanders(t testing.TB, target Target, addr string) *Bystanders {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	b := &Bystanders{t: t, client: NewClientOf(t, target), addr: addr, stop: stop}
	t.Cleanup(b.running.Wait)
	if err := b.send(ctx, "PUT", "/kv/"+watchedKey, "first"); err != nil {
		t.Fatal(err)
	}
	b.keepLock(ctx)
	b.every(ctx, "a read", func() error { return b.send(ctx, "GET", "/kv/"+watchedKey, "") })
	b.every(ctx, "a read on a new connection", func() error {
		return b.send(ctx, "GET", "/v1/kv/"+watchedKey, "", "Connection: close")
	})
	b.every(ctx, "a list", func() error { return b.send(ctx, "GET", "/list/calm/", "") })
	b.every(ctx, "an export", func() error { return b.send(ctx, "GET", "/export?prefix="+watchedKey, "") })
	b.every(ctx, "a write", func() error { return b.send(ctx, "PUT", "/kv/"+watchedKey, time.Now().String()) })
	large := strings.Repeat("v", 100_000)
	b.every(ctx, "a large write", func() error { return b.send(ctx, "PUT", "/kv/calm/large", large) })
	b.every(ctx, "a chunked write", func() error {
		return b.send(ctx, "PUT", "/v1/kv/calm/chunked", "hello", "Transfer-Encoding: chunked")
	})
	b.every(ctx, "a new stream", func() error { return b.send(ctx, "GET", "/watch/calm/none/?once", "") })
	b.watch(ctx)
	return b
}

func (b *Bystanders) send(ctx context.Context, method, path, value string, headers ...string) error {
	body := &value
	if value == "" {
		body = nil
	}
	if r := b.client.Do(ctx, method, b.addr, path, body, headers...); r.Status != http.StatusOK {
		return fmt.Errorf("%s %s: %.300v", method, path, r)
	}
	return nil
}

// every repeats a step until it fails, or ctx is done.
func (b *Bystanders) every(ctx context.Context, what string, step func() error) {
	b.running.Go(func() {
		for ; ctx.Err() == nil; pauseFor(ctx, bystanderPause) {
			began := time.Now()
			if err := step(); err != nil {
				b.fail(ctx, what, err)
				return
			}
			b.mu.Lock()
			b.took = append(b.took, time.Since(began))
			b.mu.Unlock()
		}
	})
}

func (b *Bystanders) fail(ctx context.Context, what string, err error) {
	if ctx.Err() == nil {
		b.t.Errorf("%s fails: %v", what, err)
	}
}

// keepLock acquires a lock, and renews it as Patroni does: the session, and then the key.
func (b *Bystanders) keepLock(ctx context.Context) {
	b.t.Helper()
	consul, err := api.NewClient(&api.Config{Address: b.addr, HttpClient: b.client.http})
	if err != nil {
		b.t.Fatal(err)
	}
	session, _, err := consul.Session().CreateNoChecks(&api.SessionEntry{TTL: "10s"}, writing(ctx))
	if err != nil {
		b.t.Fatal(err)
	}
	lock := &api.KVPair{Key: "calm/lock", Session: session}
	acquire := func() error {
		held, _, err := consul.KV().Acquire(lock, writing(ctx))
		if err == nil && !held {
			return errors.New("the lock is lost")
		}
		return err
	}
	if err := acquire(); err != nil {
		b.t.Fatal(err)
	}
	b.every(ctx, "the lock's renewal", func() error {
		renewed, _, err := consul.Session().Renew(session, writing(ctx))
		if err == nil && renewed == nil {
			return errors.New("the session has expired")
		}
		return errors.Join(err, acquire())
	})
	b.release = func() error {
		wasHeld, _, err := consul.KV().Release(lock, writing(b.t.Context()))
		if err == nil && !wasHeld {
			return errors.New("the lock is lost")
		}
		return err
	}
}

// watch follows watchedKey. A blocking query that returns without a change would make its client spin.
func (b *Bystanders) watch(ctx context.Context) {
	b.running.Go(func() {
		for last := "0"; ctx.Err() == nil; {
			status, index, err := b.client.index(ctx, b.addr, "/v1/kv/"+watchedKey+"?wait=5m&index="+last)
			if err != nil || status != http.StatusOK || index == last {
				b.fail(ctx, "the watch", fmt.Errorf("status %d and index %s after index %s (%v)", status, index, last, err))
				return
			}
			last = index
			b.mu.Lock()
			b.woken++
			b.mu.Unlock()
		}
	})
}

// AwaitChanges returns when the watch has seen n more changes, or the test has failed.
func (b *Bystanders) AwaitChanges(n int) {
	b.t.Helper()
	woken := func() int {
		b.mu.Lock()
		defer b.mu.Unlock()
		return b.woken
	}
	want := woken() + n
	Eventually(b.t, waitLimit, "the watch sees changes", func() error {
		if got := woken(); got < want && !b.t.Failed() {
			return fmt.Errorf("it has seen %d of %d", got, want)
		}
		return nil
	})
}

// Stop ends the bystanders, checks that they still have their lock, and returns the latency of their steps.
func (b *Bystanders) Stop() (median, p99 time.Duration) {
	b.t.Helper()
	b.stop()
	b.running.Wait()
	if err := b.release(); err != nil {
		b.t.Errorf("release the lock: %v", err)
	}
	if len(b.took) == 0 {
		b.t.Fatal("the bystanders have done nothing")
	}
	slices.Sort(b.took)
	return b.took[len(b.took)/2], b.took[len(b.took)*99/100]
}

// index sends a GET to Consul's API, which may block, and returns the status and the index of the response.
func (c *Client) index(ctx context.Context, addr, path string) (status int, index string, _ error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+path, nil)
	if err != nil {
		return 0, "", err
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return 0, "", err
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return resp.StatusCode, resp.Header.Get("X-Consul-Index"), errors.Join(err, resp.Body.Close())
}

// Withstand runs a Runaway at the gateway g1 beside Bystanders, until their watch has seen so many changes. Then it
// does what the manual tells an operator: it stops the client that top names, and sees the gateway let go of it.
// meanwhile is called before that, and may be nil.
func Withstand(t testing.TB, target Target, r Runaway, changes int, pause time.Duration, meanwhile func()) {
	t.Helper()
	c, addr := NewClientOf(t, target), target.Address(t, "g1")
	r.Prepare(t, c, addr)
	others := StartBystanders(t, target, addr)
	rampage := r.Start(t, c, addr, pause)
	rampage.AwaitFull(t)
	others.AwaitChanges(changes)
	if culprit, _, err := c.Culprit(t, addr); err != nil || culprit != RunawayAgent {
		t.Errorf("top names %q (%v), want %s", culprit, err, RunawayAgent)
	}
	if meanwhile != nil {
		meanwhile()
	}
	rampage.Stop()
	Eventually(t, waitLimit, "no client holds much any more", func() error {
		culprit, holds, err := c.Culprit(t, addr)
		if holds {
			return fmt.Errorf("%s does", culprit)
		}
		return err
	})
	median, p99 := others.Stop()
	t.Logf("the others' latency: p50 %v, p99 %v. The runaway has read %d responses and %d refusals",
		median.Round(100*time.Microsecond), p99.Round(time.Millisecond), rampage.Served.Load(), rampage.Refused.Load())
}
