//go:build integration && linux

package processes

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
	"golang.org/x/sync/errgroup"

	"ringkv/hashring/base/poll"
	"ringkv/integration/harness/load"
)

const (
	// changeInterval paces the load, so that most blocking queries arrive before their change.
	changeInterval = 50 * time.Millisecond
	// changeTimeout is far below the queries' ?wait, so that a missed change fails the test.
	changeTimeout = 20 * time.Second
)

// A folderLoad changes one key of a folder at a time, while clients list and watch the folder
// through each gateway. No request may fail, every answer must be the whole folder as it was before
// or after the change, and every client must hear of the change.
type folderLoad struct {
	prefix   string
	gateways []*api.KV
	clients  []*folderClient
	content  map[string]string // by key

	changes atomic.Int64 // that all clients have seen
	cancel  context.CancelFunc
	ended   chan struct{}
	err     error // set before ended is closed
}

// A folderClient asks one gateway for one kind of list.
type folderClient struct {
	gateway string
	kv      *api.KV
	query   string
	index   uint64 // of its last blocking query
}

const (
	withValues = "?recurse"
	allNames   = "?keys"
	topNames   = "?keys&separator=/"
)

// startFolderLoad fills a folder that is named after the test, and starts its clients.
func (c *Cluster) startFolderLoad(t *testing.T, gateways ...string) *folderLoad {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	f := &folderLoad{prefix: "folders/" + strings.ReplaceAll(t.Name(), "/", "_") + "/",
		content: map[string]string{}, cancel: cancel, ended: make(chan struct{})}
	for _, name := range gateways {
		kv := c.keysAt(t, name)
		f.gateways = append(f.gateways, kv)
		for _, query := range []string{withValues, allNames, topNames} {
			f.clients = append(f.clients, &folderClient{gateway: name, kv: kv, query: query})
		}
	}
	for i := range 40 { // enough for every node to hold some
		key := fmt.Sprintf("%sfixed%d/%d", f.prefix, i%4, i)
		f.content[key] = "fixed"
		if _, err := f.gateways[0].Put(&api.KVPair{Key: key, Value: []byte("fixed")}, nil); err != nil {
			t.Fatal(err)
		}
	}
	go func() {
		defer close(f.ended)
		for i := 0; f.err == nil && ctx.Err() == nil; i++ {
			f.err = f.change(i)
		}
	}()
	t.Cleanup(func() { cancel(); <-f.ended })
	f.Continue(t)
	return f
}

// Continue waits until all clients have seen a key created, overwritten and deleted from now on.
func (f *folderLoad) Continue(t *testing.T) {
	t.Helper()
	want := f.changes.Load() + 4 // one is under way
	load.Eventually(t, patience, "clients follow the folder", func() error {
		select {
		case <-f.ended:
			t.Fatalf("folder %s: %v", f.prefix, f.err)
		default:
		}
		if got := f.changes.Load(); got < want {
			return fmt.Errorf("they have seen %d changes, want %d", got, want)
		}
		return nil
	})
}

// Judge stops the clients, and fails the test if one has had an error or a wrong answer.
func (f *folderLoad) Judge(t *testing.T) {
	t.Helper()
	f.cancel()
	<-f.ended
	if f.err != nil {
		t.Errorf("folder %s: %v", f.prefix, f.err)
	}
	t.Logf("%d clients have followed %d changes of a folder", len(f.clients), f.changes.Load())
}

// change makes the i-th change: it creates a key in a new subfolder, overwrites it or deletes it.
// It has a context of its own, so that stopping the load doesn't make a request fail.
func (f *folderLoad) change(i int) error {
	ctx, cancel := context.WithTimeout(context.Background(), changeTimeout)
	defer cancel()
	key, before := fmt.Sprintf("%snew%d/key", f.prefix, i/3), maps.Clone(f.content)
	f.content[key] = fmt.Sprint(i)
	if i%3 == 2 {
		delete(f.content, key)
	}
	group, groupCtx := errgroup.WithContext(ctx)
	for _, c := range f.clients {
		if was, will := c.expected(f.prefix, before), c.expected(f.prefix, f.content); was != will {
			group.Go(func() error { return c.await(groupCtx, f.prefix, was, will) })
		}
	}
	group.Go(func() error {
		poll.Pause(groupCtx, changeInterval)
		if err := f.write(groupCtx, f.gateways[i%len(f.gateways)], key); err != nil {
			return err
		}
		for _, c := range f.clients {
			got, _, err := c.list(groupCtx, f.prefix, 0)
			if want := c.expected(f.prefix, f.content); err != nil || got != want {
				return fmt.Errorf("%s at %s = %q, %v, want %q", c.query, c.gateway, got, err, want)
			}
		}
		return nil
	})
	if err := group.Wait(); err != nil {
		return fmt.Errorf("change %d: %w", i, err)
	}
	f.changes.Add(1)
	return nil
}

// write makes a key what f.content says.
func (f *folderLoad) write(ctx context.Context, kv *api.KV, key string) (err error) {
	options := new(api.WriteOptions).WithContext(ctx)
	if value, exists := f.content[key]; exists {
		_, err = kv.Put(&api.KVPair{Key: key, Value: []byte(value)}, options)
	} else {
		_, err = kv.Delete(key, options)
	}
	return err
}

// await sends blocking queries until the answer has changed from was to will.
func (c *folderClient) await(ctx context.Context, prefix, was, will string) error {
	for {
		got, index, err := c.list(ctx, prefix, c.index)
		if err != nil || (got != was && got != will) {
			return fmt.Errorf("%s&index=%d at %s = %q, %v, want %q", c.query, c.index, c.gateway, got,
				err, will)
		}
		if c.index = index; got == will {
			return nil
		}
	}
}

// list returns the answer in the form of expected. It is a blocking query unless index is 0.
func (c *folderClient) list(ctx context.Context, prefix string, index uint64) (
	answer string, next uint64, err error,
) {
	options := (&api.QueryOptions{WaitIndex: index}).WithContext(ctx)
	var entries []string
	var meta *api.QueryMeta
	switch c.query {
	case withValues:
		var pairs api.KVPairs
		pairs, meta, err = c.kv.List(prefix, options)
		for _, p := range pairs {
			entries = append(entries, p.Key+"="+string(p.Value))
		}
	case allNames:
		entries, meta, err = c.kv.Keys(prefix, "", options)
	case topNames:
		entries, meta, err = c.kv.Keys(prefix, "/", options)
	}
	if err != nil {
		return "", 0, err
	}
	return strings.ReplaceAll(strings.Join(entries, " "), prefix, ""), meta.LastIndex, nil
}

// expected returns the client's answer for a folder with this content.
func (c *folderClient) expected(prefix string, content map[string]string) string {
	var entries []string
	for _, key := range slices.Sorted(maps.Keys(content)) {
		entry := strings.TrimPrefix(key, prefix)
		switch c.query {
		case withValues:
			entry += "=" + content[key]
		case topNames:
			entry = entry[:strings.Index(entry, "/")+1]
		}
		entries = append(entries, entry)
	}
	return strings.Join(slices.Compact(entries), " ")
}
