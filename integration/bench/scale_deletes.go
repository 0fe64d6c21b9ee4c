//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"ringkv/hashring/base/poll"
)

// This file measures DELETE ?recurse: of one large folder while other clients read it and its parent, and of many small ones.

// deletesParent holds the large folder, and a small one that stays.
const deletesParent = "teams/"

var staysBesideDeletion = layout{deletesParent + "live", padding, 1, 10}

// parentLists are the lists of deletesParent. Each fails if it shows a key of the deleted folder.
var parentLists = []struct {
	name    string
	request func(c *client) error
}{
	{"`?keys`", func(c *client) error { return c.list(deletesParent, "keys", staysBesideDeletion.each) }},
	{"`?recurse`", func(c *client) error { return c.list(deletesParent, "recurse", staysBesideDeletion.each) }},
	{"`/list/`", func(c *client) error {
		a, err := c.do("GET", "/list/"+deletesParent, "")
		if err == nil && (bytes.Contains(a.head, []byte("old0000")) || !bytes.Contains(a.head, []byte("live0000"))) {
			return wrongAnswer(a)
		}
		return err
	}},
}

func (s *scale) deletes(ctx context.Context) error {
	large := layout{deletesParent + "old", padding, 1, cmp.Or(s.keys, sized(s, 1_000_000, 5000))}
	for i, build := range s.builds() {
		if err := s.deleteLargeFolder(ctx, build, large, buildLabel(i)); err != nil {
			return err
		}
	}
	return s.compareSmallDeletes(ctx)
}

// deleteLargeFolder prints the rows of one build. A failed request of another client is an error only for -programs.
func (s *scale) deleteLargeFolder(ctx context.Context, build string, l layout, label string) (err error) {
	d, err := s.deploy(ctx, setup{build: build, sorted: true, keys: func(yield func(string) bool) {
		staysBesideDeletion.keys(yield)
		l.keys(yield)
	}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.stop()) }()
	beside := make([]tally, 1+len(parentLists))
	var response time.Duration
	stop := d.readBesideDeletion(ctx, l, &beside[0], beside[1:])
	swept, err := d.untilSwept(ctx, l.each, func() error {
		c, began := d.client(ctx), time.Now()
		defer c.close()
		err := c.deleteFolder(l.folder(0))
		response = time.Since(began)
		return err
	})
	stop()
	if err != nil {
		return err
	}
	s.note(fmt.Sprintf("%s`DELETE ?recurse` of %s keys: response", label, number(l.each)), duration(response).text)
	s.note(label+"until all nodes have written its tombstones", duration(swept).text)
	for i := range beside {
		what := "request for a key of the folder"
		if i > 0 {
			what = parentLists[i-1].name + " of the parent"
		}
		s.note(label+"meanwhile, the longest "+what,
			fmt.Sprintf("%s of %s; %s", duration(beside[i].percentile(100)).text, number(beside[i].answers()), beside[i].problems()))
		if build == s.programs {
			err = errors.Join(err, beside[i].err())
		}
	}
	return err
}

// readBesideDeletion has one client use the keys of a folder. Once that folder's first key is gone, each of parentLists gets a
// client, too. An earlier list would show all keys, and take long for that reason. stop waits for the requests in flight.
func (d *deployment) readBesideDeletion(ctx context.Context, l layout, keys *tally, lists []tally) (stop func()) {
	stopping, cancel := context.WithCancel(ctx)
	var clients sync.WaitGroup
	repeat := func(seen *tally, think time.Duration, request func(*client) error) {
		c := d.client(ctx)
		defer c.close()
		for isLast := false; !isLast; poll.Pause(stopping, think) {
			isLast = stopping.Err() != nil
			began := time.Now()
			if err := request(c); err != nil {
				seen.failed(ctx, err)
			} else {
				seen.answered(time.Since(began))
			}
		}
	}
	clients.Go(func() {
		repeat(keys, 5*time.Millisecond, func(c *client) error {
			method, path := "GET", "/v1/kv/"+l.nth(rand.N(l.each))
			if rand.N(2) == 0 { // no key has this index, so the write takes a ballot and changes nothing
				method, path = "PUT", path+"?cas=1"
			}
			if _, err := c.do(method, path, ""); !isNotFound(err) {
				return err
			}
			return nil
		})
	})
	clients.Go(func() {
		c := d.client(ctx)
		defer c.close()
		for stopping.Err() == nil {
			if _, err := c.do("GET", "/v1/kv/"+l.nth(0), ""); isNotFound(err) {
				break
			}
			poll.Pause(stopping, 10*time.Millisecond)
		}
		for i, list := range parentLists {
			clients.Go(func() { repeat(&lists[i], 500*time.Millisecond, list.request) })
		}
	})
	return func() {
		cancel()
		clients.Wait()
	}
}

// untilSwept runs what deletes so many keys, and returns the time until each of the three nodes has written their tombstones. Other
// clients may create keys meanwhile, or the nodes may collect older tombstones, but not both.
func (d *deployment) untilSwept(ctx context.Context, deleted int, remove func() error) (time.Duration, error) {
	counts := func() (keys, tombstones []float64, _ error) {
		keys, keysErr := d.metricByNode(ctx, "ringkv_store_keys")
		tombstones, tombstonesErr := d.metricByNode(ctx, "ringkv_store_tombstones")
		return keys, tombstones, errors.Join(keysErr, tombstonesErr)
	}
	keysBefore, tombstonesBefore, err := counts()
	if err != nil {
		return 0, err
	}
	began := time.Now()
	if err := remove(); err != nil {
		return 0, err
	}
	err = d.servers().await(ctx, "the nodes have written the tombstones", 100*time.Millisecond, func() error {
		keys, tombstones, err := counts()
		if err != nil {
			return err
		}
		for i := range keys {
			if written := max(keysBefore[i]-keys[i], tombstones[i]-tombstonesBefore[i]); int(written) < deleted {
				return fmt.Errorf("node %d has written %.0f of %d", i+1, written, deleted)
			}
		}
		return nil
	})
	return time.Since(began), err
}

// compareSmallDeletes prints the servers' CPU time for the deletion of 500 keys, without their idle work.
func (s *scale) compareSmallDeletes(ctx context.Context) error {
	const eachRound = 8
	rounds := sized(s, 7, 1)
	l := folders(rounds*eachRound, 500)
	var all []*deployment
	for _, build := range s.builds() {
		d, err := s.deploy(ctx, setup{build: build, keys: l.keys, sorted: true})
		if err != nil {
			return err
		}
		all = append(all, d)
	}
	next := map[*deployment]int{}
	results, err := inTurns(all, rounds, func(d *deployment) (figures, error) {
		c := d.client(ctx)
		defer c.close()
		cpu, err := d.servers().CPUOf(ctx, 1, func() error {
			defer poll.Pause(ctx, 300*time.Millisecond) // the nodes write the tombstones after the response
			for range eachRound {
				if err := c.deleteFolder(l.folder(next[d])); err != nil {
					return err
				}
				next[d]++
			}
			return nil
		})
		return figures{cpu: cpu / eachRound}, err
	})
	if err != nil {
		return err
	}
	var cpu []quantity
	for i, d := range all {
		left, err := d.countKeys(ctx, l.root)
		if err := cmp.Or(err, expect(left, 0)); err != nil {
			return fmt.Errorf("count the keys after their deletion: %w", err)
		}
		cpu = append(cpu, medianCPU(results[i]))
	}
	s.compareBuilds("`DELETE ?recurse` of 500 keys: CPU", cpu)
	return nil
}
