//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"runtime"
	"slices"
	"sync/atomic"
	"syscall"
	"time"
)

// This file has the workloads of `make bench` that wrk can't send, since a request depends on
// earlier ones: lists, watches and ?cas. They use the keys of bench.folders.

// folders has enough prefixes that 2,000 lists a second repeat none within a measurement.
func (b *bench) folders() layout { return folders(32*int(max(1, b.each.Seconds())), 1000) }

// subjects returns what etcdload reads from its standard input for a workload.
func (b *bench) subjects(w workload) []string {
	l := b.folders()
	switch {
	case w.what == "watch-key":
		return []string{l.key(1, 0), l.key(1, 0)}
	case w.what == "watch-stream":
		return []string{l.folder(4), l.key(4, 0)}
	case w.what == "cas":
		return []string{l.key(3, 0)}
	case !w.unlisted:
		return []string{l.folder(0)}
	}
	prefixes, next := make([]string, l.folders*len(l.suffix)), l.unlisted()
	for i := range prefixes {
		prefixes[i] = next()
	}
	return prefixes
}

// inFolders sends such a workload to ringkv or Consul.
func (b *bench) inFolders(ctx context.Context, s system, at string, w workload) (figures, error) {
	parsed, err := url.Parse(at)
	if err != nil {
		return figures{}, err
	}
	to, l := endpoint{addr: parsed.Host}, b.folders()
	var f figures
	began, used := time.Now(), ownCPU()
	switch w.what {
	case "watch-key":
		f, err = deliveries(ctx, watchedKey(l.key(1, 0), to, w.clients), b.each, s.programs.CPU)
	case "watch-folder":
		f, err = deliveries(ctx, l.watched(2, slices.Repeat([]endpoint{to}, w.clients)), b.each, s.programs.CPU)
	case "watch-stream":
		f, err = deliveries(ctx, l.streamed(4, slices.Repeat([]endpoint{to}, w.clients)), b.each, s.programs.CPU)
	case "cas":
		f, err = increments(ctx, []endpoint{to}, l.key(3, 0), w.clients, b.each)
	default:
		var t *tally
		f, t = traffic{to: to, clients: w.clients, request: func(c *client) error {
			if w.unlisted {
				return c.list(s.unlisted(), w.what, l.each)
			}
			return c.list(l.folder(0), w.what, l.each)
		}}.run(ctx, b.each)
		err = t.err()
	}
	f.load = 100 * (ownCPU() - used).Seconds() / time.Since(began).Seconds() /
		float64(runtime.NumCPU())
	return f, err
}

func ownCPU() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // it fails only for wrong arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// deliveries is watchers.deliver with new clients. Their first answers don't count.
func deliveries(ctx context.Context, target *watched, d time.Duration, cpu func() time.Duration) (figures, error) {
	w, err := startWatchers(ctx, target)
	defer w.stop()
	if err != nil {
		return figures{}, err
	}
	return w.deliver(ctx, target, d, cpu)
}

// deliver changes a target again as soon as all of its clients have the last change. It counts
// each client that gets a change. cpu returns the servers' CPU time so far.
func (w *watchers) deliver(
	ctx context.Context, target *watched, d time.Duration, cpu func() time.Duration,
) (figures, error) {
	w.forgetAnswers()
	writer, began, before := target.clients[0].client(ctx), time.Now(), cpu()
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
