//go:build linux

package main

import (
	"context"
	"slices"
	"strings"
	"time"
)

// hotKey has 16 clients read one key, and compares the bytes that its busiest replica sends with those of all three.
func (s *scale) hotKey(ctx context.Context) error {
	d, err := s.deploy(ctx, setup{})
	if err != nil {
		return err
	}
	writer := d.client(ctx)
	defer writer.close()
	if err := writer.putValue("hot", strings.Repeat("v", 10<<10), 0); err != nil {
		return err
	}
	before, err := d.metricByNode(ctx, bytesFromNode)
	if err != nil {
		return err
	}
	_, t := traffic{to: d.endpoint, clients: 16, request: func(c *client) error {
		_, err := c.entries("/v1/kv/hot", 1)
		return err
	}}.run(ctx, sized(s, 3*time.Second, time.Second))
	if err := t.err(); err != nil {
		return err
	}
	sent, err := d.metricByNode(ctx, bytesFromNode)
	if err != nil {
		return err
	}
	var total float64
	for i := range sent {
		sent[i] = (sent[i] - before[i]) / float64(t.answers())
		total += sent[i]
	}
	s.compare("GET of one key of 10 KiB, 16 clients: bytes from the busiest replica for each",
		size(slices.Max(sent)), "all three replicas", size(total))
	return nil
}
