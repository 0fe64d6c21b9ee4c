//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/hashring/base/poll"
)

// A target is the cluster that is overloaded, and its keys.
type target struct {
	*deployment
	layout
	past     string // a time since which nothing has changed in the folders for reading
	unlisted func() string
}

// Each use has folders of its own, so that what one kind writes doesn't change what another reads.
const (
	readFolders    = 4 // the first ones
	watchedFolders = 4 // the next ones
	writtenFolder  = readFolders + watchedFolders
)

func (t *target) anyFolder() string { return t.folder(rand.IntN(readFolders)) }
func (t *target) anyKey() string    { return t.key(rand.IntN(readFolders), rand.IntN(t.each)) }

// lines reads an answer with a line for each key of a folder.
func (t *target) lines(c *client, path string) error {
	a, err := c.do("GET", path, "")
	return cmp.Or(err, expect(a.lines, t.each))
}

// A requestKind is one row of the overload scenarios.
type requestKind struct {
	name, about string
	request     func(*target, *client) error
}

func (k requestKind) String() string { return k.name }

var requestKinds = []requestKind{
	{"get", "GET", func(t *target, c *client) error {
		_, err := c.entries("/v1/kv/"+t.anyKey(), 1)
		return err
	}},
	{"put", "PUT", func(t *target, c *client) error {
		return c.put(t.key(writtenFolder+rand.IntN(4), rand.IntN(t.each)), rand.Uint64())
	}},
	{"cas", "GET and `?cas`, a key each", func(t *target, c *client) error {
		_, err := c.increment(t.key(writtenFolder+c.id/t.each%4, c.id%t.each))
		return err
	}},
	{"contended", "GET and `?cas`, all on one key", func(t *target, c *client) error {
		_, err := c.increment(t.key(writtenFolder, 0))
		return err
	}},
	{"keys", "`?keys`, first time", func(t *target, c *client) error {
		return c.list(t.unlisted(), "keys", t.each)
	}},
	{"recurse", "`?recurse`, first time", func(t *target, c *client) error {
		return c.list(t.unlisted(), "recurse", t.each)
	}},
	{"repeated", "`?recurse`, repeated", func(t *target, c *client) error {
		return c.list(t.anyFolder(), "recurse", t.each)
	}},
	{"watch", "watches of folders", func(t *target, c *client) error {
		_, err := c.watch("/v1/kv/"+t.folder(readFolders+c.id%watchedFolders)+"?recurse", t.each)
		return err
	}},
	{"at", "`/at/` of a key", func(t *target, c *client) error {
		_, err := c.entries("/at/"+t.past+"/v1/kv/"+t.anyKey(), 1)
		return err
	}},
	{"at-list", "`/at/` of a folder", func(t *target, c *client) error {
		_, err := c.entries("/at/"+t.past+"/v1/kv/"+t.anyFolder()+"?recurse", t.each)
		return err
	}},
	{"log", "`/log/` of a folder", func(t *target, c *client) error {
		return t.lines(c, "/log/"+t.anyFolder()+"?since="+t.past)
	}},
	{"export", "export of a folder", func(t *target, c *client) error {
		return t.lines(c, "/export?prefix="+t.anyFolder())
	}},
}

func (s *scale) overload(ctx context.Context) error           { return s.overloadAll(ctx, false) }
func (s *scale) overloadWithTokens(ctx context.Context) error { return s.overloadAll(ctx, true) }

func (s *scale) overloadAll(ctx context.Context, tokens bool) error {
	o := &overload{scale: s, tokens: tokens, step: sized(s, 800*time.Millisecond, 200*time.Millisecond)}
	for _, o.kind = range s.requests {
		if err := cmp.Or(o.run(ctx), ctx.Err()); err != nil {
			return fmt.Errorf("%s: %w", o.kind.name, err)
		}
	}
	s.summary("the gateway's highest peak memory, of all kinds of request", size(o.highestMemory).text)
	return nil
}

// An overload measures one kind of request after the other.
type overload struct {
	*scale
	tokens bool
	step   time.Duration // duration of the shortest measurement
	kind   requestKind
	target *target // nil before the first measurement
	writes *tally  // outcomes of the PUTs that change the watched folders

	highestMemory float64 // the gateway's peak in bytes, over all kinds so far
}

