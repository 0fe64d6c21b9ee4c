package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/client/v3"
)

// list reads the keys with a prefix, which must be as many as -keys says.
func list(ctx context.Context, c *clientv3.Client, prefix string) error {
	options := []clientv3.OpOption{clientv3.WithPrefix()}
	if *what == "keys" {
		options = append(options, clientv3.WithKeysOnly())
	}
	found, err := c.Get(ctx, prefix, options...)
	if err == nil && len(found.Kvs) != *keys {
		err = fmt.Errorf("%s has %d keys, want %d", prefix, len(found.Kvs), *keys)
	}
	return err
}

// readTogether reads keys in one transaction. All must exist.
func readTogether(ctx context.Context, c *clientv3.Client, keys []string) error {
	gets := make([]clientv3.Op, len(keys))
	for i, key := range keys {
		gets[i] = clientv3.OpGet(key)
	}
	done, err := c.Txn(ctx).Then(gets...).Commit()
	if err != nil {
		return err
	}
	for i, response := range done.Responses {
		if len(response.GetResponseRange().Kvs) != 1 {
			return fmt.Errorf("%s has no value", keys[i])
		}
	}
	return nil
}

// increment reads a key and writes it if it is still the same, until that succeeds.
func increment(ctx context.Context, c *clientv3.Client, key string) error {
	for {
		found, err := c.Get(ctx, key)
		if err != nil {
			return err
		}
		if len(found.Kvs) != 1 {
			return fmt.Errorf("%s has no value", key)
		}
		n, _ := strconv.Atoi(string(found.Kvs[0].Value)) // 0 at first
		done, err := c.Txn(ctx).
			If(clientv3.Compare(clientv3.ModRevision(key), "=", found.Kvs[0].ModRevision)).
			Then(clientv3.OpPut(key, fmt.Sprintf("%0100d", n+1))).Commit()
		if err != nil || done.Succeeded {
			return err
		}
	}
}

// deliveries has all clients watch a prefix, and changes a key again as soon as they all have the
// last change. It returns how long each one took to get each change.
func deliveries(
	ctx context.Context, connected []*clientv3.Client, prefix, key string,
) (times []time.Duration, took time.Duration, err error) {
	var watches []clientv3.WatchChan
	for i := range *clients {
		// Watch returns once the server has the watch.
		watches = append(watches, connected[i%len(connected)].Watch(ctx, prefix, clientv3.WithPrefix()))
	}
	fmt.Println("watching") // the benchmark counts the servers' CPU time from here
	start := time.Now()
	for time.Since(start) < *last {
		sent := time.Now()
		put, err := connected[0].Put(ctx, key, strings.Repeat("v", 100))
		if err != nil {
			return nil, 0, err
		}
		for _, watch := range watches {
			got := <-watch
			if len(got.Events) != 1 || got.Events[0].Kv.ModRevision != put.Header.Revision {
				return nil, 0, errors.Join(errors.New("a client missed a change"), got.Err())
			}
			times = append(times, time.Since(sent))
		}
	}
	return times, time.Since(start), nil
}
