package coordinator

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring/placement"
)

// This file refuses new keys in a folder that grows without end, before anything is sent.
//
//	a node's answer names a stopped folder ──► the coordinator remembers the folder and the node
//	a later write in that folder           ──► asks that node again ──► reads the key ──► refuses it if it is new
//
// Nodes store what they get, so the writes in flight succeed, and no refusal has an unknown outcome. One replica that
// lacks memory is reason enough, since repair would bring it all that the others take. Disks stop a folder only if too
// few replicas have room for a write.

// ErrFolderStopped means that a write would create a key in a folder that has grown by as much as the nodes' memory or
// disks allow. Nothing was changed.
var ErrFolderStopped = errors.New("folder_stopped")

const (
	maxKnownStops = 1024 // bounds stoppedFolders; beyond it, all writes ask the node
	// stopTTL is how long a stop lasts that its node doesn't confirm, as while that node restarts.
	stopTTL = 10 * time.Minute
)

type nodeFolder struct{ node, folder string }

// A knownStop is what a node has last said about a folder.
type knownStop struct {
	wire.Stop
	node string
	at   time.Time
}

// stoppedFolders has the stops that nodes have reported. It is safe for concurrent use.
type stoppedFolders struct {
	any atomic.Bool // known isn't empty

	mu    sync.RWMutex // guards known
	known map[nodeFolder]knownStop
}

func (s *stoppedFolders) note(node string, stop wire.Stop) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.known == nil {
		s.known = map[nodeFolder]knownStop{}
	}
	if _, has := s.known[nodeFolder{node, stop.Folder}]; !has && len(s.known) >= maxKnownStops {
		stop = wire.Stop{Disk: stop.Disk}
	}
	s.known[nodeFolder{node, stop.Folder}] = knownStop{stop, node, time.Now()}
	s.any.Store(true)
}

func (s *stoppedFolders) forget(stop knownStop) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.known, nodeFolder{stop.node, stop.Folder})
	s.any.Store(len(s.known) > 0)
}

// find returns a stop of the node that may apply to key: that of the innermost folder, or else one without a folder.
func (s *stoppedFolders) find(node, key string) (knownStop, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for {
		folder := key[:strings.LastIndexByte(key, '/')+1]
		if stop, has := s.known[nodeFolder{node, folder}]; has || folder == "" {
			return stop, has
		}
		key = folder[:len(folder)-1]
	}
}

// surelyCovers reports whether the stop applies to a key for which find has returned it. Only the node knows which
// top-level folders are new.
func (s knownStop) surelyCovers(key string) bool {
	return s.Folder != "" || s.All || !strings.Contains(key, "/")
}

// knownStops returns the stops of the key's replicas that may apply to it. It returns none if they wouldn't refuse a new
// key, so that no write waits for a single node with a small disk.
func (o *register) knownStops() (stops []knownStop) {
	if !o.c.stops.any.Load() || record.Reserved(o.key) {
		return nil
	}
	for _, replica := range o.replicas {
		if stop, has := o.c.stops.find(replica.ID, o.key); has {
			stops = append(stops, stop)
		}
	}
	if o.checkStops(stops, record.Record{}, &record.Record{}) == nil {
		return nil
	}
	return stops
}

// askAboutStops returns the answers of the nodes that have reported these stops, by node. It doesn't wait long.
func (o *register) askAboutStops(stops []knownStop) map[string]wire.Response {
	req := &wire.Request{Op: wire.OpRead, ReplicaSet: o.set, Key: o.key, HeadOnly: true}
	r := o.newRound(req, nil, nil)
	defer r.end()
	r.skipSlowReplicas, r.slowReplicaWait = true, o.c.timing.maxHedgeGrace
	for _, replica := range o.replicas {
		hasStop := slices.ContainsFunc(stops, func(s knownStop) bool { return s.node == replica.ID })
		if hasStop && o.isResponsive(replica) {
			r.send(replica, req)
		}
	}
	answers := map[string]wire.Response{}
	for r.pending > 0 {
		reply, res := r.nextReply()
		if res != answered {
			break
		}
		r.failed = nil // a hedge shall not ask again
		if reply.Response.Status == wire.OK {
			answers[reply.Node] = reply.Response
		}
	}
	return answers
}

func (o *register) isResponsive(r placement.Replica) bool {
	return r.Addr != "" && !o.c.peers.Silent(r.ID)
}

// currentStops asks the replicas that are known to have stopped the key's folder whether they still do, so that new
// keys resume as soon as there is room. It returns no stops if one of them has a value of the key.
func (o *register) currentStops() (stops []knownStop) {
	known := o.knownStops()
	if len(known) == 0 {
		return nil
	}
	answers, exists := o.askAboutStops(known), false
	for _, last := range known {
		answer, answered := answers[last.node]
		exists = exists || answer.Record.Exists()
		switch {
		case answer.Stop != nil:
			stops = append(stops, knownStop{Stop: *answer.Stop, node: last.node})
		case time.Since(last.at) > stopTTL, answered && last.surelyCovers(o.key):
			o.c.stops.forget(last)
		case last.surelyCovers(o.key):
			stops = append(stops, last)
		}
	}
	if exists {
		return nil
	}
	return stops
}

// checkStops returns an *Error if the stops forbid replacing held with next.
func (o *register) checkStops(stops []knownStop, held record.Record, next *record.Record) error {
	if len(stops) == 0 || held.Exists() || next == nil || next.Deleted {
		return nil
	}
	isLock := next.Holder() != "" || record.IsSemaphoreKey(o.key)
	var ofDisk *knownStop
	withRoom := 0
	for _, replica := range o.replicas {
		i := slices.IndexFunc(stops, func(s knownStop) bool { return s.node == replica.ID && (s.Locks || !isLock) })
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
		"%s the %s of %s. Existing keys can be written. Delete keys, or add room: see ringkv status", cause, room, s.node)}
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

// refuseIfStopped refuses a transaction that would create a key in a stopped folder. It finds that out by reads, since
// even a prepare would store a record for a new key. If the reads fail, decide checks the transaction's next try.
func (r *transactionRun) refuseIfStopped() error {
	if !slices.ContainsFunc(r.members, func(m *member) bool { return len(m.knownStops()) > 0 }) {
		return nil
	}
	_ = r.forEachMember(everyMember, func(m *member) error { // the function never fails
		m.stops = m.currentStops()
		return nil
	})
	if !slices.ContainsFunc(r.members, func(m *member) bool { return len(m.stops) > 0 }) {
		return nil
	}
	defer r.releaseOldValues()
	if r.forEachMember(firstBatchAhead, func(m *member) error {
		err := m.readOld()
		return errors.Join(r.chargeOldValue(m.old), err)
	}) != nil {
		return nil
	}
	changes, _ := r.Decide(r.oldRecords())
	if len(changes) == 0 {
		r.markContended() // so that reads answer a small transaction, and no ballot stores tombstones
	}
	return r.checkStops(changes)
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
