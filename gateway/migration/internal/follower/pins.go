package follower

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file records -consul-keys in the ownership table, so that no lock can be taken in both stores. Each gateway
// adds the entries of its flag as pins, and all other nodes and gateways refuse those keys under /v1/. Once no
// running gateway has a pin in its flag, a gateway can end the pin by DropPins.

// addPins adds the entries of this gateway's -consul-keys to the ownership table as pins, unless t has them all.
func (f *Follower) addPins(ctx context.Context, t *ownership.Table) error {
	if len(f.Flags.ConsulKeys.Without(t.Pins)) == 0 || t.IsForeign() {
		return nil
	}
	_, err := f.Edit(ctx, func(t *ownership.Table) bool {
		missing := f.Flags.ConsulKeys.Without(t.Pins)
		t.Pins = append(t.Pins, missing...)
		return len(missing) > 0
	})
	if err != nil {
		return fmt.Errorf("enter -consul-keys into the table of folders: %w", err)
	}
	return nil
}

// DropPins ends the pins of the ownership table that this gateway's -consul-keys lacks, provided that all running
// gateways have the same flags. The table keeps them as former pins. DropPins tries at most once in ConsulInterval,
// and reports no error: it returns the current view, which shows whether the pins have ended. A gateway that starts
// meanwhile sees the change, and adds its pins again.
func (f *Follower) DropPins(ctx context.Context) *ownership.View {
	if f.hasPinsToDrop() && f.droppingPins.Acquire(ctx, 1) == nil {
		defer f.droppingPins.Release(1)
		f.dropPinsLocked(ctx)
	}
	return f.Current()
}

// TryDropPins is like DropPins, but doesn't wait for another call that is asking Consul at the moment.
func (f *Follower) TryDropPins(ctx context.Context) *ownership.View {
	if f.hasPinsToDrop() && f.droppingPins.TryAcquire(1) {
		defer f.droppingPins.Release(1)
		f.dropPinsLocked(ctx)
	}
	return f.Current()
}

// hasPinsToDrop reports whether the ownership table has pins that this gateway's -consul-keys lacks. It is always
// false on a node, which never ends a pin: even if no running gateway has the pin, the gateways may only be
// restarting.
func (f *Follower) hasPinsToDrop() bool { return !f.IsNode && len(f.Current().PinsElsewhere()) > 0 }

// dropPinsLocked does the work of DropPins, unless the last try was less than ConsulInterval ago. The caller holds
// droppingPins.
func (f *Follower) dropPinsLocked(ctx context.Context) {
	if time.Since(f.dropPinsAt) < ConsulInterval {
		return
	}
	defer func() { f.dropPinsAt = time.Now() }()
	if !f.gatewaysHaveSameFlags(ctx) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, ConsulInterval)
	defer cancel()
	var ended ownership.Patterns
	_, err := f.Edit(ctx, func(t *ownership.Table) bool {
		ended = t.Pins.Without(f.Flags.ConsulKeys)
		t.EndPins(ended, f.Router.Now())
		t.Pins = f.Flags.ConsulKeys
		return len(ended) > 0
	})
	if err == nil && len(ended) > 0 {
		f.Log.Warn("prefixes or suffixes were removed from -consul-keys, so clients now see ringkv's copies of "+
			"those keys, which may be old: import Consul's keys if they are needed", "entries", ended)
	}
	_, _ = f.Read(ctx) // refresh the view even after an error, since the pins may have been removed anyway
}

// AwaitOwnPins returns a current view once the ownership table has all of this gateway's -consul-keys, and every
// process with a lease knows that. From then on, ringkv grants no new lock under those pins.
func (f *Follower) AwaitOwnPins(ctx context.Context) (*ownership.View, error) {
	view, err := f.Read(ctx)
	// A HiddenKeyError says that -from-consul is refused, because ringkv has keys in one of its folders. That doesn't
	// affect -consul-keys, so ignore the error if this gateway's pins are in the ownership table.
	if _, refused := errors.AsType[*HiddenKeyError](err); refused && !f.Current().PinnedSince.IsZero() {
		view, err = f.Current(), nil
	}
	if err != nil || view.Table.IsForeign() {
		return view, err
	}
	waiting, cancel := context.WithTimeout(ctx, httpapi.ConsulPatience)
	defer cancel()
	for view.PinnedSince.IsZero() && waiting.Err() == nil {
		view = f.awaitNext(waiting, view)
	}
	if view.PinnedSince.IsZero() {
		return nil, httpapi.NotReadyf("this gateway hasn't entered its -consul-keys into %s yet, so ringkv could give this "+
			"lock to another session: try again, or see ringkv status", record.FoldersKey)
	}
	return view, f.OutlastLeases(ctx, view.Table)
}

// gatewaysHaveSameFlags reports whether all running gateways have this gateway's -from-consul and -consul-keys.
func (f *Follower) gatewaysHaveSameFlags(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, ConsulInterval)
	defer cancel()
	others, err := f.GatewaysWithOtherFlags(ctx)
	return err == nil && len(others) == 0
}
