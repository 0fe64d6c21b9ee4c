package mover

import (
	"context"
	"strings"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file refuses the moves that would lose keys or locks because of -consul-keys. Pinned keys never move, and a pin
// can begin or end during a move. So these checks use the current view, and not the view from the start of the move.

// checkPinsElsewhere refuses a move if only other gateways pin some keys of the folder. The move skips pinned keys. But
// that pin ends when those gateways stop, and clients would then look for the keys in the new store, which lacks them.
func (m *mover) checkPinsElsewhere(ctx context.Context) error {
	pins := m.Current().PinsElsewhere().Below(m.Folder)
	if len(pins) == 0 {
		return nil
	}
	return m.obstacle(refuse("only some gateways have %s in -consul-keys, so the move would leave those keys behind: "+
		"give all gateways the same flag. ringkv status names those that differ", m.quote(ctx, pins[0], httpapi.LongName)))
}

// checkLocksLeftInRingkv refuses a move back to Consul while ringkv holds a lock that was acquired before its key
// was pinned. The move skips pinned keys, so ringkv's lock would then count as an old copy, and Consul could grant
// a second holder.
func (m *mover) checkLocksLeftInRingkv(ctx context.Context) error {
	if !m.isRelease() {
		return nil
	}
	current := m.Current()
	for _, pin := range current.PinsBelow(m.Folder).Without(current.Table.ClearPins) {
		locked, _, err := m.LocksUnder(ctx, m.view, pin, m.Folder)
		for i := 0; i < len(locked) && err == nil; i++ {
			if m.noCopy || m.moves(locked[i]) {
				err = m.obstacle(refuse("the lock %s was acquired in ringkv before -consul-keys named it: stop "+
					"its holder, and start again when its session and its lock delay have ended",
					m.quote(ctx, locked[i], httpapi.LongName)))
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkLockLeftInConsul refuses a move back to Consul that would take a lock from a session which acquired it in
// Consul while -consul-keys still pinned the key there. Either store may lack the key.
func (m *mover) checkLockLeftInConsul(inConsul *consul.KVPair, inRingkv *record.Record) error {
	if inConsul == nil || inConsul.Session == "" || ownership.IsMoversLock(inConsul) ||
		inRingkv != nil && strings.EqualFold(inConsul.Session, inRingkv.Holder()) ||
		!m.Current().LeftInConsul(inConsul.Key) {
		return nil
	}
	return refuseKey("the lock %s is still held in Consul, where -consul-keys kept it: stop its holder, or delete the "+
		"key in Consul", inConsul.Key)
}
