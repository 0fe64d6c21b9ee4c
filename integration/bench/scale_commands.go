//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"ringkv/hashring/base/poll"
)

// diff asks what has changed in the whole store, where one key has.
func (s *scale) diff(ctx context.Context) error {
	const what = "`ringkv diff` with one changed key"
	return s.atTenTimes(ctx, what, func(d *deployment, l layout) (quantity, error) {
		c, key := d.client(ctx), l.key(l.folders/2, l.each/2)
		defer c.close()
		since := time.Now().UTC().Format(time.RFC3339Nano)
		poll.Pause(ctx, 10*time.Millisecond)
		if _, err := c.do("PUT", "/v1/kv/"+key, "changed"); err != nil {
			return quantity{}, err
		}
		return d.cpuOf(ctx, 20, func() error {
			a, err := d.ringkv(ctx, "diff", "-since="+since)
			if err == nil && (!bytes.Contains(a.head, []byte(key)) ||
				bytes.Count(a.head, []byte(l.root)) != 1) {
				err = fmt.Errorf("ringkv diff printed %q, want only %s", a.head, key)
			}
			return err
		})
	})
}

// du compares adding up the sizes of all folders with exporting them.
func (s *scale) du(ctx context.Context) error {
	l := folders(10, sized(s, 20_000, 200))
	d, err := s.deploy(ctx, setup{keys: l.keys, sorted: true})
	if err != nil {
		return err
	}
	export, err := d.cpuOf(ctx, 3, func() error {
		a, err := d.ringkv(ctx, "export")
		return cmp.Or(err, expect(a.lines, l.total()))
	})
	if err != nil {
		return err
	}
	du, err := d.cpuOf(ctx, 3, func() error {
		a, err := d.ringkv(ctx, "du")
		want := fmt.Sprint(l.each, l.each*len(value), " ", l.folder(0))
		if got := strings.Join(strings.Fields(string(a.head)), " "); !strings.HasPrefix(got, want) {
			return cmp.Or(err, fmt.Errorf("ringkv du printed %q, want %q first", got, want))
		}
		return cmp.Or(err, expect(a.lines, l.folders))
	})
	if err == nil {
		s.compare(fmt.Sprintf("`ringkv du` of %s keys: CPU", number(l.total())), du, "export", export)
	}
	return err
}

// deleteFolder compares deleting a folder with importing it, where round trips are what counts.
func (s *scale) deleteFolder(ctx context.Context) error {
	l := folders(1, sized(s, 10_000, 300))
	d, err := s.deploy(ctx, setup{roundTrip: 4 * time.Millisecond})
	if err != nil {
		return err
	}
	file := filepath.Join(d.dir, "keys.jsonl")
	if err := l.writeExport(file); err != nil {
		return err
	}
	began := time.Now()
	if _, err := d.ringkv(ctx, "import", file); err != nil {
		return err
	}
	imported := time.Since(began)
	c := d.client(ctx)
	defer c.close()
	if err := c.list(l.folder(0), "keys", l.each); err != nil {
		return fmt.Errorf("after the import: %w", err)
	}
	d.servers().Settle(ctx)
	began = time.Now()
	if _, err := c.do("DELETE", "/v1/kv/"+l.folder(0)+"?recurse", ""); err != nil {
		return err
	}
	deleted := time.Since(began)
	a, err := c.do("GET", "/export", "")
	if err = cmp.Or(err, expect(a.lines, 0)); err != nil {
		return errors.Join(errors.New("the store isn't empty after the DELETE"), err)
	}
	s.compare(fmt.Sprintf("`DELETE ?recurse` of %s keys at 4 ms a round trip: time", number(l.each)),
		duration(deleted), "import", duration(imported))
	return nil
}
