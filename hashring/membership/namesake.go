package membership

import (
	"context"
	"fmt"
	"slices"
	"time"

	"ringkv/hashring/placement"
)

// This file keeps a node from taking an ID that is in use. The holder of an ID is the disk that the placement has for
// it. A namesake is a node with that ID and another disk: it replaces a lost disk, or belongs to a second installation.
// Only the holder's signs of life tell the two apart.
//
// A namesake doesn't register while the holder may run, since one agent keeps only one registration of an ID. Once it
// has seen the holder run, it remembers that, or it would take the ID during the holder's next restart. holder.go has
// what other programs do if a namesake registers all the same.

// provenAfter is how long a holder that gives no answer must pass its checks to count as running. Consul takes up to a
// minute to notice a dead agent.
const provenAfter = 2 * time.Minute

// The further nodes of a larger second installation have IDs that are free, so they may have joined, and hold keys.
const adviceForSecondInstallation = "If this is a second installation, run `kvnode leave` on those of its nodes " +
	"that have joined the first. Then give it its own -service and an empty -data"

// NamesakeKey returns the key in Consul at which a namesake says that it waits for an ID, since it can't register. The
// value is a RosterNode in JSON. It outlasts a namesake that is killed, so a reader has to probe the address.
func NamesakeKey(service, id string) string { return "ringkv/" + service + "/namesakes/" + id }

// WaitsForID reports whether the node stays unregistered because it has seen another node run under its ID.
func (s *Source) WaitsForID() bool { return s.guard != nil && s.guard.waitsForID.Load() }

// A HolderMemory keeps, over restarts, that the node has seen another one run under its ID.
type HolderMemory interface {
	// Holder returns the address of that other node, or "" if there was none.
	Holder() string
	// NoteHolder sets that address. An empty one says that the ID is free again.
	NoteHolder(addr string)
}

// A claim is what a guard has seen of the holder of its node's ID. Only guard.run uses it.
type claim struct {
	heldAt       string    // the address at which the holder was seen to run
	refused      bool      // the last look has found a conflict
	wasAbsent    bool      // an earlier look found no heartbeat of the holder
	passingSince time.Time // since when the holder passes its checks; zero while it doesn't
}

// holderOf returns the disk that has an ID in doc, even if it was evicted. doc may be nil.
func holderOf(doc *placement.Document, id string) (disk string, found bool) {
	if doc == nil {
		return "", false
	}
	identities := doc.Identities(id)
	if len(identities) == 0 || doc.Departed(identities[0]) {
		return "", false
	}
	disk = identities[0][min(len(id)+1, len(identities[0])):]
	return disk, disk != ""
}

// checkID returns why the node must not register under its ID, or nil. A node that is cleared yields only to proof.
func (g *guard) checkID(ctx context.Context, cleared bool) error {
	s := g.source
	doc, entries := s.Documents.Snapshot(), s.nodes.entries()
	disk, isHeld := holderOf(doc, s.o.ID)
	switch {
	case doc != nil && s.Displaced() == nil && (!isHeld || disk == s.o.Disk):
		g.noteHolder("")
		return nil
	case g.claim.heldAt != "":
		return g.idInUse(g.claim.heldAt)
	case doc == nil || s.Displaced() != nil: // no placement decides, so the earlier registration does
		i := slices.IndexFunc(entries, func(e Entry) bool { return g.isNamesake(e) && e.beats && !e.Failing })
		if cleared || i < 0 {
			return nil
		}
		return g.idInUse(entries[i].Addr)
	}
	if addr := g.findHolder(ctx, disk, entries); addr != "" {
		if !g.hasOwnData() { // a replaced disk may be needed again, if its successor is lost
			g.noteHolder(addr)
		}
		return g.idInUse(addr)
	}
	if cleared {
		return nil
	}
	return g.checkReach(ctx)
}

