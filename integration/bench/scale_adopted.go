//go:build linux

package main

import (
	"context"
	"fmt"

	"ringkv/deploy/process"
)

// adopted compares the requests to nodes for keys of an adopted folder with those for keys that -from-consul doesn't
// name, at the same gateway.
func (s *scale) adopted(ctx context.Context) error {
	const folder = "app/"
	d, c, err := s.deployCounted(ctx, 3, "-from-consul="+folder)
	if err != nil {
		return err
	}
	if err := process.Await(ctx, "the gateway has recorded -from-consul", func(ctx context.Context) error {
		_, err := d.ringkv(ctx, "folders")
		return err
	}, d.servers()...); err != nil {
		return err
	}
	if _, err := d.ringkv(ctx, "adopt", "-yes", folder); err != nil {
		return err
	}
	c.clients = c.clients[:1] // concurrent requests would share their reads of the table of folders
	keys := sized(s, 1000, 100)
	inside, outside := newKeyspace(folder, keys), newKeyspace("other/", keys)
	for _, op := range countedOperations[:2] {
		var requests []quantity
		for _, k := range []*keyspace{inside, outside} {
			l, err := c.count(ctx, keys, func(ask asker, i int) error { return op.send(k, ask, i) })
			if err != nil {
				return fmt.Errorf("%s below %s: %w", op.name, k.root, err)
			}
			requests = append(requests, quantity{l.total, short(l.total)})
		}
		s.compare("requests to nodes for a "+op.name+" in an adopted folder", requests[0],
			"outside `-from-consul`", requests[1])
	}
	return nil
}
