package simulation

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"ringkv/integration/harness/oracle"
)

const (
	contenders     = 4
	semaphoreTries = 40 // of all contenders; each write of unknown outcome counts for three more
)

// A semaphore is used as by api.Semaphore. Each contender locks a key of its own, lists the folder, and
// adds its session to the holders in .lock. It strikes out the holders whose keys the list lacks.
type semaphore struct {
	book       *requestBook
	name, lock string
	limit      int

	mu    sync.Mutex // guards the rest
	left  int        // tries
	turns []oracle.Turn
}

func newSemaphore(book *requestBook) *semaphore {
	lock := keyInSlot("s%d/.lock", book.w.plan.slotsOfKeys()[0])
	return &semaphore{book: book, name: strings.TrimSuffix(lock, ".lock"), lock: lock,
		limit: 1 + book.w.random("semaphore").IntN(2), left: semaphoreTries}
}

// contend lets one contender try for a slot when something happens, and now and then, until done is
// closed.
func (s *semaphore) contend(client int, done <-chan struct{}) {
	w := s.book.w
	rng := w.random(fmt.Sprint("contender ", client))
	for {
		select {
		case <-done:
			return
		case <-w.stirred():
		case <-time.After(exponential(rng, 3*time.Second)):
		}
		time.Sleep(exponential(rng, 5*time.Millisecond))
		if t := pick(rng, w.gateways...).target(); t != nil && rng.IntN(2) == 0 && s.spend(0) {
			s.try(t, rng, client)
		}
	}
}

// spend uses up some tries, and reports whether any are left.
func (s *semaphore) spend(tries int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.left -= tries
	return s.left > 0
}

// write reports whether the write is known to have happened.
func (s *semaphore) write(t *target, r oracle.Request) bool {
	if r = s.book.send(t, r); r.Outcome == oracle.Unknown {
		s.spend(3)
	}
	return r.Outcome == oracle.OK && !r.Refused
}

// try takes a slot and holds it for a while. Then it leaves, or just lets its session end.
func (s *semaphore) try(t *target, rng *rand.Rand, client int) {
	w := s.book.w
	session := w.consul.createSession(true, 0)
	defer w.consul.endSessions(session)
	own := oracle.Request{Client: client, Verb: oracle.Acquire, Session: session, Value: session[:8],
		Key: keyInSlot(s.name+session[:8]+"-%d", pick(rng, w.plan.slotsOfKeys()...))}
	if !s.write(t, own) || !s.spend(1) || !s.enter(t, client, session) {
		return
	}
	turn := oracle.Turn{Session: session, From: w.history.Now()}
	linger(rng, 5*time.Millisecond, 100*time.Millisecond)
	turn.To = w.history.Now()
	s.mu.Lock()
	s.turns = append(s.turns, turn)
	s.mu.Unlock()
	if rng.IntN(2) == 0 {
		s.write(t, oracle.Request{Client: client, Verb: oracle.Remove, Key: own.Key})
	}
}

// enter waits for a free slot, but not for long, and reports whether the session has got it. The value
// of .lock is its holders, and a number that makes it unique.
func (s *semaphore) enter(t *target, client int, session string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	index := ""
	for range 6 {
		list := oracle.Request{Client: client, Verb: oracle.List, Key: s.name}
		if list, index = s.book.sendAfter(ctx, t, list, index); list.Outcome != oracle.OK {
			return false
		}
		contending := map[string]bool{}
		for _, e := range list.Seen {
			contending[e.Session] = true
		}
		holders := slices.DeleteFunc(strings.Fields(list.Seen[s.lock].Value),
			func(holder string) bool { return !contending[holder] })
		if slices.Contains(holders, session) { // by a write of unknown outcome
			return true
		}
		if len(holders) < s.limit && s.write(t, oracle.Request{Client: client, Verb: oracle.Set,
			Key: s.lock, Value: strings.Join(append(holders, session, fmt.Sprint(s.book.w.serial())), " "),
			If: []oracle.Condition{{Key: s.lock, Entry: list.Seen[s.lock]}}}) {
			return true
		}
	}
	return false
}