// isNamesake reports whether e is the registration of another process with the local node's ID and another disk.
func (g *guard) isNamesake(e Entry) bool {
	o := &g.source.o
	return e.ID == o.ID && e.Disk != o.Disk && e.Addr != o.Addr
}

// findHolder returns the address at which the holder runs for certain, or "": it answers, has begun to send heartbeats,
// or has passed its checks for long. A heartbeat alone proves nothing, since it outlasts its process.
func (g *guard) findHolder(ctx context.Context, disk string, entries []Entry) string {
	s, c := g.source, &g.claim
	i := slices.IndexFunc(entries, func(e Entry) bool { return g.isNamesake(e) && e.Disk == disk && e.beats })
	if i < 0 || entries[i].Failing {
		c.passingSince = time.Time{}
	} else if c.passingSince.IsZero() {
		c.passingSince = time.Now()
	}
	hasPassedLong := !c.passingSince.IsZero() && time.Since(c.passingSince) >= provenAfter && s.Trouble() == nil
	if i >= 0 && (c.wasAbsent || hasPassedLong) {
		return entries[i].Addr
	}
	c.wasAbsent = i < 0
	asked := slices.DeleteFunc(s.nodes.registrations(s.o.ID, disk), func(m placement.Member) bool { return m.Addr == s.o.Addr })
	if i := slices.Index(probeAll(ctx, asked, s.nodes.probe, s.nodes.allowForLag(probeTimeout)), nil); i >= 0 {
		return asked[i].Addr
	}
	return ""
}

// checkReach returns an error if the cluster runs out of reach. The holder's silence then says nothing, and the local
// node couldn't join anyway.
func (g *guard) checkReach(ctx context.Context) error {
	s := g.source
	addr := s.runsOutOfReach(ctx)
	if addr == "" {
		return nil
	}
	return fmt.Errorf("another node has the ID %s in the service %s, and its cluster is out of reach, as at %s. %s. "+
		"If it replaces a lost disk, check the firewalls", s.o.ID, s.o.Service, addr, adviceForSecondInstallation)
}

// hasOwnData reports whether the node's disk is or was part of a cluster, so that no advice may empty it.
func (g *guard) hasOwnData() bool {
	s := g.source
	if doc := s.Documents.Snapshot(); doc != nil {
		return doc.Knows(placement.Identity(s.o.ID, s.o.Disk))
	}
	return s.o.HasData
}

func (g *guard) idInUse(addr string) error {
	o := &g.source.o
	if g.hasOwnData() {
		return fmt.Errorf("another node has the ID %s in the service %s, at %s, with another disk: check -service and -id. "+
			"To go back to this node's data, stop that node first", o.ID, o.Service, addr)
	}
	replace := "stop it"
	if g.claim.heldAt != "" { // the holder's end alone doesn't free the ID
		replace = fmt.Sprintf("stop it if it still runs, and run `kvnode remove -yes %s` on another node "+
			"(without -yes, that is a preview)", o.ID)
	}
	return fmt.Errorf("another node has the ID %s in the service %s, and was seen at %s. To replace that node, %s. %s",
		o.ID, o.Service, addr, replace, adviceForSecondInstallation)
}

func (g *guard) noteHolder(addr string) {
	if memory := g.source.o.Holder; memory != nil && addr != g.claim.heldAt {
		memory.NoteHolder(addr)
	}
	g.claim.heldAt = addr
}

// mayBeNamesake reports whether a node that isn't cleared yet may turn out to be a stranger to doc. It must not
// remember doc then, which would tie its data directory to that cluster.
func (g *guard) mayBeNamesake(doc *placement.Document) bool {
	o := &g.source.o
	return g.rank.Load() >= unclearedRank && !doc.Knows(placement.Identity(o.ID, o.Disk))
}

// entries returns the registrations that Consul has listed last. They are shared: read only.
func (n *Nodes) entries() []Entry {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.last == nil {
		return nil
	}
	return n.last.Entries
}
