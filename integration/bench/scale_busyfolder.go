//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"ringkv/hashring/base/poll"
)

// busyFolder has one client watch a key that changes 20 times a second, and then a folder that does. It counts the
// socket writes of the client's gateway to the nodes. The changes go through another gateway.
func (s *scale) busyFolder(ctx context.Context) error {
	d, err := s.deployNodes(ctx, make([]string, sized(s, 9, 4)))
	if err != nil {
		return err
	}
	gateways, err := d.growGateways(ctx, 2)
	if err != nil {
		return err
	}
	l, writer := folders(2, 1), gateways[1].client(ctx)
	defer writer.close()
	if err := cmp.Or(writer.put(l.key(0, 0), 0), writer.put(l.key(1, 0), 0)); err != nil {
		return err
	}
	changes := sized(s, 160, 20)
	measure := func(target *watched) (quantity, error) {
		w, err := startWatchers(ctx, target)
		defer w.stop()
		if err != nil {
			return quantity{}, err
		}
		const messages = "ringkv_wire_client_writes_total"
		before, err := d.metric(ctx, messages)
		for i, began := 1, time.Now(); i <= changes && err == nil; i++ {
			err = writer.put(target.key, uint64(i)) // the same value with the same flags would be no change
			poll.Pause(ctx, time.Until(began.Add(time.Duration(i)*50*time.Millisecond)))
		}
		if err != nil {
			return quantity{}, err
		}
		after, err := d.metric(ctx, messages)
		if err := cmp.Or(err, w.changeAndAwait(ctx, writer, target)); err != nil {
			return quantity{}, err
		}
		each := (after - before) / float64(changes)
		return quantity{each, short(each)}, nil
	}
	key, err := measure(watchedKey(l.key(0, 0), d.endpoint, 1))
	if err != nil {
		return err
	}
	folder, err := measure(l.watched(1, []endpoint{d.endpoint}))
	if err != nil {
		return err
	}
	s.compare(fmt.Sprintf("a watched folder changes 20 times a second, %d nodes: messages to them for each change",
		len(d.nodes)), folder, "a watched key", key)
	return nil
}

// changeAndAwait changes a target, and fails unless all of its clients get the change.
func (w *watchers) changeAndAwait(ctx context.Context, writer *client, target *watched) error {
	if err := w.change(writer, target); err != nil {
		return err
	}
	if missed := w.await(ctx, 10*time.Second); missed > 0 {
		return fmt.Errorf("%d clients have missed a change of %s: %s", missed, target.key, w.problems())
	}
	return nil
}
