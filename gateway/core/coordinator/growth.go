package coordinator

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file refuses new keys in a folder that grows without end, before anything is sent.
//
//	a node's answer names a stopped folder ──► the coordinator remembers the folder and the node
//	a later write in that folder           ──► asks the replicas    ──► reads the key ──► refuses it if it is new
//
// Nodes store what they get, so the writes in flight succeed, and no refusal has an unknown outcome. One replica that
// lacks memory is reason enough, since repair would bring it all that the others take. Disks stop a folder only if too
// few replicas have room for a write. The writes of a bulk job are refused only when all the room is used.

// ErrFolderStopped means that a write would create a key in a folder that has grown by as much as the nodes' memory or
// disks allow. Nothing was changed.
var ErrFolderStopped = errors.New("folder_stopped")

// knownStops returns the stops of the key's replicas that may apply to it. It returns none if they wouldn't refuse a new
// key, so that no write waits for a single node with a small disk.
func (o *register) knownStops() (stops []knownStop) {
	if !o.c.stops.any.Load() || record.Reserved(o.key) {
		return nil
	}
	key := o.key
	if IsBulk(o.ctx) { // the stop of a folder would hide that of all folders
		key = ""
	}
	for _, replica := range o.replicas {
		if stop, has := o.c.stops.find(replica.ID, key); has {
			stops = append(stops, stop)
		}
	}
	if o.checkStops(stops, record.Record{}, &record.Record{}) == nil {
		return nil
	}
	return stops
}

// stopAnswers are the replicas' answers about a key in a stopped folder.
type stopAnswers struct {
	stops  map[string]*wire.Stop // by node, for each that has answered; nil if it has no stop for the key
	late   []string              // nodes whose answer is still to come
	exists bool                  // a replica has a value of the key
	spared []string              // stopped folders of which a replica spares the key
}

// lift reports whether the answers show that a stop doesn't apply to the key. One replica's word is enough, since each
// holds only a part of the folder, and may take an old subfolder for a new one.
func (a *stopAnswers) lift(stop wire.Stop) bool {
	return a.exists || (!stop.All && slices.Contains(a.spared, stop.Folder))
}

// askAboutStops asks the key's replicas, until each of these stops is lifted or its node has answered. So a write that
// no stop refuses waits only for the nearest replica. No write waits long.
func (o *register) askAboutStops(stops []knownStop) *stopAnswers {
	req := &wire.Request{Op: wire.OpRead, ReplicaSet: o.set, Key: o.key, HeadOnly: true}
	r := o.newRound(req, nil, nil)
	defer r.end()
	r.skipSlowReplicas, r.slowReplicaWait = true, o.c.timing.maxHedgeGrace
	a := &stopAnswers{stops: map[string]*wire.Stop{}}
	for _, replica := range o.replicas {
		if o.isResponsive(replica) {
			a.late = append(a.late, replica.ID)
			r.send(replica, req)
		}
	}
	isOpen := func(s knownStop) bool { return slices.Contains(a.late, s.node) && !a.lift(s.Stop) }
	for slices.ContainsFunc(stops, isOpen) {
		reply, res := r.nextReply()
		if res != answered {
			break
		}
		r.failed = nil // a hedge shall not ask again
		a.late = slices.DeleteFunc(a.late, func(node string) bool { return node == reply.Node })
		if reply.Response.Status != wire.OK {
			continue
		}
		stop := reply.Response.Stop
		a.stops[reply.Node] = stop
		a.exists = a.exists || reply.Response.Record.Exists()
		if stop != nil && stop.Spared {
			a.spared = append(a.spared, stop.Folder)
		}
	}
	return a
}

func (o *register) isResponsive(r placement.Replica) bool {
	return r.Addr != "" && !o.c.peers.Silent(r.ID)
}

// currentStops asks the replicas that are known to have stopped the key's folder whether they still do, so that new
// keys resume as soon as there is room. It returns the stops that would refuse the key if it is new.
func (o *register) currentStops() (stops []knownStop) {
	known := o.knownStops()
	if len(known) == 0 {
		return nil
	}
	a := o.askAboutStops(known)
	for _, last := range known {
		if last.isOfTopLevel() && a.lift(last.Stop) {
			o.c.stops.noteOldFolder(o.key)
		}
		if stop := o.updateStop(last, a); stop != nil && !a.lift(*stop) {
			stops = append(stops, knownStop{Stop: *stop, node: last.node})
		}
	}
	return stops
}

// ageStops is for a write of an existing key, which no stop refuses. It asks nobody: the answers to the write confirm the
// stops that last, and the others are forgotten. Otherwise the next new key would wait for the farthest replica.
func (o *register) ageStops() {
	for _, last := range o.knownStops() {
		o.updateStop(last, &stopAnswers{late: []string{last.node}, exists: true})
	}
}

