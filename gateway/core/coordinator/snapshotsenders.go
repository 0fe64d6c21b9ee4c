package coordinator

import (
	"context"
	"errors"
	"slices"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/wire"
)

// This file chooses the nodes that send the keys of a Snapshot, and replaces one that fails.

const (
	// maxSenderFailures bounds the requests that may fail in one List or Get of a Snapshot.
	maxSenderFailures = 8
	// senderRetryPause precedes a request to a node that has failed before.
	senderRetryPause = 100 * time.Millisecond
)

// A sender is a source, and the slots that it sends.
type sender struct {
	*source
	slots   hashring.SlotSet
	replies chan wire.Reply // nil while no request is under way
}

// A senderError says that another sender may do better.
type senderError struct {
	source *source
	reply  wire.Reply
}

func (e *senderError) Error() string { return "the node " + e.source.id + " has sent no page" }

// sendersOf assigns some slots to as few of the preferred sources as it can. It returns errSnapshotLost if too many are lost.
func (s *Snapshot) sendersOf(slots *hashring.SlotSet) (senders []sender, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	unassigned, spare := s.agreed, s.spare
	unassigned.KeepOnly(slots)
	merged := make([]hashring.SlotSet, len(s.sources))
	for i, from := range slices.Backward(s.sources) {
		merged[i] = from.Merged
		merged[i].KeepOnly(slots)
		switch {
		case from.state == sourceIsWell || merged[i].IsEmpty():
		case spare > 0:
			merged[i] = hashring.SlotSet{}
			spare--
		case from.state == sourceIsLost:
			return nil, errSnapshotLost
		}
	}
	for i, from := range s.sources {
		if from.state == sourceIsLost {
			continue
		}
		next := sender{source: from, slots: from.Agreed}
		next.slots.KeepOnly(&unassigned)
		unassigned.RemoveAll(&next.slots)
		next.slots.AddAll(&merged[i])
		if !next.slots.IsEmpty() {
			senders = append(senders, next)
		}
	}
	if !unassigned.IsEmpty() {
		return nil, errSnapshotLost
	}
	return senders, nil
}

// renew keeps the snapshots of all sources from expiring, since those that send nothing may be needed later.
func (s *Snapshot) renew() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.renewed) > wire.SnapshotRenewal {
		s.renewed = time.Now()
		s.tellNodes(wire.KeepSnapshot)
	}
}

// send sends a ReadSnapshot for the slots of a sender.
func (s *Snapshot) send(to *sender, req *wire.Request) {
	o := req.List.Snapshot
	o.Slots, o.Merged = to.slots, s.merged
	o.Merged.KeepOnly(&to.slots)
	to.replies = make(chan wire.Reply, 1)
	s.c.peers.Send(to.id, to.addr, req, time.Now().Add(s.c.timing.timeout), to.replies)
}

// receive returns the response to a sender's request, or a *senderError. Only a node that has failed before gets all of the
// timeout, since it is asked only if no other can take its place.
func (s *Snapshot) receive(ctx context.Context, from *sender) (wire.Response, error) {
	patience := s.c.timing.timeout / 4
	s.mu.Lock()
	if from.state != sourceIsWell {
		patience = 2 * s.c.timing.timeout // the request ends before that
	}
	s.mu.Unlock()
	late := time.NewTimer(patience)
	defer late.Stop()
	replies := from.replies
	from.replies = nil
	select {
	case reply := <-replies:
		if reply.Err != nil || reply.Response.Status != wire.OK {
			return wire.Response{}, &senderError{from.source, reply}
		}
		return reply.Response, nil
	case <-late.C:
		return wire.Response{}, &senderError{from.source, wire.Reply{Node: from.id, Err: context.DeadlineExceeded}}
	case <-ctx.Done():
		return wire.Response{}, ctx.Err()
	}
}

// withFailover calls read until it ends without a *senderError, and puts each failed source behind the others.
func (s *Snapshot) withFailover(ctx context.Context, read func() error) error {
	var failures replicaErrors
	for tries := 1; ; tries++ {
		err := read()
		failure, isOfSender := errors.AsType[*senderError](err)
		if !isOfSender {
			return err
		}
		failures.addReply(failure.reply)
		if tries == maxSenderFailures {
			o := s.c.newCall(ctx)
			o.errs = failures
			return o.newListError("no node sends the rest of the list")
		}
		if hadFailed := s.demote(failure); hadFailed {
			poll.Pause(ctx, senderRetryPause)
		}
	}
}

// demote notes the failure of a source, and reports whether it had failed before.
func (s *Snapshot) demote(failure *senderError) (hadFailed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	failed := failure.source
	hadFailed = failed.state != sourceIsWell
	failed.state = max(failed.state, sourceHasFailed)
	if failure.reply.Err == nil && failure.reply.Response.Status == wire.Rejected {
		failed.state = sourceIsLost
	}
	s.sources = append(slices.DeleteFunc(s.sources, func(other *source) bool { return other == failed }), failed)
	slices.SortStableFunc(s.sources, func(a, b *source) int { return int(a.state - b.state) })
	return hadFailed
}
