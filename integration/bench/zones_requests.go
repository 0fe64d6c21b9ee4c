//go:build linux

package main

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/deploy/subprocess"
	"ringkv/hashring/base/poll"
)

// A zoneClient asks the server of its own zone, by Consul's API or by etcd's JSON API. Its time… methods each make one
// try with an unused key or prefix, and return the duration without the preparation.
type zoneClient struct {
	*client
	etcd     bool
	native   bool     // the server has /kv/
	neighbor endpoint // in the other zone without the leader
}

func inBase64(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }

func etcdPut(key, value string) string {
	return fmt.Sprintf(`{"request_put":{"key":%q,"value":%q}}`, inBase64(key), inBase64(value))
}

// confirm sends a request whose answer must have want in its first KiB.
func (c *client) confirm(method, path, body, want string) error {
	a, err := c.do(method, path, body)
	if err == nil && !bytes.Contains(a.head, []byte(want)) {
		return fmt.Errorf("%s %s answered %q, want %q in it", method, path, a.head, want)
	}
	return err
}

func (c zoneClient) read(key string) error {
	if c.etcd {
		return c.confirm("POST", "/v3/kv/range", fmt.Sprintf(`{"key":%q}`, inBase64(key)), `"value"`)
	}
	return c.confirm("GET", "/v1/kv/"+key, "", `"Value"`)
}

func (c zoneClient) write(key, value string) error {
	if c.etcd {
		body := fmt.Sprintf(`{"key":%q,"value":%q}`, inBase64(key), inBase64(value))
		return c.confirm("POST", "/v3/kv/put", body, `"revision"`)
	}
	return c.confirm("PUT", "/v1/kv/"+key, value, "true")
}

// writeFolder writes n keys below prefix, in transactions of up to 64.
func (c zoneClient) writeFolder(prefix string, n int) error {
	method, path, body, want := "PUT", "/v1/txn", "[%s]", `"Results"`
	set := func(key string) string {
		return fmt.Sprintf(`{"KV":{"Verb":"set","Key":%q,"Value":%q}}`, key, encodedValue)
	}
	if c.etcd {
		method, path, body, want = "POST", "/v3/kv/txn", `{"success":[%s]}`, `"succeeded":true`
		set = func(key string) string { return etcdPut(key, value) }
	}
	var sets []string
	for i := range n {
		sets = append(sets, set(fmt.Sprint(prefix, "/", i)))
	}
	for some := range slices.Chunk(sets, 64) {
		if err := c.confirm(method, path, fmt.Sprintf(body, strings.Join(some, ",")), want); err != nil {
			return err
		}
	}
	return nil
}

// timeAfter returns the duration of a request, unless its preparation has failed.
func timeAfter(preparation error, request func() error) (time.Duration, error) {
	if preparation != nil {
		return 0, preparation
	}
	began := time.Now()
	err := request()
	return time.Since(began), err
}

func (c zoneClient) timeGet(key string) (time.Duration, error) {
	return timeAfter(c.write(key, value), func() error { return c.read(key) })
}

func (c zoneClient) timeNativePut(key string) (time.Duration, error) {
	if !c.native {
		return 0, errors.ErrUnsupported
	}
	return timeAfter(nil, func() error { return c.confirm("PUT", "/kv/"+key, value, "") })
}

func (c zoneClient) timePutAfterPause(key string) (time.Duration, error) {
	poll.Pause(c.ctx, 1500*time.Millisecond) // outlasts a gateway's lease on the ownership table
	return timeAfter(nil, func() error { return c.write(key, value) })
}

func (c zoneClient) timeCAS(key string) (time.Duration, error) {
	return timeAfter(cmp.Or(c.write(key, "old"), c.read(key)), func() error {
		if c.etcd {
			body := fmt.Sprintf(`{"compare":[{"key":%q,"target":"VERSION","version":1}],"success":[%s]}`,
				inBase64(key), etcdPut(key, value))
			return c.confirm("POST", "/v3/kv/txn", body, `"succeeded":true`)
		}
		return c.write(fmt.Sprint(key, "?cas=", c.index), value)
	})
}

func timeTransaction(keys int) func(zoneClient, string) (time.Duration, error) {
	return func(c zoneClient, prefix string) (time.Duration, error) {
		return timeAfter(nil, func() error { return c.writeFolder(prefix, keys) })
	}
}

func (c zoneClient) timeDeleteFolder(prefix string) (time.Duration, error) {
	err := c.writeFolder(prefix, 1000)
	poll.Pause(c.ctx, zonesSettleTime)
	return timeAfter(err, func() error {
		if c.etcd {
			body := fmt.Sprintf(`{"key":%q,"range_end":%q}`, inBase64(prefix+"/"), inBase64(prefix+"0"))
			return c.confirm("POST", "/v3/kv/deleterange", body, `"deleted":"1000"`)
		}
		return c.confirm("DELETE", "/v1/kv/"+prefix+"/?recurse", "", "true")
	})
}

// timeHandover measures from the start of a lock's release until a client in another zone has acquired the lock. That
// client waits in a blocking query, as Consul's own lock does.
func (c zoneClient) timeHandover(key string) (time.Duration, error) {
	if c.etcd {
		return 0, errors.ErrUnsupported
	}
	group, ctx := errgroup.WithContext(c.ctx)
	waiter := zoneClient{client: c.neighbor.client(ctx)}
	defer waiter.close()
	var sessions [2]struct{ ID string }
	for i, addr := range []string{c.addr, waiter.addr} {
		err := subprocess.Ask(ctx, "PUT", "http://"+addr+"/v1/session/create", `{"NodeChecks":[]}`, &sessions[i])
		if err != nil {
			return 0, err
		}
	}
	if err := cmp.Or(c.write(key+"?acquire="+sessions[0].ID, value), waiter.read(key)); err != nil {
		return 0, err
	}
	var released, acquired time.Time
	group.Go(func() error {
		poll.Pause(ctx, zonesSettleTime)
		released = time.Now()
		return c.write(key+"?release="+sessions[0].ID, value)
	})
	group.Go(func() error {
		if _, err := waiter.watch("/v1/kv/"+key+"?", 1); err != nil {
			return err
		}
		err := waiter.write(key+"?acquire="+sessions[1].ID, value)
		acquired = time.Now()
		return err
	})
	err := group.Wait()
	return acquired.Sub(released), err
}
