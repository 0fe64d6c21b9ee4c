package migration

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
	"ringkv/gateway/record"
)

// This file has the moves without a copy, by which an operator says who owns a folder.

// surveyConsul counts the keys of Consul that an adoption without a copy hides. A lock among them would get a second
// holder in ringkv. Those of an unknown folder are old copies. For a release, it counts the locks that come back.
func (v *mover) surveyConsul(ctx context.Context) (res result, _ error) {
	list, err := v.agent.list(ctx, v.Folder, url.Values{"recurse": {""}, "consistent": {""}})
	if err != nil {
		return res, err
	}
	defer list.close()
	v.consulIndex = list.index()
	for {
		var p consul.KVPair
		if more, err := list.next(&p); err != nil {
			return res, err
		} else if !more {
			break
		}
		switch in := v.layout.storeOf(p.Key); {
		case v.IsPinned(p.Key) || !v.declares(p.Key, in):
		case v.To == inConsul:
			res.revive(p.Key, p.Session)
		case in == inConsul && p.Session != "" && !v.endsLocks:
			if err := v.obstacle(refuseKey("the lock %s is held in Consul, and another session could acquire it in ringkv: "+
				"stop its holder, or add -include-locked if no client of a gateway uses it", p.Key)); err != nil {
				return res, err
			}
		default:
			res.LeftInConsul++
		}
	}
	if list.filtered() && v.To == inRingkv && !v.endsLocks {
		return res, v.obstacle(refuse("the token can't read all keys of this folder in Consul, so locks may be held " +
			"there: use a token that can, or add -include-locked"))
	}
	return res, nil
}

// revivedLocks are the old copies that still have a holder in the new store. That session may have given the lock up in
// the other store since, and wouldn't do so again.
type revivedLocks struct {
	Revived      []string `json:"revived_locks,omitempty"` // of the first maxNames, those that the client may read
	RevivedCount int      `json:"revived_locks_count,omitempty"`
}

func (r *revivedLocks) revive(key, holder string) {
	if holder == "" {
		return
	} else if r.RevivedCount++; r.RevivedCount <= maxNames {
		r.Revived = append(r.Revived, key)
	}
}

// planWithoutCopy returns the plan of a move without a copy.
func (v *mover) planWithoutCopy(ctx context.Context) (result, error) {
	res, err := v.surveyConsul(ctx)
	if err != nil && v.To == inConsul && httpapi.ProblemOf(err).Outcome == httpapi.Forbidden {
		return res, nil // the move itself needs no list
	} else if err != nil || v.To == inConsul {
		return res, err
	}
	mem := v.Router.Values().Open()
	defer mem.Close()
	values := kv.NewFetcher(v.Store, consistent, mem)
	moves := func(key string) bool { return v.declares(key, v.layout.storeOf(key)) }
	for keys, err := range v.listed(ctx, v.layout, v.Folder, moves, coordinator.ReadOptions{Values: true}) {
		if err != nil {
			return res, err
		}
		for rec, err := range values.Records(ctx, keys) {
			if err != nil {
				return res, err
			}
			res.revive(rec.Key, rec.Holder())
		}
	}
	return res, nil
}

// checkLeftBehind refuses a release that would replace or delete a value which an adoption without a copy has hidden,
// or the end of a pin.
func (v *mover) checkLeftBehind(theirs *consul.KVPair) error {
	_, entry, _ := v.layout.owners.of(theirs.Key)
	written := theirs.ModifyIndex
	if theirs.Session == "" && theirs.LockIndex > 0 { // the end of a session has raised that, and kept the value
		written = theirs.CreateIndex
	}
	cause := "adopt -no-copy"
	switch {
	case v.replaces:
		return nil
	case entry.NoCopy && written <= entry.ConsulIndex:
	case !v.hasCompared && v.seen.Load().leftInConsul(theirs.Key, v.Folders): // later passes find this mover's copies
		cause = "an earlier entry of -consul-keys"
	default:
		return nil
	}
	return refuseKey(cause+" has left %s in Consul, and its value would be lost: copy it into ringkv if you need "+
		"it, or add -replace to drop it", theirs.Key)
}

// closeWithoutCopy takes the place of the last copy: clients may have written or locked since the plan.
func (v *mover) closeWithoutCopy(ctx context.Context) (result, error) {
	if !v.isEmpty && (v.To == inConsul || v.endsLocks) {
		return result{}, nil
	} else if err := v.close(ctx); err != nil {
		return result{}, err
	} else if v.To == inRingkv {
		return v.surveyConsul(ctx)
	}
	if err := v.findEmpty(ctx); err != nil || !v.isEmpty {
		return result{}, cmp.Or(err, refuse("a client has just written to this folder in ringkv, so it stays "+
			"there: move it with its keys, by ringkv release"))
	}
	return result{}, nil
}

// declares reports whether a move without a copy takes a key or folder from its present store. It never hides keys of
// ringkv, which may be the only ones.
func (v *mover) declares(name string, present store) bool {
	return strings.HasPrefix(name, v.Folder) && present != v.To &&
		(present != inRingkv || v.isEmpty && inAny(v.Folders, name))
}

// declare changes the owner in t for a move without a copy.
func (v *mover) declare(t *table) (changed bool) {
	next := owner{In: v.To, Turn: t.Folders.lastTurn() + 1, Since: v.Router.Now().UTC(), Marked: v.isEmpty}
	if v.To == inRingkv {
		next.ConsulIndex = max(v.fence, v.consulIndex)
		// A gateway that was killed at its first start may have left these.
		left := slices.DeleteFunc(slices.Clone(t.Entering), span{v.Folder, true}.overlaps)
		t.Entering, changed = left, len(left) < len(t.Entering)
	}
	return t.reassign([]string{v.Folder}, func(folder string, present owner) owner {
		if v.declares(folder, present.In) {
			next.NoCopy = v.To == inRingkv && (present.In == inConsul || present.NoCopy || present.hasLostNodes())
			return next
		}
		return present
	}) || changed
}

// findEmpty notes whether a release without a copy may take folders from ringkv, to undo such an adoption: ringkv has
// no key in them, and the operator can't mean folders of unknown owner.
func (v *mover) findEmpty(ctx context.Context) error {
	if !v.noCopy || v.To != inConsul || v.layout.locate([]span{{v.Folder, true}}).lost {
		return nil
	}
	key, err := v.firstKey(ctx, v.layout, v.Folder, func(key string) bool { return v.layout.storeOf(key) == inRingkv },
		func(string, record.Version) bool { return true })
	if v.isEmpty = key == "" && err == nil; v.isEmpty { // but for the keys of pins
		return v.checkLocksLeftInRingkv(ctx)
	}
	return err
}
