//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

// This file has the measurements of large-plans on small folders: whether a key's origin slows its later writes, and
// whether clients see a part of a folder that is being deleted.

func (s *scale) measureSmallFolders(ctx context.Context, build, label string) (err error) {
	d, err := s.deploy(ctx, setup{build: build})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.stop()) }()
	if err := s.comparePutRates(ctx, d, label); err != nil {
		return err
	}
	return s.countPartialFolders(ctx, d, label)
}

// comparePutRates overwrites keys of three origins in short turns, so that a change in the machine's speed hits all alike.
func (s *scale) comparePutRates(ctx context.Context, d *deployment, label string) error {
	keys := sized(s, 2000, 200) // more than an atomic undo can have
	created, imported, restored := layout{"put", padding, 1, keys}, layout{"imp", padding, 1, keys}, layout{"und", padding, 1, keys}
	if err := errors.Join(d.putKeys(ctx, created), d.importKeys(ctx, imported), d.putKeys(ctx, restored)); err != nil {
		return err
	}
	before := pointInTime(ctx)
	c := d.client(ctx)
	defer c.close()
	if err := c.deleteFolder(restored.folder(0)); err != nil {
		return err
	}
	if _, err := d.ringkv(ctx, "undo", "-yes", "-q", "-to="+before, restored.folder(0)); err != nil {
		return err
	}
	d.servers().Settle(ctx)
	var flags atomic.Uint64 // a PUT that changes nothing isn't stored
	rounds, err := inTurns([]layout{created, imported, restored}, sized(s, 36, 3), func(l layout) (figures, error) {
		f, seen := traffic{to: d.endpoint, clients: 32, warmUp: 20 * time.Millisecond,
			request: func(c *client) error { return c.put(l.nth(rand.N(keys)), flags.Add(1)) },
		}.run(ctx, sized(s, 100*time.Millisecond, time.Second))
		return f, seen.err()
	})
	if err != nil {
		return err
	}
	for i, origin := range []string{"an import", "an undo"} {
		var ratios []figures
		for round, f := range rounds[i+1] {
			ratios = append(ratios, figures{rate: f.rate / rounds[0][round].rate})
		}
		s.row(label+"PUTs to keys that "+origin+" has written", medianRate(rounds[i+1]).text,
			"keys that PUTs created: "+medianRate(rounds[0]).text, short(median(ratios, rate)))
	}
	return nil
}

// putKeys creates each key by a PUT.
func (d *deployment) putKeys(ctx context.Context, l layout) error {
	const clients = 32
	group, ctx := errgroup.WithContext(ctx)
	for first := range clients {
		group.Go(func() (err error) {
			c := d.client(ctx)
			defer c.close()
			for n := first; n < l.total() && err == nil; n += clients {
				err = c.put(l.nth(n), 0)
			}
			return err
		})
	}
	return group.Wait()
}

// countPartialFolders deletes folders of 1,000 keys, each beside a client that lists it and one that watches it.
func (s *scale) countPartialFolders(ctx context.Context, d *deployment, label string) error {
	l := layout{"gone", padding, sized(s, 10, 2), 1000}
	if err := d.importKeys(ctx, l); err != nil {
		return err
	}
	partial := 0
	var took []time.Duration
	for f := range l.folders {
		var sawPart atomic.Bool
		group, ctx := errgroup.WithContext(ctx)
		for _, blocks := range []bool{false, true} {
			c := d.client(ctx)
			if err := c.list(l.folder(f), "recurse", l.each); err != nil {
				c.close()
				return err
			}
			group.Go(func() error {
				defer c.close()
				return c.readUntilEmpty(l.folder(f), blocks, func(keys int) {
					if keys != l.each {
						sawPart.Store(true)
					}
				})
			})
		}
		group.Go(func() error {
			c, began := d.client(ctx), time.Now()
			defer c.close()
			err := c.deleteFolder(l.folder(f))
			took = append(took, time.Since(began))
			return err
		})
		if err := group.Wait(); err != nil {
			return err
		}
		if sawPart.Load() {
			partial++
		}
	}
	s.note(label+"`DELETE ?recurse` of 1,000 keys: runs in which a client saw a part; median time",
		fmt.Sprintf("%d of %d; %s", partial, l.folders,
			duration(time.Duration(median(took, func(d time.Duration) float64 { return float64(d) }))).text))
	return nil
}

// readUntilEmpty lists a folder again and again, by blocking queries if blocks is set, and reports each number of keys.
func (c *client) readUntilEmpty(folder string, blocks bool, saw func(keys int)) error {
	for {
		path := "/v1/kv/" + folder + "?recurse"
		if blocks {
			path += fmt.Sprint("&index=", c.index)
		}
		a, err := c.do("GET", path, "")
		if isNotFound(err) {
			return nil
		} else if err != nil {
			return err
		}
		saw(a.objects)
	}
}
