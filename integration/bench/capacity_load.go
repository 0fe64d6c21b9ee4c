//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"ringkv/hashring/base/poll"
)

const repeatedFolders = 40

// A capacityKind is one row of the table of capacity.
type capacityKind struct {
	name, title string // the name is one of -kinds
	operation   string // get, put or list
	subject     func(*quotaCluster) string
}

const firstLists, repeatedLists = "recurse", "repeated"

// capacityKinds are in the order in which they run. Repeated lists come last, since they leave cached folders behind.
var capacityKinds = []capacityKind{
	{"get", "GET", "get", (*quotaCluster).anyKey},
	{"put", "PUT", "put", (*quotaCluster).anyKey},
	{firstLists, "First list, one of 10,000 folders", "list", (*quotaCluster).nextUnlisted},
	{repeatedLists, "Repeated list, one of 40 folders", "list",
		func(q *quotaCluster) string { return q.folder(rand.IntN(repeatedFolders)) }},
}

func (k capacityKind) String() string { return k.name }

func (q *quotaCluster) anyKey() string { return q.nth(rand.IntN(q.total())) }

// An asker sends a request to a gateway, as client.do does.
type asker func(method, path, body string) (answer, error)

// send sends one request, and checks the answer. Each PUT has another value, or Consul would skip it.
func (k capacityKind) send(q *quotaCluster, ask asker) error {
	subject := k.subject(q)
	path, entries := "/v1/kv/"+subject, 1
	switch k.operation {
	case "put":
		return expectTrue(ask("PUT", path, fmt.Sprintf("%s%016x", value[16:], rand.Uint64())))
	case "list":
		path, entries = path+"?recurse", q.each
	}
	a, err := ask("GET", path, "")
	if err == nil && !(bytes.Contains(a.head, []byte(subject)) && bytes.Contains(a.head, []byte(encodedValue[:100]))) {
		return wrongAnswer(a)
	}
	return cmp.Or(err, expect(a.objects, entries))
}

// A quotaLoad is clients that send one kind of request to a cluster, with the rounds that were measured.
type quotaLoad struct {
	cluster    *quotaCluster
	kind       capacityKind
	clients    int
	leaderOnly bool
	rounds     []round
}

// A round is one measurement of a load. Shares are between 0 and 1.
type round struct {
	rate, unanswered float64 // requests a second with a correct answer; those that failed or were refused
	cpu              float64 // the servers' µs for each answer
	used, busiest    float64 // shares of the quota: the mean of all servers, and the highest
	idle, generator  float64 // shares of the machine
}

func (l *quotaLoad) rate() float64 { return median(l.rounds, func(r round) float64 { return r.rate }) }
func (l *quotaLoad) cpu() float64  { return median(l.rounds, func(r round) float64 { return r.cpu }) }

// A generator is the running clients of a load.
type generator struct {
	pid    int
	counts func() (answered, unanswered int, err error) // so far. A wrong answer is an error
	stop   func()
}

func (l *quotaLoad) start(ctx context.Context) (generator, error) {
	q, addrs := l.cluster, l.cluster.addrs
	if l.leaderOnly {
		if err := q.awaitLeader(ctx); err != nil {
			return generator{}, err
		}
		addrs = []string{q.addr}
	}
	if q.grpc {
		return l.startEtcdload(ctx, addrs)
	}
	t := new(tally)
	stop := traffic{clients: l.clients, request: func(c *client) error {
		c.addr = addrs[c.id%len(addrs)]
		return l.kind.send(q, c.do)
	}}.start(ctx, t)
	return generator{os.Getpid(), t.counts, stop}, nil
}

