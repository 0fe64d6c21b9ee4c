package consulkv

import (
	"context"
	"errors"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file keeps a session that has ended from acquiring a lock. A request can wait for the nodes for seconds,
// so what Consul said before that wait proves nothing. Each attempt asks while its intent stands:
//
//	prepare 8, as an intent   no read of the key passes it, and any other writer needs a higher ballot
//	ask Consul                the session is alive. The acquisition takes effect here
//	accept at 8               rejected if the key was read or written since: then it all begins again
//
// Until then, the operations assume that their sessions are alive. So an acquisition takes one lookup, and one
// that fails anyway asks Consul when it holds no intent.

// intentLookupTimeout is how long the first attempt waits for Consul. Its intent holds up all other requests
// for the key, so after that it ends the intent, and waits without one.
const intentLookupTimeout = 250 * time.Millisecond

var errLookupTimeout = errors.New("no answer from Consul while an intent stood")

// acquireLocks carries out a transaction that has lock operations. write takes the intents, and calls decide.
func (s *server) acquireLocks(ctx context.Context, t *transaction, write func() error) error {
	t.sessions = map[string]record.Lock{}
	for _, op := range t.ops {
		if id := op.KV.Session; op.KV.Verb == consul.KVLock && id != "" {
			t.sessions[id] = record.Lock{Session: id}
		}
	}
	if len(t.ops) == 1 && s.freed.take(t.ops[0].KV.Key) {
		if err := s.writeOnceConsulAnswers(ctx, t, write); err != nil || t.unconfirmed == nil {
			return err
		}
		// Another session was faster. It may have ended since, so that is no answer yet.
	}
	done, err := s.prepareToAcquire(ctx, t)
	if !done && err == nil {
		err = s.writeOnceConsulAnswers(ctx, t, write)
	}
	if err != nil || t.unconfirmed == nil {
		return err
	}
	assumed := len(t.sessions)
	if err := s.lookUpSessions(ctx, t); err != nil {
		return err
	}
	// Nothing will be written, so the operations are applied again only if they are sure to fail. With living
	// sessions they could succeed this time, because a lock delay has run out.
	if len(t.sessions) < assumed {
		t.apply(t.unconfirmed)
	}
	return nil
}

// writeOnceConsulAnswers calls write. If Consul is slow or failing, it first waits for an answer of Consul.
func (s *server) writeOnceConsulAnswers(ctx context.Context, t *transaction, write func() error) error {
	if !s.lookupFailed.Load() {
		if err := write(); err != errLookupTimeout {
			return err
		}
	}
	if err := s.lookUpSessions(ctx, t); err != nil {
		return err
	}
	t.consulAnswered = true
	return write()
}

// decide is t.apply on what the keys hold under their intents. It lets a lock operation succeed only if its
// session is alive after that.
func (s *server) decide(ctx context.Context, t *transaction, held map[string]record.Record) ([]record.Record, error) {
	if t.attempt.StopsAtAny(t.holderKeys, held) {
		t.results, t.failed, t.unconfirmed = nil, nil, nil
		return nil, nil
	}
	changes := t.apply(held)
	if t.unconfirmed = nil; len(t.sessions) == 0 {
		return changes, nil
	}
	if len(t.failed) > 0 {
		t.unconfirmed = held
		return nil, nil
	}
	if err := s.lookUpUnderIntent(ctx, t); err != nil {
		return nil, err
	}
	return t.apply(held), nil
}

// lookUpUnderIntent is lookUpSessions within intentLookupTimeout. Once Consul has answered this request, it has
// no such limit, or a Consul that is merely slow would grant no lock.
func (s *server) lookUpUnderIntent(ctx context.Context, t *transaction) error {
	if t.consulAnswered {
		return s.lookUpSessions(ctx, t)
	}
	if s.lookupFailed.Load() { // the requests that are queued for the key don't each wait for the timeout
		return errLookupTimeout
	}
	ctx, cancel := context.WithTimeoutCause(ctx, intentLookupTimeout, errLookupTimeout)
	defer cancel()
	err := s.lookUpSessions(ctx, t)
	if err != nil && context.Cause(ctx) == errLookupTimeout {
		return errLookupTimeout
	}
	return err
}

// lookUpSessions asks Consul for each of t.sessions, and removes those that have ended.
func (s *server) lookUpSessions(ctx context.Context, t *transaction) error {
	for id := range t.sessions {
		lock, alive, err := s.Sessions.Look(ctx, id)
		if !errors.Is(context.Cause(ctx), context.Canceled) { // a client that hangs up says nothing about Consul
			s.lookupFailed.Store(err != nil)
		}
		switch {
		case err != nil:
			return sessionError(err)
		case alive:
			t.sessions[id] = lock
		default:
			delete(t.sessions, id)
		}
	}
	return nil
}

// sessionError is the answer if Consul can't say whether a session lives. Nothing was written.
func sessionError(err error) error { return status500(httpapi.NotReady, err.Error()) }
