package mover

import (
	"net/http"
	"strings"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file is about the pins that a stored table may still have: see ownership.Patterns.

// checkPins refuses a move of a folder that may have pinned keys. It uses the current view, since a gateway of 0.13 can
// add a pin during the move.
func (m *mover) checkPins() error {
	if len(m.Current().Table.Pins.Below(m.Folder)) == 0 {
		return nil
	}
	return refuse("-consul-keys may have left keys of this folder in Consul: %s", ownership.PinAdvice)
}

// endPins serves DELETE /folders/consul-keys, for a cluster that was upgraded with pins in its table. A gateway of 0.13
// that still has the flag adds its pins again.
func (o *Options) endPins(w http.ResponseWriter, r *http.Request, _ authz.Client) error {
	if err := httpapi.RefuseForeignParameters("ringkv status names the entries")(w, r); err != nil {
		return err
	}
	_, err := o.Edit(r.Context(), func(t *ownership.Table) bool {
		hadPins := len(t.Pins) > 0
		t.EndPins(t.Pins, o.Router.Now())
		return hadPins
	})
	if err != nil {
		return err
	}
	if _, err := o.Read(r.Context()); err != nil {
		return err
	}
	return httpapi.JSON(w, http.StatusOK, map[string]bool{"success": true})
}

// checkLockLeftInConsul refuses a move back to Consul that would take a lock from a session which acquired it in
// Consul while -consul-keys still pinned the key there. Either store may lack the key.
func (m *mover) checkLockLeftInConsul(inConsul *consul.KVPair, inRingkv *record.Record) error {
	if inConsul == nil || inConsul.Session == "" || ownership.IsMoversLock(inConsul) {
		return nil
	}
	hasSameHolder := inRingkv != nil && strings.EqualFold(inConsul.Session, inRingkv.Holder())
	if hasSameHolder || !m.Current().LeftInConsul(inConsul.Key) {
		return nil
	}
	return refuseKey("the lock %s is still held in Consul, where -consul-keys kept it: stop its holder, or delete the "+
		"key in Consul", inConsul.Key)
}
