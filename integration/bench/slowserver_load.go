//go:build linux

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"ringkv/deploy/subprocess"
)

// This file has the clients of the scenario slow-server.

const (
	slowLoadTimeout = 15 * time.Second // of one request; longer than a fault
	requestEvery    = 200 * time.Millisecond
	lockStepEvery   = time.Second / 2
	// keyClients is the number of clients that write keys, and of those that read them.
	keyClients = 4
)

// The columns of the table.
const (
	ofReads = iota
	ofWrites
	ofLists
	ofLocks
)

var slowLoadColumns = [...]string{ofReads: "GET", ofWrites: "PUT", ofLists: "First lists", ofLocks: "Locks"}

type slowResults [len(slowLoadColumns)]slowResult

// A slowResult sums up the requests of one kind. Failed requests count for the longest one, too.
type slowResult struct {
	longest    time.Duration
	errors     int
	firstError error
}

func (r slowResult) String() string {
	return fmt.Sprintf("%s (%d)", duration(r.longest).text, r.errors)
}

// A slowLoad is the requests that one system gets.
type slowLoad struct {
	etcd     bool
	keys     layout
	unlisted func() string
	session  string // the Consul session that takes the lock; etcd uses lease 1 instead
	// ownConsul is the Consul that ringkv uses, or zero. It gets writes too, or else its slow disk would be idle.
	ownConsul endpoint
}

// prepareSlowLoad writes the keys, and creates the lock's session or lease.
func prepareSlowLoad(ctx context.Context, c *slowCluster) (*slowLoad, error) {
	l := &slowLoad{etcd: c.etcd, keys: folders(40, 20)}
	if len(c.nodes) > 0 {
		l.ownConsul = endpoint{c.consul.addr, c.token}
	}
	l.unlisted = l.keys.unlisted()
	if c.etcd {
		if err := fillEtcd(ctx, c.addr, l.keys); err != nil {
			return nil, err
		}
		return l, subprocess.Ask(ctx, "POST", "http://"+c.addr+"/v3/lease/grant", `{"ID":1,"TTL":3600}`, nil)
	}
	var session struct{ ID string }
	if err := subprocess.Await(ctx, "a session is created", func(ctx context.Context) error {
		return subprocess.Ask(ctx, "PUT", "http://"+c.addr+"/v1/session/create?token="+c.token, `{"NodeChecks":[]}`, &session)
	}, c.agent...); err != nil {
		return nil, err
	}
	l.session = session.ID
	return l, fillConsul(ctx, c.endpoint, l.keys)
}

// run sends requests until stop is closed, and waits for those that are under way.
func (l *slowLoad) run(ctx context.Context, reader, writer endpoint, stop <-chan struct{}) (results slowResults) {
	var mu sync.Mutex // guards results
	var clients sync.WaitGroup
	start := func(to endpoint, into *slowResult, every time.Duration, request func(*client) error) {
		clients.Go(func() {
			c := to.client(ctx)
			defer c.close()
			c.timeout = slowLoadTimeout
			for next := time.After(rand.N(every)); ; {
				select {
				case <-stop:
					return
				case <-next:
				}
				next = time.After(every)
				began := time.Now()
				err := request(c)
				took := time.Since(began)
				mu.Lock()
				into.add(took, err)
				mu.Unlock()
			}
		})
	}
	for range keyClients {
		start(reader, &results[ofReads], requestEvery, l.read)
		start(writer, &results[ofWrites], requestEvery, l.write)
		if l.ownConsul.addr != "" {
			start(l.ownConsul, new(slowResult), requestEvery, l.write)
		}
	}
	start(reader, &results[ofLists], requestEvery, func(c *client) error { return l.list(c, "") })
	start(reader, &results[ofLists], requestEvery, func(c *client) error { return l.list(c, "&index=1&wait=1m") })
	start(writer, &results[ofLocks], lockStepEvery, l.lockSteps())
	clients.Wait()
	return results
}

func (r *slowResult) add(took time.Duration, err error) {
	r.longest = max(r.longest, took)
	if err != nil {
		r.errors++
	}
	if r.firstError == nil {
		r.firstError = err
	}
}

func (l *slowLoad) read(c *client) error {
	key := l.keys.nth(rand.IntN(l.keys.total()))
	if l.etcd {
		return c.expectBody("POST", "/v3/kv/range", fmt.Sprintf(`{"key":%q}`, inBase64(key)), encodedValue)
	}
	return c.expectBody("GET", "/v1/kv/"+key+"?consistent", "", encodedValue)
}

func (l *slowLoad) write(c *client) error {
	key := l.keys.nth(rand.IntN(l.keys.total()))
	if l.etcd {
		return c.expectBody("POST", "/v3/kv/put", fmt.Sprintf(`{"key":%q,"value":%q}`, inBase64(key), encodedValue), "revision")
	}
	return c.put(key, uint64(rand.Uint32())) // the flags make it a change
}

// list reads a folder under a prefix that is new. With an outdated index among the further parameters, it is the first
// blocking query of that prefix, and returns at once. A client of etcd begins a watch with an ordinary range request.
func (l *slowLoad) list(c *client, parameters string) error {
	prefix := l.unlisted()
	if l.etcd {
		a, err := c.do("POST", "/v3/kv/range",
			fmt.Sprintf(`{"key":%q,"range_end":%q}`, inBase64(prefix), inBase64(prefix+"\xff")))
		if err != nil {
			return err
		}
		return expect(a.objects-2, l.keys.each) // without the response itself and its header
	}
	_, err := c.entries("/v1/kv/"+prefix+"?recurse&consistent"+parameters, l.keys.each)
	return err
}

// lockSteps returns a request that acquires the lock, or releases it if the last request has acquired it.
func (l *slowLoad) lockSteps() func(*client) error {
	held := false
	return func(c *client) (err error) {
		switch {
		case l.etcd && held:
			err = c.expectBody("POST", "/v3/lock/unlock", fmt.Sprintf(`{"key":%q}`, inBase64("lock/1")), "revision")
		case l.etcd:
			request := fmt.Sprintf(`{"name":%q,"lease":1}`, inBase64("lock"))
			err = c.expectBody("POST", "/v3/lock/lock", request, inBase64("lock/1"))
		case held:
			err = c.expectBody("PUT", "/v1/kv/lock?release="+l.session, "", "true")
		default:
			err = c.expectBody("PUT", "/v1/kv/lock?acquire="+l.session, "", "true")
		}
		held = !held && err == nil
		return err
	}
}