// startEtcdload starts clients that share one connection to each of addrs.
func (l *quotaLoad) startEtcdload(ctx context.Context, addrs []string) (generator, error) {
	cmd := exec.CommandContext(ctx, "bin/etcdload", append([]string{"-steady", "-what=" + l.kind.operation,
		fmt.Sprint("-clients=", l.clients), fmt.Sprint("-keys=", l.cluster.each)}, addrs...)...)
	cmd.Stderr = os.Stderr
	input, inErr := cmd.StdinPipe()
	output, outErr := cmd.StdoutPipe()
	if err := cmp.Or(inErr, outErr); err != nil {
		return generator{}, err
	}
	if err := cmd.Start(); err != nil {
		return generator{}, err
	}
	subjects := make([]string, l.cluster.total())
	for i := range subjects {
		subjects[i] = l.kind.subject(l.cluster)
	}
	_, _ = fmt.Fprintln(input, strings.Join(subjects, " ")) // if the program has ended, counts says so
	counts := func() (answered, unanswered int, err error) {
		if _, err = fmt.Fprintln(input); err == nil {
			_, err = fmt.Fscanln(output, &answered, &unanswered)
		}
		if err != nil {
			err = fmt.Errorf("etcdload has ended: %w", err)
		}
		return answered, unanswered, err
	}
	return generator{cmd.Process.Pid, counts, func() { _, _ = input.Close(), cmd.Wait() }}, nil
}

// during calls observe while the load is steady: after half a second and two requests for each client, or after five
// seconds. Then it waits until the servers have worked off the requests that the clients have left behind.
func (l *quotaLoad) during(ctx context.Context, observe func(generator) error) error {
	g, err := l.start(ctx)
	if err != nil {
		return err
	}
	for step, answered := 0, 0; err == nil && step < 50 && (step < 5 || answered < 2*l.clients); step++ {
		poll.Pause(ctx, 100*time.Millisecond)
		answered, _, err = g.counts()
	}
	if err == nil {
		err = observe(g)
	}
	g.stop()
	servers := l.cluster.programs
	for range 30 {
		if servers.cores(ctx, 2*quotaPeriod) < 0.6*quotaCores*float64(len(servers)) {
			break
		}
	}
	return cmp.Or(ctx.Err(), err)
}

// measure adds a round.
func (l *quotaLoad) measure(ctx context.Context, d time.Duration) error {
	return l.during(ctx, func(g generator) error {
		before, err := g.read(l.cluster.programs)
		if err != nil {
			return err
		}
		poll.Pause(ctx, d)
		after, err := g.read(l.cluster.programs)
		l.rounds = append(l.rounds, after.since(before))
		return err
	})
}

// A reading is all counters at one time.
type reading struct {
	at                   time.Time
	answered, unanswered int
	servers              []time.Duration // CPU time, as are the next two
	generator, idle      time.Duration
	cpus                 int
}

func (g generator) read(servers pids) (r reading, err error) {
	r.answered, r.unanswered, err = g.counts()
	r.at, r.generator = time.Now(), pids{g.pid}.CPU()
	for _, pid := range servers {
		r.servers = append(r.servers, pids{pid}.CPU())
	}
	stat, readErr := os.ReadFile("/proc/stat")
	var busy, idle, waiting time.Duration // in hundredths of a second
	_, scanErr := fmt.Sscanf(string(stat), "cpu %d %d %d %d %d", &busy, &busy, &busy, &idle, &waiting)
	r.idle, r.cpus = (idle+waiting)*10*time.Millisecond, bytes.Count(stat, []byte("\ncpu"))
	return r, errors.Join(err, readErr, scanErr)
}

func (r reading) since(before reading) round {
	seconds, answers := r.at.Sub(before.at).Seconds(), float64(r.answered-before.answered)
	var each []float64
	var total float64
	for i, cpu := range r.servers {
		each = append(each, (cpu - before.servers[i]).Seconds())
		total += each[i]
	}
	return round{
		rate:       answers / seconds,
		unanswered: float64(r.unanswered-before.unanswered) / seconds,
		cpu:        1e6 * total / max(1, answers),
		used:       total / float64(len(each)) / seconds / quotaCores,
		busiest:    slices.Max(each) / seconds / quotaCores,
		idle:       (r.idle - before.idle).Seconds() / seconds / float64(r.cpus),
		generator:  (r.generator - before.generator).Seconds() / seconds / float64(r.cpus),
	}
}
