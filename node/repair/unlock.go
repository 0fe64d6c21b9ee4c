package repair

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/record"
	"ringkv/gateway/sessions"
	"ringkv/hashring"
	"ringkv/hashring/poll"
	"ringkv/node/replica"
)

const (
	// unlockEvery is the interval of rounds while the list of sessions doesn't change. A session may
	// end before its lock is stored, and then no change of the list follows.
	unlockEvery = time.Second
	// unlockLater is how long each replica leaves a key to the one before it.
	unlockLater = 2 * time.Second
	// unlockRound is how long a round starts new work, so that sessions which end meanwhile don't wait
	// for all keys of an earlier one.
	unlockRound = 2 * time.Second

	sessionsAbreast = 16 // sessions being looked up or freed at a time
	unlocksAbreast  = 64 // keys being freed at a time
	listsPerSecond  = 10 // queries for the list, however fast sessions change

	// Consul sends every node the whole list of sessions at each change, and a longer list changes more
	// often. So the next query waits listPausePerSession for each session, but no longer than maxListPause.
	listPausePerSession = 100 * time.Microsecond
	maxListPause        = 2 * time.Second

	hiddenPause = 10 * time.Second // pause of lookups after ACLs have hidden a session
	warnEvery   = time.Minute      // least interval between two warnings of one kind
)

// Sessions knows Consul's sessions. *sessions.Consul implements it, and documents the methods.
type Sessions interface {
	Look(ctx context.Context, id string) (lock record.Lock, alive bool, err error)
	List(ctx context.Context, index uint64) (ids []string, next uint64, err error)
}

// Unlock releases or deletes the keys of sessions that have ended, through c, until ctx is done. Run
// it once, beside Run. It asks Consul only while the replica stores a lock.
//
//	s leaves the list at 100    A: 100, free k if s has ended and still holds it    B: 102    C: 104
//
// A, B and C are the replicas in the order of Expire. The list only raises the suspicion: it may be
// stale, or filtered by ACLs. Sessions.Look decides.
func Unlock(ctx context.Context, r *replica.Replica, c *coordinator.Coordinator, s Sessions) error {
	u := &unlocker{r: r, c: c, sessions: s, missing: map[string]*missingSession{},
		listLimit: rate.NewLimiter(listsPerSecond, 3)}
	u.listChanged = u.list.Subscribe()
	for {
		select {
		case <-r.Locked().First():
			u.whileLocked(ctx)
		case <-ctx.Done():
			return nil
		}
	}
}

type unlocker struct {
	r        *replica.Replica
	c        *coordinator.Coordinator
	sessions Sessions

	list        poll.Latest[map[string]bool] // IDs in lower case; nil while Consul gives no list
	listChanged <-chan struct{}
	listLimit   *rate.Limiter
	listWarned  time.Time

	missing     map[string]*missingSession
	pausedUntil time.Time // no round begins before this
	warned      time.Time
}

// A missingSession holds keys of this replica, and isn't in the list.
type missingSession struct {
	since time.Time // when a round first missed it
	tried time.Time // when the last round began that looked it up
	tries int       // rounds that looked it up
}

// whileLocked follows the list and runs rounds, until the replica has no lock left.
func (u *unlocker) whileLocked(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var following sync.WaitGroup
	following.Go(func() { u.followList(ctx) })
	began := time.Now()
	poll.Every(ctx, unlockEvery, u.listChanged, func(ctx context.Context) {
		// Locks that come and go quickly share one blocking query.
		if u.r.Locked().Len() == 0 && time.Since(began) >= unlockEvery {
			cancel()
		} else if err := u.round(ctx); err != nil && ctx.Err() == nil {
			u.warn(&u.warned, "some locks can't be checked or freed yet", err)
		}
	})
	cancel()
	following.Wait()
	clear(u.missing)
}