// run finds how many clients saturate the cluster, and compares ten times as many with the number
// that gets the most answers.
func (o *overload) run(ctx context.Context) error {
	o.writes = new(tally)
	saturating, best, err := saturate(sized(o.scale, 384, 6), func(clients int) (float64, error) {
		f, err := o.send(ctx, clients, o.step, "", new(tally))
		return f.rate, err
	})
	if err == nil {
		err = o.target.gateways.ResetPeak()
	}
	if err != nil {
		return err
	}
	// The peak is measured again, in turns with the overload: the highest of several noisy rates is
	// too high. The last turn also shows whether the cluster has recovered.
	turns, about := []int{best, 10 * saturating, best, 10 * saturating, best}, ""
	peakTime, overloadTime := o.step, 3*o.step
	if o.during != "" {
		turns, about, peakTime = turns[:4], ", during a "+o.during, overloadTime
	}
	if o.during == "join" { // requests take seconds then, and most of them must end in the time
		turns, peakTime, overloadTime = turns[:2], 9*o.step, 9*o.step
	}
	var peaks, overloads []float64
	var outcomes tally
	var memory float64
	for i, clients := range turns {
		into, rates, d := new(tally), &peaks, peakTime
		if i%2 == 1 {
			into, rates, d = &outcomes, &overloads, overloadTime
		}
		f, err := o.send(ctx, clients, d, o.during, into)
		if err != nil {
			return err
		}
		*rates, memory = append(*rates, f.rate), max(memory, o.target.gateways.Peak())
		if o.during == "join" { // the next measurement needs three nodes again
			err = o.target.stop()
		} else if o.during == "restart" {
			err = o.target.awaitHealthy(ctx)
		}
		if err != nil {
			return err
		}
		poll.Pause(ctx, o.step/4)
	}

	o.highestMemory = max(o.highestMemory, memory)
	own := withSpread(mean(overloads), overloads, perSecond)
	own.text += fmt.Sprintf(", p99 %s; %s; gateway %s", duration(outcomes.percentile(99)).text,
		outcomes.problems(), size(memory).text)
	if o.during == "" {
		own.text += "; afterwards " + perSecond(peaks[len(peaks)-1]).text
	}
	if o.kind.name == "watch" {
		own.text += "; PUTs: " + o.writes.problems()
	}
	o.compare(fmt.Sprintf("%s%s, %s clients", o.kind.about, about, number(10*saturating)), own,
		fmt.Sprintf("%d clients", best), withSpread(mean(peaks), peaks, perSecond))
	return nil
}

// send has clients send requests for some time after a warm-up, and adds their outcomes to a tally.
// event is "join", "restart" or empty. send starts a cluster if there is none.
func (o *overload) send(ctx context.Context, clients int, d time.Duration, event string, into *tally) (
	f figures, err error,
) {
	if o.target == nil || o.target.stopped {
		l := folders(sized(o.scale, 200, 12), sized(o.scale, 1000, 50))
		cluster, err := o.deploy(ctx, setup{keys: l.keys, tokens: o.tokens})
		if err != nil {
			return f, err
		}
		o.target = &target{cluster, l, time.Now().UTC().Format(time.RFC3339Nano), l.unlisted()}
	}
	t := o.target
	if o.kind.name == "watch" { // each watched folder changes up to 20 times a second
		defer traffic{to: t.endpoint, clients: watchedFolders, think: 50 * time.Millisecond,
			request: func(c *client) error { return c.put(t.key(readFolders+c.id, 0), rand.Uint64()) },
		}.start(ctx, o.writes)()
	}
	load := traffic{to: t.endpoint, clients: clients,
		request: func(c *client) error { return o.kind.request(t, c) }}
	if event == "" {
		load.warmUp = min(d/3, o.step)
		return load.runInto(ctx, d, into), nil
	}
	// The event meets clients that are already running. If they began with it, the queue that they
	// first fill would count as lost throughput.
	defer load.start(ctx, into)()
	poll.Pause(ctx, 2*o.step)
	var restart errgroup.Group
	if event == "restart" {
		restart.Go(func() error { return t.restartNode(ctx) })
	} else if err := t.join(ctx); err != nil {
		return f, err
	}
	began, earlier := time.Now(), into.answers()
	poll.Pause(ctx, d)
	f.rate = float64(into.answers()-earlier) / time.Since(began).Seconds()
	return f, restart.Wait()
}

// saturate tries 6, 24, 96 and more clients, up to most. It returns the lowest number that gets
// within a fifth of the highest rate, and the number that gets that rate.
func saturate(most int, rateOf func(clients int) (float64, error)) (saturating, best int, err error) {
	rates := map[int]float64{}
	best = 6
	for clients := 6; clients <= most; clients *= 4 {
		if rates[clients], err = rateOf(clients); err != nil {
			return 0, 0, err
		}
		if rates[clients] > rates[best] {
			best = clients
		}
	}
	for saturating = 6; 1.2*rates[saturating] < rates[best]; {
		saturating *= 4
	}
	return saturating, best, nil
}

func mean(values []float64) (sum float64) {
	for _, v := range values {
		sum += v
	}
	return sum / float64(len(values))
}
