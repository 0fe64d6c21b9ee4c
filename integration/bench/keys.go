//go:build linux

package main

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/deploy/subprocess"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/datadir"
	"ringkv/node/store/jsonstore"
)

var (
	value        = strings.Repeat("v", 100)
	encodedValue = base64.StdEncoding.EncodeToString([]byte(value))
	// padding makes keys about 80 bytes long. A prefix that ends anywhere within it selects the same
	// keys, so one folder can be listed under 64 names that a gateway has not seen before.
	padding = strings.Repeat("-padding", 8)
)

// A layout is folders with the same number of keys each: root + folder + suffix + "/" + key.
type layout struct {
	root, suffix  string
	folders, each int
}

func folders(n, each int) layout { return layout{"f", padding, n, each} }

func (l layout) total() int { return l.folders * l.each }

func (l layout) folder(f int) string { return fmt.Sprintf("%s%04d%s/", l.root, f, l.suffix) }

func (l layout) key(f, i int) string { return fmt.Sprintf("%s%07d", l.folder(f), i) }

// nth returns one of all keys. Neighbors are in different folders.
func (l layout) nth(n int) string { return l.key(n%l.folders, n/l.folders%l.each) }

func (l layout) keys(yield func(string) bool) {
	for n := range l.total() {
		if !yield(l.key(n/l.each, n%l.each)) {
			return
		}
	}
}

// shuffled yields all keys in a random order, which is the same for each call. Keys that are written in this order lie
// scattered over a node's log, as after real use.
func (l layout) shuffled(yield func(string) bool) {
	for _, n := range rand.New(rand.NewPCG(1, 1)).Perm(l.total()) {
		if !yield(l.nth(n)) {
			return
		}
	}
}

// watched returns a folder for clients to watch.
func (l layout) watched(f int, clients []endpoint) *watched {
	return &watched{path: "/v1/kv/" + l.folder(f) + "?recurse", key: l.key(f, 0), entries: l.each,
		clients: clients}
}

// unlisted returns a function that gives another prefix of a whole folder with each call. It
// repeats after 64 calls for each folder.
func (l layout) unlisted() func() string {
	var calls atomic.Int64
	return func() string {
		n := int(calls.Add(1) - 1)
		folder := l.folder(n % l.folders)
		return folder[:len(folder)-1-n/l.folders%len(l.suffix)]
	}
}

// prefixes returns each prefix of unlisted once.
func (l layout) prefixes() []string {
	all, next := make([]string, l.folders*len(l.suffix)), l.unlisted()
	for i := range all {
		all[i] = next()
	}
	return all
}

// preload writes keys into the data directory of a node that has yet to start, which is far faster
// than any request. With three nodes, each one holds all keys.
func preload(ctx context.Context, path string, set setup, at time.Time) (err error) {
	dir, err := datadir.Open(path, "")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, dir.Close()) }()
	id := dir.Identity()
	s, err := jsonstore.Open(dir.Disk(), jsonstore.Options{Node: id.Node, Disk: id.Disk, Manual: true,
		History: 7 * 24 * time.Hour, HistoryBytes: 10 << 30, HistoryBegan: id.History})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	var batch []record.Record
	version, bytes := record.Version{HLC: record.At(at).HLC, Writer: 1}, []byte(strings.Repeat("v", cmp.Or(set.valueBytes, len(value))))
	for key := range set.keys {
		version.HLC++
		batch = append(batch, record.Record{Key: key, Version: version, Value: bytes})
		if len(batch) >= 4096 {
			if err := errors.Join(ctx.Err(), s.Apply(store.Batch{Records: batch})); err != nil {
				return err
			}
			batch = nil
		}
	}
	if err := s.Apply(store.Batch{Records: batch}); err != nil {
		return err
	}
	return s.Compact(ctx) // writes hints and catalogs, which the node would do during the measurement
}

// fillConsul writes keys into Consul's KV, in transactions of 64.
func fillConsul(ctx context.Context, consul endpoint, l layout) error {
	return fillConsulWith(ctx, consul, l.total(), func(n int) (string, string) { return l.nth(n), encodedValue })
}

// fillConsulWith is fillConsul for any keys and values. It calls entry concurrently, with each number below total.
func fillConsulWith(ctx context.Context, consul endpoint, total int, entry func(n int) (key, base64Value string)) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(4)
	for from := 0; from < total && ctx.Err() == nil; from += 64 {
		group.Go(func() error {
			var sets []string
			for n := from; n < min(from+64, total); n++ {
				key, encoded := entry(n)
				sets = append(sets, fmt.Sprintf(`{"KV":{"Verb":"set","Key":%q,"Value":"%s"}}`, key, encoded))
			}
			c := consul.client(ctx)
			defer c.close()
			_, err := c.do("PUT", "/v1/txn", "["+strings.Join(sets, ",")+"]")
			return err
		})
	}
	return group.Wait()
}

// fillEtcd writes keys into etcd.
func fillEtcd(ctx context.Context, addr string, l layout) error {
	for keys := range slices.Chunk(slices.Collect(l.keys), 128) { // the most in one transaction
		var puts []string
		for _, key := range keys {
			puts = append(puts, etcdPut(key, value))
		}
		body := `{"success":[` + strings.Join(puts, ",") + "]}"
		if err := subprocess.Ask(ctx, "POST", "http://"+addr+"/v3/kv/txn", body, nil); err != nil {
			return err
		}
	}
	return nil
}

// writeExport writes all keys, each with the same value, into a file for ringkv import.
func (l layout) writeExport(file, value string) error {
	var lines []byte
	for key := range l.keys {
		lines = fmt.Appendf(lines, `{"key":%q,"value":%q}`+"\n", key, value)
	}
	return os.WriteFile(file, lines, 0o600)
}