// followList keeps u.list up to date by a blocking query, until ctx is done.
func (u *unlocker) followList(ctx context.Context) {
	defer u.list.Publish(nil)
	var index uint64
	for u.listLimit.Wait(ctx) == nil {
		ids, next, err := u.sessions.List(ctx, index)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			u.warn(&u.listWarned, "no lock is freed until Consul lists its sessions", err)
			u.list.Publish(nil)
			index = 0
			poll.Pause(ctx, unlockEvery)
			continue
		}
		listed := make(map[string]bool, len(ids))
		for _, id := range ids {
			listed[strings.ToLower(id)] = true
		}
		u.list.Publish(&listed)
		index = max(next, 1) // it goes down if Consul is restored from a snapshot
		poll.Pause(ctx, min(time.Duration(len(ids))*listPausePerSession, maxListPause))
	}
}

func (u *unlocker) warn(last *time.Time, text string, err error) {
	if last.IsZero() || time.Since(*last) >= warnEvery {
		*last = time.Now()
		u.r.Options().Log.Warn(text, "error", err)
	}
}

// due returns the keys that it is this replica's turn to free, by missing session.
func (u *unlocker) due(now time.Time) map[string][]string {
	view, listed := u.r.View(), u.list.Snapshot()
	if view == nil || listed == nil {
		return nil
	}
	held := map[string][]string{}
	u.r.Locked().Each(func(key, session string) {
		if !(*listed)[session] {
			held[session] = append(held[session], key)
		}
	})
	maps.DeleteFunc(u.missing, func(session string, _ *missingSession) bool { return held[session] == nil })
	due, self := map[string][]string{}, u.r.Options().ID
	for session, keys := range held {
		m := u.missing[session]
		if m == nil {
			m = &missingSession{since: now}
			u.missing[session] = m
		}
		// A busy list doesn't multiply the retries. But the first lookup may have been due to a list
		// that was older than the session, and the next list may be the one that shows its end.
		if m.tries > 1 && now.Sub(m.tried) < unlockEvery/2 {
			continue
		}
		for _, key := range keys {
			turn := turnOf(self, view.Replicas(hashring.SlotOf(key)))
			if turn >= 0 && now.Sub(m.since) >= time.Duration(turn)*unlockLater {
				due[session] = append(due[session], key)
			}
		}
		if due[session] != nil {
			m.tried, m.tries = now, m.tries+1
		}
	}
	return due
}

// round looks up each session that has keys due, and frees them if it has ended. The first failed
// lookup ends the lookups, since the others would fail alike.
func (u *unlocker) round(ctx context.Context) error {
	began := time.Now()
	if began.Before(u.pausedUntil) {
		return nil
	}
	var unlocks errgroup.Group
	unlocks.SetLimit(unlocksAbreast)
	lookups, lookCtx := errgroup.WithContext(ctx)
	lookups.SetLimit(sessionsAbreast)
	over := func() bool { return ctx.Err() != nil || time.Since(began) >= unlockRound }
	for session, keys := range u.due(began) {
		lookups.Go(func() error {
			if over() || lookCtx.Err() != nil {
				return nil
			}
			if _, alive, err := u.sessions.Look(lookCtx, session); alive || err != nil {
				return err
			}
			for i, key := range keys {
				if i >= unlocksAbreast && over() { // even after a slow lookup, some keys are freed
					break
				}
				unlocks.Go(func() error { return u.free(ctx, key, session) })
			}
			return nil
		})
	}
	err := lookups.Wait()
	if errors.Is(err, sessions.ErrHidden) {
		u.pausedUntil = time.Now().Add(hiddenPause)
	}
	return errors.Join(err, unlocks.Wait())
}

// free releases or deletes a key, if the session, which has ended, still holds it.
func (u *unlocker) free(ctx context.Context, key, session string) error {
	// Only this replica may lack that the key was freed. Change would write the key then, in each
	// round, until this replica is repaired.
	if present, err := u.c.Get(ctx, key, coordinator.ReadOptions{}); err != nil ||
		!strings.EqualFold(present.Holder(), session) {
		return err
	}
	now := u.r.Options().Now()
	_, _, err := u.c.Change(ctx, key, func(held record.Record) *record.Record {
		if !strings.EqualFold(held.Holder(), session) {
			return nil
		}
		return held.AfterSessionEnd(held.Holder(), now)
	})
	return err
}
