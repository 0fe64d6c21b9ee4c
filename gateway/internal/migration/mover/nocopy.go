package mover

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strings"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/internal/ownership"
)

// This file has the moves with -no-copy, by which an operator declares who owns a folder.

// planWithoutCopy returns the plan of a move without a copy.
func (m *mover) planWithoutCopy(ctx context.Context) (result, error) {
	res, err := m.surveyConsul(ctx)
	if err != nil && m.isRelease() && httpapi.ProblemOf(err).Outcome == httpapi.Forbidden {
		return res, nil // only the plan lists Consul's keys, so a token that may not do so is no obstacle
	} else if err != nil || m.isRelease() {
		return res, err
	}
	mem := m.Router.Values().Open()
	defer mem.Close()
	values := kv.NewFetcher(m.Store, consistent, mem)
	moves := func(key string) bool { return m.declares(key, m.view.StoreOf(key)) }
	for keys, err := range m.Scan(ctx, m.view, m.Folder, moves, coordinator.ReadOptions{Values: true}) {
		if err != nil {
			return res, err
		}
		for rec, err := range values.Records(ctx, keys) {
			if err != nil {
				return res, err
			}
			res.addIfHeld(rec.Key, rec.Holder())
		}
	}
	return res, nil
}

// surveyConsul lists the folder in Consul. For an adoption, it counts the keys that clients will no longer see, and
// refuses held locks, which could get a second holder in ringkv. For a release, it counts the locks that come back.
func (m *mover) surveyConsul(ctx context.Context) (res result, _ error) {
	list, err := m.agent.List(ctx, m.Folder, url.Values{"recurse": {""}, "consistent": {""}})
	if err != nil {
		return res, err
	}
	defer list.Close()
	m.consulIndex = list.Index()
	for {
		var p consul.KVPair
		if more, err := list.Next(&p); err != nil {
			return res, err
		} else if !more {
			break
		}
		// A lock in a folder of unknown owner is only an old copy, and so is no obstacle.
		switch in := m.view.StoreOf(p.Key); {
		case m.Current().IsPinned(p.Key) || !m.declares(p.Key, in):
		case m.isRelease():
			res.addIfHeld(p.Key, p.Session)
		case in == ownership.Consul && p.Session != "" && !m.includeLocked:
			if err := m.obstacle(refuseKey("the lock %s is held in Consul, and another session could acquire it in ringkv: "+
				"stop its holder, or add -include-locked if no client of a gateway uses it", p.Key)); err != nil {
				return res, err
			}
		default:
			res.LeftInConsul++
		}
	}
	if list.IsFiltered() && m.isAdoption() && !m.includeLocked {
		return res, m.obstacle(refuse("the token can't read all keys of this folder in Consul, so locks may be held " +
			"there: use a token that can, or add -include-locked"))
	}
	return res, nil
}

// revivedLocks are old copies in the new store that still have a holder, and that a move without a copy makes visible.
// The session may have released the lock in the other store since, and then wouldn't release this copy.
type revivedLocks struct {
	Revived      []string `json:"revived_locks,omitempty"` // of the first maxNames, those that the client may read
	RevivedCount int      `json:"revived_locks_count,omitempty"`
}

// addIfHeld adds a key unless holder is empty.
func (r *revivedLocks) addIfHeld(key, holder string) {
	if holder == "" {
		return
	}
	r.RevivedCount++
	if r.RevivedCount <= maxNames {
		r.Revived = append(r.Revived, key)
	}
}

// closeWithoutCopy replaces the final pass in a move without a copy. It repeats the checks of the plan while requests
// are blocked, because clients may have written or locked keys since. If there is nothing to check, it blocks nothing.
func (m *mover) closeWithoutCopy(ctx context.Context) (result, error) {
	if !m.ringkvIsEmpty && (m.isRelease() || m.includeLocked) {
		return result{}, nil
	} else if err := m.closeFolder(ctx); err != nil {
		return result{}, err
	} else if m.isAdoption() {
		return m.surveyConsul(ctx)
	}
	if err := m.findRingkvEmpty(ctx); err != nil || !m.ringkvIsEmpty {
		return result{}, cmp.Or(err, refuse("a client has just written to this folder in ringkv, so it stays "+
			"there: move it with its keys, by ringkv release"))
	}
	return result{}, nil
}

// declares reports whether a move without a copy takes a key or a subfolder from its present owner. It takes a folder
// from ringkv only if ringkv has no keys in it, since those may be the only copies.
func (m *mover) declares(name string, present ownership.Store) bool {
	return strings.HasPrefix(name, m.Folder) && present != m.To &&
		(present != ownership.Ringkv || m.ringkvIsEmpty && m.Flags.FromConsul.Contain(name))
}

// declareOwner makes the switch of a move without a copy in t, and reports whether that has changed t.
func (m *mover) declareOwner(t *ownership.Table) (changed bool) {
	next := ownership.Entry{In: m.To, Turn: t.Folders.LastTurn() + 1, Since: m.Router.Now().UTC(), Marked: m.ringkvIsEmpty}
	if m.isAdoption() {
		next.ConsulIndex = max(m.fence, m.consulIndex)
		// Withdraw folders that are still entering, as a gateway leaves them if it is killed during its first start.
		left := slices.DeleteFunc(slices.Clone(t.Entering), ownership.Prefix(m.Folder).Overlaps)
		t.Entering, changed = left, len(left) < len(t.Entering)
	}
	return t.Reassign([]string{m.Folder}, func(folder string, present ownership.Entry) ownership.Entry {
		if m.declares(folder, present.In) {
			next.NoCopy = m.isAdoption() && (present.In == ownership.Consul || present.NoCopy || present.HasLostNodes())
			return next
		}
		return present
	}) || changed
}

// findRingkvEmpty sets m.ringkvIsEmpty for a release without a copy, which may then undo an adoption without a copy. It
// stays false if some owner is unknown, because the operator then means only the unknown folders.
func (m *mover) findRingkvEmpty(ctx context.Context) error {
	if !m.noCopy || !m.isRelease() || m.location().Lost {
		return nil
	}
	key, err := m.FirstKey(ctx, m.view, m.Folder, func(key string) bool { return m.view.StoreOf(key) == ownership.Ringkv })
	m.ringkvIsEmpty = key == "" && err == nil
	if m.ringkvIsEmpty {
		return m.checkLocksLeftInRingkv(ctx) // FirstKey has skipped pinned keys, which may be held
	}
	return err
}
