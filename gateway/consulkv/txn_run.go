package consulkv

import (
	"context"
	"slices"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/record"
)

// An intentStore is a Store that has intents. *coordinator.Coordinator is one, and documents the
// method.
type intentStore interface {
	ChangeWithIntent(ctx context.Context, key string, intent coordinator.Intent,
		f func(held record.Record) (*record.Record, error)) (before, after record.Record, err error)
}

// run carries out the operations, and leaves their results or failures in t.
func (s *server) run(ctx context.Context, t *transaction) error {
	written, checked, err := t.keys()
	if err != nil {
		return err
	}
	if err := httpapi.CheckWritable(written); err != nil {
		return err
	}
	intent := coordinator.Intent{Checks: written != "" && len(checked) > 0, Locking: t.has(consul.KVLock)}
	locks := intent.Locking || t.has(consul.KVUnlock) || t.has(consul.KVCheckSession)
	if locks && s.Sessions == nil {
		return notSupported("locks need Consul's sessions, and ringkv runs without Consul here " +
			"(-nodes): start nodes and gateways with Consul, as `make run` does. A key that only has to " +
			"expire can be written with ?ttl=30s")
	}
	if locks || intent.Checks {
		if err := s.checkUpgraded(ctx); err != nil {
			return err
		}
	}
	if written == "" {
		return s.applyToSnapshot(ctx, t, checked)
	}
	if intent.Locking {
		if refused, err := s.prepareToAcquire(ctx, t, written); refused || err != nil {
			return err
		}
	}
	after, err := s.write(ctx, t, written, checked, intent)
	for i := range t.results {
		if r := &t.results[i]; r.index == notYet {
			r.index, r.Version, r.Origin = after.Known().Index(), after.Version, after.Origin
		}
	}
	return err
}

func (t *transaction) has(verb consul.KVOp) bool {
	return slices.ContainsFunc(t.ops, func(op *consul.TxnOp) bool { return op.KV.Verb == verb })
}

// keys returns the key that the operations write, if any, and the others that they name, each once.
// It refuses what ringkv can't do in one step.
func (t *transaction) keys() (written string, checked []string, err error) {
	for _, op := range t.ops {
		key, isWrite := op.KV.Key, writes[op.KV.Verb]
		switch verb := op.KV.Verb; {
		case verb == consul.KVGetTree:
			return "", nil, notSupported("ringkv can't read a whole tree at one moment: name the keys, " +
				"or ask for a list with ?recurse")
		case verb == consul.KVDeleteTree, isWrite && written != "" && key != written:
			return "", nil, notSupported("ringkv changes one key at a time: send a request for each key, " +
				"or keep what belongs together in one value, such as a JSON object")
		case isWrite:
			written = key
		default:
			checked = append(checked, key)
		}
		if err := checkLimits(key); err != nil {
			return "", nil, err
		}
	}
	slices.Sort(checked)
	checked = slices.DeleteFunc(slices.Compact(checked), func(key string) bool { return key == written })
	return written, checked, nil
}

// checkUpgraded refuses a request that needs locks or intents while some program lacks them, or may.
func (s *server) checkUpgraded(ctx context.Context) error {
	if _, ok := s.Store.(intentStore); !ok {
		return notSupported("this store has no locks, and no transactions on several keys that write")
	}
	if s.Outdated == nil {
		return nil
	}
	switch outdated, err := s.Outdated(ctx); {
	case outdated != "":
		return notSupported("locks, and writes that check other keys, work once all nodes and gateways " +
			"are upgraded: " + outdated)
	case err != nil:
		return sessionError(err)
	}
	return nil
}

// applyToSnapshot carries out operations that only read.
func (s *server) applyToSnapshot(ctx context.Context, t *transaction, keys []string) error {
	now, err := s.snapshot(ctx, keys, consistent)
	if t.room = now.room; err == nil {
		t.apply(now.held)
	}
	return err
}

// write carries out operations that write a key. The checked keys are read while its intent stands,
// and the transaction takes effect at the moment of that read.
func (s *server) write(ctx context.Context, t *transaction, key string, checked []string,
	intent coordinator.Intent) (after record.Record, err error) {
	if intent == (coordinator.Intent{}) {
		_, after, err = s.Store.Change(ctx, key, func(held record.Record) *record.Record {
			return t.apply(map[string]record.Record{key: held})
		})
		return after, err
	}
	_, after, err = s.Store.(intentStore).ChangeWithIntent(ctx, key, intent,
		func(held record.Record) (*record.Record, error) {
			if !intent.Checks {
				return t.apply(map[string]record.Record{key: held}), nil
			}
			s.values.Give(t.room) // that of an earlier try
			now, err := s.snapshot(ctx, checked, coordinator.ReadOptions{UnderIntent: true})
			if t.room = now.room; err != nil {
				return nil, err
			}
			now.held[key] = held
			return t.apply(now.held), nil
		})
	return after, err
}
