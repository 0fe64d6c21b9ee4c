//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// generate runs wrk or etcdload for as long as a measurement takes. Each request must succeed.
func (b *bench) generate(ctx context.Context, s system, url string, w workload) (figures, error) {
	clients, keys, bytes := strconv.Itoa(w.clients), strconv.Itoa(b.keysOf(w.bytes)), strconv.Itoa(w.bytes)
	cmd := exec.CommandContext(ctx, "wrk", "-t", strconv.Itoa(min(2, w.clients)), "-c", clients,
		"-d", fmt.Sprintf("%.0fs", max(1, b.each.Seconds())), "--timeout", "10s",
		"-s", "integration/bench/kv.lua", url, "--", w.what, keys, bytes)
	if w.consistent {
		cmd.Args = append(cmd.Args, "&consistent")
	}
	cmd.Env = append(cmd.Environ(), "CONNECTIONS="+clients, "READ_TOKEN="+s.tokens.reader, "WRITE_TOKEN="+s.tokens.writer)
	if s.grpc {
		if w.usesFolders() {
			keys = strconv.Itoa(b.folders(w.bytes).each)
		}
		connections := "1"
		if s.apart {
			connections = clients
		}
		cmd = exec.CommandContext(ctx, "bin/etcdload", "-connections", connections,
			"-clients", clients, "-for", b.each.String(), "-what", w.what, "-keys", keys,
			"-bytes", bytes, url)
		cmd.Stdin = strings.NewReader(strings.Join(b.subjects(w), "\n"))
	}
	var complaints strings.Builder
	output := &meteredOutput{servers: s.programs}
	cmd.Stdout, cmd.Stderr = output, &complaints
	start := time.Now()
	if err := cmd.Run(); err != nil {
		return figures{}, fmt.Errorf("%s: %w: %s", cmd.Args[0], err, complaints.String())
	}
	f, err := parse(output.text, output.last-output.first)
	used := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	f.load = 100 * used.Seconds() / time.Since(start).Seconds() / float64(runtime.NumCPU())
	return f, err
}

// A meteredOutput notes the servers' CPU time at a program's first and last output. etcdload prints a line once its
// watches are set up, so that they don't count.
type meteredOutput struct {
	servers     pids
	text        []byte
	first, last time.Duration
}

func (o *meteredOutput) Write(p []byte) (int, error) {
	if o.last = o.servers.CPU(); o.text == nil {
		o.first = o.last
	}
	o.text = append(o.text, p...)
	return len(p), nil
}

// errErrorStatus is for responses with a status of 400 or more. wrk could tell them apart only by passing each response to
// its script, which would take CPU time from the servers.
var errErrorStatus = errors.New("wrk got an error status, such as 403")

// parse reads the line of JSON that wrk's script or etcdload prints last. cpu is what all requests took.
func parse(output []byte, cpu time.Duration) (figures, error) {
	output = bytes.TrimSpace(output)
	var seen struct{ Requests, Micros, P50, P99, Failed, ErrorStatuses int64 }
	if err := json.Unmarshal(output[bytes.LastIndexByte(output, '\n')+1:], &seen); err != nil {
		return figures{}, fmt.Errorf("there are no figures but %q: %w", output, err)
	}
	if seen.ErrorStatuses > 0 {
		return figures{}, fmt.Errorf("%w, for %d of %d requests", errErrorStatus, seen.ErrorStatuses, seen.Requests)
	}
	if seen.Failed > 0 || seen.Requests == 0 || seen.Micros == 0 {
		return figures{}, fmt.Errorf("%d of %d requests failed", seen.Failed, seen.Requests)
	}
	return figures{
		rate: float64(seen.Requests) / (float64(seen.Micros) / 1e6),
		cpu:  cpu / time.Duration(seen.Requests),
		p50:  time.Duration(seen.P50) * time.Microsecond,
		p99:  time.Duration(seen.P99) * time.Microsecond,
	}, nil
}

// wrkKey is the name of a key in kv.lua. They are counted from 1.
func wrkKey(size, i int) string { return fmt.Sprintf("%d-%09d", size, i) }

// fill writes all keys of one size, or those in folders, for the reads to find.
func (b *bench) fill(ctx context.Context, size int) error {
	l := b.folders(size)
	keys, name, value := l.total(), l.nth, value
	if size == inLargeFolder { // nth scatters keys only among several folders
		shuffled := slices.Collect(l.shuffled)
		name = func(i int) string { return shuffled[i] }
	} else if size != inFolders {
		keys, value = b.keysOf(size), strings.Repeat("v", size)
		name = func(i int) string { return wrkKey(size, i+1) }
	}
	for _, s := range b.systems {
		if s.variant {
			continue
		}
		at, err := b.await(ctx, s)
		if err != nil {
			return err
		}
		_, writer, err := s.endpoints(at)
		if err != nil {
			return err
		}
		fmt.Printf("writing %d keys of %d B to %s\n", keys, len(value), s.name)
		const clients = 64
		group, ctx := errgroup.WithContext(ctx)
		for first := range clients {
			group.Go(func() (err error) {
				c := writer.client(ctx)
				c.timeout = 10 * time.Second
				defer c.close()
				for i := first; i < keys && err == nil; i += clients {
					err = s.put(c, name(i), value)
				}
				return err
			})
		}
		if err := group.Wait(); err != nil {
			return fmt.Errorf("write the keys of %s: %w", s.name, err)
		}
	}
	return nil
}

func (s system) put(c *client, key, value string) error {
	if s.grpc {
		return c.expectBody("POST", "/v3/kv/put", fmt.Sprintf(`{"key":%q,"value":%q}`, inBase64(key), inBase64(value)), "revision")
	}
	return expectTrue(c.do("PUT", "/v1/kv/"+key, value))
}
