//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"time"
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
	kinds, err := choose(requestKinds, s.kinds)
	if err != nil {
		return err
	}
	var t *target
	for _, kind := range kinds {
		if t == nil || t.stopped {
			l := folders(sized(s, 200, 12), sized(s, 1000, 50))
			d, err := s.deploy(ctx, setup{keys: l.keys, tokens: tokens})
			if err != nil {
				return err
			}
			t = &target{d, l, time.Now().UTC().Format(time.RFC3339Nano), l.unlisted()}
		}
		if err := cmp.Or(s.overloadWith(ctx, t, kind), ctx.Err()); err != nil {
			return fmt.Errorf("%s: %w", kind.name, err)
		}
	}
	return nil
}

// overloadWith finds how many clients saturate the cluster, and then sends ten times as many. At
// last it goes back to the saturating number, which shows whether the cluster has recovered.
func (s *scale) overloadWith(ctx context.Context, t *target, kind requestKind) error {
	var writes tally
	if kind.name == "watch" { // each watched folder changes up to 20 times a second
		defer traffic{to: t.endpoint, clients: watchedFolders, think: 50 * time.Millisecond,
			request: func(c *client) error { return c.put(t.key(readFolders+c.id, 0), rand.Uint64()) },
		}.start(ctx, &writes)()
	}
	step := sized(s, 800*time.Millisecond, 200*time.Millisecond)
	send := func(clients int, d time.Duration) (figures, *tally) {
		return traffic{to: t.endpoint, clients: clients, warmUp: d / 3,
			request: func(c *client) error { return kind.request(t, c) }}.run(ctx, d)
	}
	saturating, peak := saturate(sized(s, 384, 6), func(clients int) float64 {
		f, _ := send(clients, step)
		return f.rate
	})
	if err := t.gateways.resetPeak(); err != nil {
		return err
	}
	restarted, about := make(chan error, 1), kind.about
	switch s.during {
	case "restart":
		about += ", during a restart"
		go func() { restarted <- t.restartNode(ctx) }()
	case "join":
		about += ", during a join"
		restarted <- t.join(ctx)
	default:
		restarted <- nil
	}
	over, outcomes := send(10*saturating, 3*step)
	if err := <-restarted; err != nil {
		return err
	}
	memory := t.gateways.peak()
	pause(ctx, step/2)
	after, _ := send(saturating, step)
	peak = max(peak, after.rate) // caches may have been cold at first

	own := perSecond(over.rate)
	own.text += fmt.Sprintf(", p99 %s; %s; gateway %s; afterwards %s", duration(over.p99).text,
		outcomes.problems(), size(memory).text, perSecond(after.rate).text)
	if kind.name == "watch" {
		own.text += "; PUTs: " + writes.problems()
	}
	s.compare(fmt.Sprintf("%s, %s clients", about, number(10*saturating)), own,
		fmt.Sprintf("peak, from %d clients", saturating), perSecond(peak), "≥ 0.8")
	if s.during != "" || after.rate < peak/4 { // the next kind shall not inherit this one's trouble
		return t.stop()
	}
	return nil
}

// saturate tries 6, 24, 96 and more clients, until four times as many gain less than a fifth. It
// returns the number before that step, and the highest rate of all.
func saturate(most int, rateOf func(clients int) float64) (clients int, peak float64) {
	clients, peak = 6, rateOf(6)
	for ; 4*clients <= most; clients *= 4 {
		next := rateOf(4 * clients)
		if next <= 1.2*peak {
			return clients, max(peak, next)
		}
		peak = next
	}
	return clients, peak
}