// updateStop forgets a known stop if it has ended. It returns the stop that its node has for the key, or is taken to have.
func (o *register) updateStop(last knownStop, a *stopAnswers) *wire.Stop {
	current, hasAnswered := a.stops[last.node]
	isLate := slices.Contains(a.late, last.node)
	switch {
	case hasAnswered:
		if current == nil || len(current.Folder) < len(last.Folder) {
			o.c.stops.forget(last)
		}
		return current
	case time.Since(last.at) > stopTTL:
		o.c.stops.forget(last)
	case isLate && a.lift(last.Stop): // nobody waits for the answer, but it confirms a stop that lasts
		o.c.stops.noteAsked(last)
		if !last.askedAt.IsZero() && time.Since(last.askedAt) > o.c.timing.timeout {
			o.c.stops.forget(last)
		}
	case last.cannotSpare(o.key), isLate && !last.isOfTopLevel():
		return &last.Stop
	}
	return nil
}

// checkStops returns an *Error if the stops forbid replacing held with next.
func (o *register) checkStops(stops []knownStop, held record.Record, next *record.Record) error {
	if len(stops) == 0 || held.Exists() || next == nil || next.Deleted {
		return nil
	}
	isLock := next.Holder() != "" || record.IsSemaphoreKey(o.key)
	isBulk := IsBulk(o.ctx)
	applies := func(s knownStop) bool { return (s.Locks || !isLock) && (s.All || !isBulk) }
	var ofDisk *knownStop
	withRoom := 0
	for _, replica := range o.replicas {
		i := slices.IndexFunc(stops, func(s knownStop) bool { return s.node == replica.ID && applies(s) })
		switch {
		case i >= 0 && !stops[i].Disk:
			return stops[i].refusal()
		case i >= 0:
			ofDisk = &stops[i]
		case !o.c.fullDisks.has(replica.ID):
			withRoom++
		}
	}
	if ofDisk != nil && withRoom < max(o.quorumSize, o.c.opt.WriteQuorum) {
		return ofDisk.refusal()
	}
	return nil
}

func (s knownStop) refusal() error {
	room := "memory"
	if s.Disk {
		room = "disk"
	}
	var cause string
	switch {
	case s.All:
		cause = "no folder takes new keys, since the keys fill"
	case s.Folder == "":
		cause = "the top level takes no new keys or folders, since their growth would fill"
	default:
		cause = fmt.Sprintf("the folder %.100q takes no new keys, since its growth would fill", s.Folder)
	}
	return &Error{Err: ErrFolderStopped, NoEffect: true, Detail: fmt.Sprintf(
		"%s the %s of %s. Existing keys can be written. To add room, see ringkv status", cause, room, s.node)}
}

// readForStops reads the key without changing the operation's role.
func (o *register) readForStops(mode readMode) (record.Record, error) {
	defer func(as role) { o.role = as }(o.role)
	return o.read(mode, record.Version{})
}

// refusePutIfStopped returns an error if rec would create a key in a stopped folder.
func (o *register) refusePutIfStopped(rec *record.Record) error {
	stops := o.currentStops()
	if o.checkStops(stops, record.Record{}, rec) == nil {
		return nil
	}
	held, err := o.readForStops(versionsOnly)
	if err != nil {
		return err
	}
	return o.checkStops(stops, held, rec)
}

// refuseIfStopped is like refuseIfFull, for a change that would create a key in a stopped folder. A change that leaves
// the key without a value is done, too, since its ballot would store a tombstone.
func (p *proposal) refuseIfStopped(f changeFunc) (held record.Record, done bool, err error) {
	stops := p.currentStops()
	if len(stops) == 0 {
		return held, false, nil
	}
	held, err = p.readForStops(allValues)
	if err != nil || held.Exists() {
		return held, err != nil, err
	}
	next := f(held)
	if err := p.checkStops(stops, held, next); err != nil {
		return held, true, err
	}
	return held, next == nil && !p.checksOthers(), nil
}

// refuseIfStopped refuses a transaction that would create a key in a stopped folder, and answers one that changes
// nothing there. It goes by reads, since even a prepare would store a record for a new key. If the reads fail, decide
// checks the transaction's next try.
func (r *transactionRun) refuseIfStopped() (done bool, err error) {
	if !slices.ContainsFunc(r.members, func(m *member) bool { return len(m.knownStops()) > 0 }) {
		return false, nil
	}
	_ = r.forEachMember(everyMember, func(m *member) error { // the function never fails
		m.stops = m.currentStops()
		return nil
	})
	if !slices.ContainsFunc(r.members, func(m *member) bool { return len(m.stops) > 0 }) {
		return false, nil
	}
	return r.decideByReads(firstBatchAhead)
}

// checkStops returns an *Error if one of the changes creates a key in a stopped folder.
func (r *transactionRun) checkStops(changes []record.Record) error {
	for i := range changes {
		at, found := slices.BinarySearch(r.Keys, changes[i].Key)
		if !found {
			continue
		}
		m := r.members[at]
		if err := m.checkStops(m.stops, m.old, &changes[i]); err != nil {
			return err
		}
	}
	return nil
}
