//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// This file has the workloads of `make bench` that wrk can't send, since a request depends on earlier ones, or its
// response is checked: lists, watches, ?cas and transactions. They use the keys of bench.folders.

// folders returns the keys of inFolders or inLargeFolder. The small folders have prefixes for 1,300 first-time lists a
// second in all rounds.
func (b *bench) folders(size int) layout {
	if size == inLargeFolder {
		return layout{root: "l", suffix: padding, folders: 1, each: 100_000}
	}
	return folders(21*int(max(1, float64(b.rounds)*b.each.Seconds())), 1000)
}

// subjects returns what etcdload reads from its standard input for a workload.
func (b *bench) subjects(w workload) []string {
	l := b.folders(w.bytes)
	switch {
	case w.what == "watch-stream-key":
		return []string{l.key(5, 0), l.key(5, 0)}
	case w.what == "watch-stream":
		return []string{l.folder(4), l.key(4, 0)}
	case w.what == "cas":
		return []string{l.key(3, 0)}
	case w.what == "txn":
		return slices.Collect(layout{l.root, l.suffix, 1, 64}.keys)
	case !w.unlisted:
		return []string{l.folder(0)}
	}
	return l.prefixes()
}

// inFolders sends such a workload to ringkv or Consul.
func (b *bench) inFolders(ctx context.Context, s system, at string, w workload) (figures, error) {
	to, writer, err := s.endpoints(at)
	if err != nil {
		return figures{}, err
	}
	l := b.folders(w.bytes)
	var f figures
	began, used := time.Now(), ownCPU()
	switch w.what {
	case "watch-key":
		f, err = deliveries(ctx, watchedKey(l.key(1, 0), to, w.clients), writer, b.each, s.programs.CPU)
	case "watch-folder":
		f, err = deliveries(ctx, l.watched(2, slices.Repeat([]endpoint{to}, w.clients)), writer, b.each, s.programs.CPU)
	case "watch-stream":
		f, err = deliveries(ctx, l.streamed(4, slices.Repeat([]endpoint{to}, w.clients)), writer, b.each, s.programs.CPU)
	case "watch-stream-key":
		f, err = deliveries(ctx, streamedKey(l.key(5, 0), to, w.clients), writer, b.each, s.programs.CPU)
	case "cas":
		f, err = increments(ctx, []endpoint{writer}, l.key(3, 0), w.clients, b.each)
	case "txn":
		f, err = readTransactions(ctx, to, b.subjects(w), w.clients, b.each)
	default:
		f, err = b.lists(ctx, s, to, w)
	}
	f.load = 100 * (ownCPU() - used).Seconds() / time.Since(began).Seconds() /
		float64(runtime.NumCPU())
	return f, err
}

// lists sends lists from one client. It waits for the last one, so that the rate is exact even for a few long lists.
//
// A gateway caches a prefix when it is listed a second time with the same query, so a row of first-time lists never
// repeats one. Its round ends early once it has used its share of the prefixes.
func (b *bench) lists(ctx context.Context, s system, to endpoint, w workload) (figures, error) {
	c, l := to.client(ctx), b.folders(w.bytes)
	c.timeout = 10 * time.Second
	defer c.close()
	prefix, prefixes := l.folder(0), l.prefixes()
	var t tally
	began := time.Now()
	for time.Since(began) < b.each {
		if w.unlisted {
			if t.answers() == max(1, len(prefixes)/b.rounds) {
				break
			}
			if s.listed[w] == len(prefixes) {
				return figures{}, fmt.Errorf("all %d prefixes were listed, and a repeated one may be cached", len(prefixes))
			}
			prefix = prefixes[s.listed[w]]
			s.listed[w]++
		}
		sent := time.Now()
		if err := c.list(prefix, w.what, l.each); err != nil {
			return figures{}, err
		}
		t.answered(time.Since(sent))
	}
	return t.figures(time.Since(began)), t.err()
}

// readTransactions has all clients read the same keys in transactions.
func readTransactions(ctx context.Context, to endpoint, keys []string, clients int, d time.Duration) (figures, error) {
	gets := make([]string, len(keys))
	for i, key := range keys {
		gets[i] = fmt.Sprintf(`{"KV":{"Verb":"get","Key":%q}}`, key)
	}
	body := "[" + strings.Join(gets, ",") + "]"
	f, t := traffic{clients: clients, request: func(c *client) error {
		c.endpoint = to
		a, err := c.do("PUT", "/v1/txn", body)
		return cmp.Or(err, expect(a.objects, 1+2*len(keys))) // each result has two objects
	}}.run(ctx, d)
	return f, t.err()
}

func ownCPU() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // it fails only for wrong arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// deliveries is watchers.deliver with new clients. Their first answers don't count.
func deliveries(
	ctx context.Context, target *watched, writeAt endpoint, d time.Duration, cpu func() time.Duration,
) (figures, error) {
	w, err := startWatchers(ctx, target)
	defer w.stop()
	if err != nil {
		return figures{}, err
	}
	return w.deliver(ctx, target, writeAt, d, cpu)
}

// deliver changes a target again as soon as all of its clients have the last change. It counts
// each client that gets a change. cpu returns the servers' CPU time so far.
func (w *watchers) deliver(
	ctx context.Context, target *watched, writeAt endpoint, d time.Duration, cpu func() time.Duration,
) (figures, error) {
	w.forgetAnswers()
	writer, began, before := writeAt.client(ctx), time.Now(), cpu()
	writer.timeout = 10 * time.Second
	defer writer.close()
	for time.Since(began) < d {
		if err := w.change(writer, target); err != nil {
			return figures{}, err
		}
		if missed := w.await(ctx, 10*time.Second); missed > 0 {
			return figures{}, fmt.Errorf("%d clients missed a change; %s", missed, w.problems())
		}
	}
	used := cpu() - before
	f := w.figures(time.Since(began))
	f.cpu = used / time.Duration(max(1, w.answers()))
	return f, w.err()
}

// increments has all clients raise one counter with ?cas. Only tries that win count, and the
// counter must have risen by as many. The clients are spread over the endpoints.
func increments(
	ctx context.Context, to []endpoint, key string, clients int, d time.Duration,
) (figures, error) {
	judge := to[0].client(ctx)
	judge.timeout = 10 * time.Second
	defer judge.close()
	if err := judge.put(key, 0); err != nil {
		return figures{}, err
	}
	var wins atomic.Int64
	f, t := traffic{clients: clients, request: func(c *client) error {
		for c.endpoint = to[c.id%len(to)]; ; {
			if won, err := c.increment(key); err != nil {
				return err
			} else if won {
				wins.Add(1)
				return nil
			}
		}
	}}.run(ctx, d)
	a, err := judge.entries("/v1/kv/"+key, 1)
	// At the end, each client may have had a try under way that has won.
	unseen := int64(a.flags()) - wins.Load()
	if err == nil && (unseen < 0 || unseen > int64(clients)) {
		err = fmt.Errorf("the counter is %d after %d increments", a.flags(), wins.Load())
	}
	return f, cmp.Or(t.err(), err)
}
