package repair

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"ringkv/gateway/history"
	"ringkv/gateway/nodeclient"
	"ringkv/gateway/past"
	"ringkv/gateway/record"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/poll"
	"ringkv/node/replica"
	"ringkv/node/store"
)

const (
	pastEvery = time.Second      // how often this node looks whether it lacks the past of a slot
	pastAgain = 10 * time.Minute // how often it asks others about the same slot
	pastSoon  = 3 * time.Second  // how soon, if one that may know more didn't say
	pastRetry = time.Minute      // how soon, if copying has failed
	pastRate  = 8 << 20          // bytes a second that it copies, as compaction does
	pastLines = 1000             // that it asks for at a time
	pastSmall = 4 << 10          // larger values come one by one, if they are missing here
	// pastRounds is how often digests are compared, since writes under way make some differ.
	pastRounds = 4
)

// A Past copies the past of slots that this node got from others. What they hold now is here
// already. Say D takes C's place at noon:
//
//	what was k at 11:00?   A and B know. Once B is replaced, too, no majority does
//
// So D asks A and B for all that they know, as a gateway does, and keeps it as they do. Keys
// that never changed are left out where possible: D has their only value already.
type Past struct {
	Replica *replica.Replica
	History time.Duration // how far back others may ask
	// Ask asks another node, and Changes as many as it takes: it is that of a history.Source. It
	// leaves out this node, which would be one of a majority that knows too little.
	Ask     func(context.Context, placement.Member, past.Query) (*past.Answer, error)
	Changes func(context.Context, past.Query) ([]past.Line, *past.Place, error)

	asked   map[int]time.Time // State.KnownSince of slots that others were asked about
	cleared time.Time         // when asked was last empty
	failed  bool              // since then, it wasn't found out or copied what others know
	done    atomic.Int64      // the placement of which nothing is missing, as its generation + 1
}

// Busy reports whether other nodes may know more of the past than this one so far.
func (p *Past) Busy() bool {
	view := p.Replica.View()
	return view != nil && p.done.Load() != int64(view.Generation())+1
}

// Run copies what is missing until ctx is done.
func (p *Past) Run(ctx context.Context) error {
	log := p.Replica.Options().Log
	copied := make(chan struct{}, 1) // look again at once: the next rebalance waits while Busy
	poll.Every(ctx, pastEvery, copied, func(ctx context.Context) {
		at, ok := p.Replica.Progress()
		if !ok || at.Unsettled > 0 { // slots move, which comes first
			return
		}
		slots, since := p.next(ctx)
		if len(slots) == 0 {
			if !p.failed && ctx.Err() == nil {
				p.done.Store(int64(at.Generation) + 1)
			}
			return
		}
		log.Info("copying old values from other nodes", "slots", len(slots), "since", since)
		switch since, err := p.copy(ctx, slots, since); {
		case err == nil:
			log.Info("old values are copied from other nodes", "slots", len(slots), "since", since)
			select {
			case copied <- struct{}{}:
			default:
			}
		case ctx.Err() == nil:
			p.again(pastRetry)
			log.Warn("can't copy old values from other nodes yet: don't replace another node before "+
				"that, or nobody knows them any more", "slots", len(slots), "error", err)
		}
	})
	return nil
}

// again has others asked about all slots again, after some time.
func (p *Past) again(after time.Duration) {
	p.failed, p.cleared = true, time.Now().Add(after-pastAgain)
}

// wanted returns the slots of which this node may lack the past, and since when it knows them.
func (p *Past) wanted(begin time.Time) map[int]time.Time {
	wanted := map[int]time.Time{}
	if time.Since(p.cleared) > pastAgain {
		p.asked, p.cleared, p.failed = map[int]time.Time{}, time.Now(), false
	}
	for slot := range hashring.Slots {
		s := p.Replica.State(slot)
		if s != nil && s.Promised.Has(p.Replica.Self()) && s.KnownSince().After(begin) &&
			!s.KnownSince().Equal(p.asked[slot]) {
			wanted[slot] = s.KnownSince()
		}
	}
	return wanted
}

