// Program etcdload is to etcd what wrk and kv.lua are to the other systems: its clients send the
// next request when the last one is answered. It asks over gRPC, with etcd's own client.
//
//	etcdload -clients 64 -connections 1 -for 2s -what 100 http://127.0.0.1:2379
//
// Lists read their prefixes from standard input, and take them in turns. cas reads its key there,
// txn its keys, and watches their prefix and the key that changes.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
)

var (
	what = flag.String("what", "0", "how many of a hundred requests write; "+
		"or keys, recurse, cas, txn, watch-stream or watch-stream-key")
	connections = flag.Int("connections", 1, "how many connections the clients share")
	clients     = flag.Int("clients", 64, "how many ask at the same time")
	keys        = flag.Int("keys", 10_000, "how many keys there are, or how many a list has")
	size        = flag.Int("bytes", 100, "the size of a value, which begins the names of the keys")
	last        = flag.Duration("for", 2*time.Second, "how long the clients ask")
	steady      = flag.Bool("steady", false, "ask until standard input ends. -what is get, put or list, "+
		"and -keys is the length of a list")
)

func main() {
	flag.Parse()
	var err error
	if *steady {
		err = runSteady(flag.Args())
	} else {
		err = run(flag.Arg(0))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "etcdload:", err)
		os.Exit(1)
	}
}

// run prints the figures as kv.lua does.
func run(url string) error {
	var subjects []string
	if _, err := strconv.Atoi(*what); err != nil {
		input, err := io.ReadAll(os.Stdin)
		if subjects = strings.Fields(string(input)); err != nil || len(subjects) == 0 {
			return errors.Join(fmt.Errorf("-what %s needs keys on standard input", *what), err)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), *last+30*time.Second)
	defer cancel()
	connected := make([]*clientv3.Client, *connections)
	for i := range connected {
		c, err := clientv3.New(clientv3.Config{Context: ctx, Endpoints: []string{url}})
		if err == nil {
			_, err = c.Get(ctx, "-") // New doesn't wait for the connection
		}
		if err != nil {
			return err
		}
		connected[i] = c
	}
	var times []time.Duration
	var took time.Duration
	var err error
	if strings.HasPrefix(*what, "watch") {
		times, took, err = deliveries(ctx, connected, subjects[0], subjects[len(subjects)-1])
	} else {
		times, took, err = requests(ctx, connected, subjects)
	}
	if err != nil {
		return err
	}
	if len(times) == 0 {
		return fmt.Errorf("no request was answered within %v", *last)
	}
	slices.Sort(times)
	p50, p99 := times[len(times)/2], times[len(times)*99/100]
	fmt.Printf(`{"requests":%d,"micros":%d,"p50":%d,"p99":%d}`+"\n",
		len(times), took.Microseconds(), p50.Microseconds(), p99.Microseconds())
	return nil
}

// requests returns how long each request took, and all of them together. As with wrk and the benchmark's own
// client, a request that is under way at the end doesn't count, unless it is a list.
func requests(
	ctx context.Context, connected []*clientv3.Client, subjects []string,
) ([]time.Duration, time.Duration, error) {
	lists := *what == "keys" || *what == "recurse"
	times := make([][]time.Duration, *clients)
	start := time.Now()
	all, ctx := errgroup.WithContext(ctx)
	for i := range *clients {
		all.Go(func() (err error) {
			for c := connected[i%len(connected)]; err == nil && time.Since(start) < *last; {
				sent := time.Now()
				switch *what {
				case "keys", "recurse":
					err = list(ctx, c, subjects[len(times[i])%len(subjects)])
				case "cas":
					err = increment(ctx, c, subjects[0])
				case "txn":
					err = readTogether(ctx, c, subjects)
				default:
					err = request(ctx, c, i, len(times[i]))
				}
				if now := time.Now(); lists || now.Sub(start) <= *last {
					times[i] = append(times[i], now.Sub(sent))
				}
			}
			return err
		})
	}
	err := all.Wait()
	if lists {
		return slices.Concat(times...), time.Since(start), err
	}
	return slices.Concat(times...), *last, err
}

// request sends one request for a key at random. Each write has another value.
func request(ctx context.Context, c *clientv3.Client, client, count int) (err error) {
	key := fmt.Sprintf("%d-%09d", *size, 1+rand.IntN(*keys))
	if writes, _ := strconv.Atoi(*what); rand.IntN(100) < writes {
		_, err = c.Put(ctx, key, fmt.Sprintf("%03d%09d", client, count)+strings.Repeat("v", *size-12))
	} else {
		_, err = c.Get(ctx, key)
	}
	return err
}
