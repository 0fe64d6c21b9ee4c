package membership

import (
	"fmt"
	"slices"
	"time"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
)

// This file leaves an ID with its holder while a namesake is registered: see namesake.go. The holder is then probed each
// second, and keeps the ID as long as it answers. Consul can't decide that: the namesake's registration may have
// overwritten the holder's, and the check of a dead holder may be stuck.

// A holder is a node of the placement whose ID another disk has registered.
type holder struct {
	disk    string
	places  []placement.Member // the addresses at which it may run
	answers bool               // the result of the last probes; before those, whether it seemed to run
}

// dropNamesakesLocked returns the entries without the namesakes of holders that answer, and a sentence for each of those.
func (n *Nodes) dropNamesakesLocked(entries []Entry) (kept []Entry, dropped []string) {
	var doc *placement.Document
	if n.cluster != nil {
		doc = n.cluster()
	}
	if doc == nil {
		return entries, nil
	}
	holders := map[string]*holder{}
	for _, e := range entries {
		if holders[e.ID] == nil && !doc.Has(e.ID, e.Disk) {
			if disk, isHeld := holderOf(doc, e.ID); isHeld && disk != e.Disk {
				holders[e.ID] = n.locateLocked(e.ID, disk, entries)
			}
		}
		if h := holders[e.ID]; h == nil || !h.answers || h.disk == e.Disk {
			kept = append(kept, e)
		} else if !e.Failing {
			dropped = append(dropped, fmt.Sprintf("node %s is registered with another disk at %s, while the placement's "+
				"disk runs: give that process its own -service or -id", e.ID, e.Addr))
		}
	}
	n.holders = holders
	return kept, dropped
}

// locateLocked returns what is known of the holder with this ID and disk.
func (n *Nodes) locateLocked(id, disk string, entries []Entry) *holder {
	h := &holder{disk: disk}
	add := func(m placement.Member, seemsToRun bool) {
		h.answers = h.answers || seemsToRun
		if !slices.ContainsFunc(h.places, func(p placement.Member) bool { return p.Addr == m.Addr }) {
			h.places = append(h.places, m)
		}
	}
	for _, e := range entries {
		if e.ID == id && e.Disk == disk {
			add(e.Member, e.beats || !e.Failing)
		}
	}
	if k := n.known[id]; k != nil && k.Disk == disk {
		add(k.Member, !k.Silent)
	}
	before := n.holders[id]
	if before == nil || before.disk != disk {
		poll.Wake(n.probeNow)
		return h
	}
	if len(h.places) == 0 { // the namesake has overwritten its registration
		h.places = before.places
	}
	h.answers = before.answers
	return h
}

// heardOfHoldersLocked takes in the results of a round of probes.
func (n *Nodes) heardOfHoldersLocked(asked []placement.Member, errs []error) {
	changed := false
	for id, h := range n.holders {
		wasAsked, answers := false, false
		for i, m := range asked {
			if m.ID != id || m.Disk != h.disk {
				continue
			}
			wasAsked, answers = true, answers || errs[i] == nil
			if k := n.known[id]; errs[i] == nil && (k == nil || k.Disk != h.disk) {
				m.Silent = false
				n.known[id] = &node{Member: m, heard: time.Now(), probed: true}
			}
		}
		if wasAsked && answers != h.answers {
			h.answers, changed = answers, true
		}
	}
	if changed {
		n.takeLocked()
	}
}