// next returns slots whose past others know for longer than this node, and since when. A difference
// of up to a tenth doesn't matter, so that many slots are copied at once, and each only once.
func (p *Past) next(ctx context.Context) (slots map[int]time.Time, since time.Time) {
	begin := p.Replica.Store().Stats().PastSince
	if begin.IsZero() {
		return nil, since
	}
	now := p.Replica.Options().Now()
	begin = later(begin, now.Add(-p.History))
	wanted := p.wanted(begin)
	if len(wanted) == 0 {
		return nil, since
	}
	tenth := func(since time.Time) time.Time { return since.Add(now.Sub(since) / 10) }
	known, first := map[int]time.Time{}, now
	told := p.askAll(ctx, wanted)
	for slot, have := range wanted {
		p.asked[slot] = have
		from, best, ok := told.KnownOf(slot)
		if at := later(begin, from.Moment()); ok && tenth(at).Before(have) {
			known[slot] = at
			if at.Before(first) {
				first = at
			}
		} else if tenth(later(begin, best.Moment())).Before(have) {
			p.again(pastSoon)
		}
	}
	slots = map[int]time.Time{}
	for slot, at := range known {
		if at.After(tenth(first)) {
			delete(p.asked, slot) // it has its turn soon
			continue
		}
		slots[slot], since = wanted[slot], later(since, at)
	}
	return slots, since
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// askAll asks all nodes since when they know the past of slots.
func (p *Past) askAll(ctx context.Context, slots map[int]time.Time) *past.Union {
	view := p.Replica.View()
	u := &past.Union{Query: past.Query{Placement: view.Generation(), Most: 1},
		Replicas: func(slot int) []string { return view.ReplicaSet(slot).Nodes },
		Answers:  map[string]*past.Answer{}}
	for slot := range slots {
		u.Query.Slots.Add(slot)
	}
	var nodes []placement.Member
	for _, n := range slices.Concat(view.Nodes(), view.Down()) {
		nodes = append(nodes, placement.Member{Member: hashring.Member{ID: n.ID}, Addr: n.Addr,
			Disk: n.Disk})
	}
	answers := nodeclient.AskAll(ctx, nodes,
		func(ctx context.Context, m placement.Member) (*past.Answer, error) {
			if m.ID == p.Replica.Options().ID {
				return p.Replica.Past(ctx, u.Query)
			}
			a, err := p.Ask(ctx, m, u.Query)
			if errors.Is(err, nodeclient.ErrOutdated) {
				return &past.Answer{Same: true}, nil // it keeps no old values
			}
			return a, err
		})
	for _, n := range nodes {
		u.Answers[placement.Identity(n.ID, n.Disk)] = answers[n.ID]
	}
	return u
}

// copy stores what others know of slots since some time. It returns since when that is.
func (p *Past) copy(ctx context.Context, slots map[int]time.Time, since time.Time) (
	time.Time, error,
) {
	same := p.identical(ctx, slots)
	all := past.Query{From: record.At(since), To: record.At(p.Replica.Options().Now().Add(past.Skew)),
		Values: true, Largest: pastSmall, Most: pastLines}
	replaced := all
	replaced.Filter = past.Replaced
	for slot := range slots {
		if same[slot] {
			replaced.Slots.Add(slot)
		} else {
			all.Slots.Add(slot)
		}
	}
	made, err := p.Replica.Store().KeepPast(ctx, since, func(yield func(store.OldLine, error) bool) {
		for _, q := range []*past.Query{&replaced, &all} {
			if q.Slots == (past.Slots{}) { // which would mean all slots
				continue
			}
			for l, err := range p.lines(ctx, q) {
				if !yield(l, err) || err != nil {
					return
				}
			}
		}
	})
	if err != nil {
		return since, err
	}
	since = later(since, record.Later(all.From, replaced.From).Moment())
	return since, p.Replica.Recall(ctx, slots, since, made)
}

// identical returns the slots in which each other replica was seen to hold the same records as this
// node. There, a key of which a replica knows only its current record needs no copy. Elsewhere that
// record may be one that this node never had:
//
//	A: k at 5     B: k at 6     D: k at 6     B and D copied 6 from C, and never had 5
func (p *Past) identical(ctx context.Context, slots map[int]time.Time) map[int]bool {
	r, unseen := p.Replica, map[pair]bool{}
	view := r.View()
	for slot := range slots {
		for _, other := range r.Others(view.ReplicaSet(slot)) {
			unseen[pair{slot, other}] = true
		}
	}
	for round := 0; round < pastRounds && len(unseen) > 0; round++ {
		members := map[string]bool{}
		for at := range unseen {
			members[at.other] = true
		}
		told, err := statuses(ctx, r, members)
		maps.DeleteFunc(unseen, func(at pair, _ bool) bool {
			status, ok := told[at]
			return ok && status.Current && status.Digest == r.Store().Digest(at.slot)
		})
		if err != nil { // the slots of a node that doesn't answer are copied whole
			break
		}
	}
	same := map[int]bool{}
	for slot := range slots {
		same[slot] = true
	}
	for at := range unseen {
		same[at.slot] = false
	}
	return same
}

// changes asks others. They may have removed their oldest files since q began, to make room. Then
// it moves q.From, and goes on with what they still know.
func (p *Past) changes(ctx context.Context, q *past.Query) ([]past.Line, *past.Place, error) {
	for {
		lines, next, err := p.Changes(ctx, *q)
		old, ok := errors.AsType[*history.TooOld](err)
		if !ok || old.Since.IsZero() || !record.At(old.Since).After(q.From) {
			return lines, next, err
		}
		q.From = record.At(old.Since)
		q.To = record.Later(q.To, q.From)
	}
}

// lines returns what others know and this node doesn't hold, each line with the time when the next
// one replaced it.
func (p *Past) lines(ctx context.Context, q *past.Query) iter.Seq2[store.OldLine, error] {
	return func(yield func(store.OldLine, error) bool) {
		var last store.OldLine
		pass := func() bool {
			if last.Key == "" || p.holds(last.Line) {
				return true
			}
			err := p.getLarge(ctx, &last.Line, q)
			return yield(last, err) && err == nil
		}
		for {
			began := time.Now()
			page, next, err := p.changes(ctx, q)
			if err != nil {
				yield(last, err)
				return
			}
			size := 0
			for _, l := range page {
				size += len(l.Key) + len(l.Value)
				if l.Key == last.Key {
					last.Until = l.Version.Time()
				}
				if !pass() {
					return
				}
				last = store.OldLine{Line: l}
			}
			if next == nil {
				pass()
				return
			}
			q.After = *next
			poll.Pause(ctx, time.Duration(size)*time.Second/pastRate-time.Since(began))
		}
	}
}

// holds reports whether a line is what this node has of the key now. Its own files keep that.
func (p *Past) holds(l past.Line) bool {
	h, ok := p.Replica.Store().Head(l.Key)
	return ok && !h.Damaged && h.Version == l.Version
}

// getLarge gets the value of a line that came without, in an answer to q.
func (p *Past) getLarge(ctx context.Context, l *past.Line, q *past.Query) error {
	if l.Size <= pastSmall || l.Damaged {
		return nil
	}
	at := record.Later(l.Version, q.From)
	one := past.Query{Key: l.Key, From: at, To: at, Values: true, Most: 1}
	lines, _, err := p.changes(ctx, &one)
	if one.From != at {
		q.From = record.Later(q.From, one.From)
	}
	if err == nil && len(lines) == 0 {
		err = fmt.Errorf("an old value of %q is gone", l.Key)
	}
	if err != nil {
		return err
	}
	*l = lines[0]
	poll.Pause(ctx, time.Duration(l.Size)*time.Second/pastRate)
	return nil
}
