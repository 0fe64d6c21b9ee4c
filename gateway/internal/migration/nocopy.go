package migration

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strings"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/record"
)

// This file has the moves without a copy, by which an operator says who owns a folder.

// leaveBehind counts the keys of Consul that an adoption without a copy hides. A lock among them would get a second
// holder in ringkv. Those of an unknown folder are old copies.
func (v *mover) leaveBehind(ctx context.Context) (res result, _ error) {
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
		in := v.layout.storeOf(p.Key)
		if in == inRingkv || v.pinned(p.Key) {
			continue
		}
		if res.LeftInConsul++; in == inConsul && p.Session != "" && !v.endsLocks {
			if err := v.obstacle(refuseKey("the lock %s is held in Consul, and another session could acquire it in ringkv: "+
				"stop its holder, or add -include-locked if no client of a gateway uses it", p.Key)); err != nil {
				return res, err
			}
		}
	}
	if list.filtered() && !v.endsLocks {
		return res, v.obstacle(refuse("the token can't read all keys of this folder in Consul, so locks may be held " +
			"there: use a token that can, or add -include-locked"))
	}
	return res, v.checkRevivedLocks(ctx)
}

// checkRevivedLocks refuses the old copies that a release has left in ringkv with their holders. Those may have given
// the locks up in Consul since, and wouldn't do so again.
func (v *mover) checkRevivedLocks(ctx context.Context) error {
	if v.endsLocks {
		return nil
	}
	mem := v.Router.Values().Open()
	defer mem.Close()
	values := kv.NewFetcher(v.Store, consistent, mem)
	hadLocks := func(key string) bool {
		_, entry, _ := v.layout.owners.of(key)
		return entry.isReleased() && entry.Locks != 0
	}
	for keys, err := range v.listed(ctx, v.layout, v.Folder, hadLocks, coordinator.ReadOptions{Values: true}) {
		if err != nil {
			return err
		}
		for rec, err := range values.Records(ctx, keys) {
			if err == nil && rec.Holder() != "" {
				err = v.obstacle(refuseKey("the lock %s would go back to the session %s, which held it at the release: "+
					"leave out -no-copy, end that session, or add -include-locked", rec.Key, rec.Holder()))
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// checkLeftBehind refuses a release that would replace or delete a value which an adoption without a copy has hidden.
func (v *mover) checkLeftBehind(theirs *consul.KVPair) error {
	if _, entry, _ := v.layout.owners.of(theirs.Key); !entry.NoCopy || v.replaces || theirs.ModifyIndex > entry.ConsulIndex {
		return nil
	}
	return refuseKey("adopt -no-copy has left %s in Consul, and its value would be lost: copy it into ringkv if you need "+
		"it, or add -replace to drop it", theirs.Key)
}

// closeWithoutCopy takes the place of the last copy: clients may have written or locked since the plan.
func (v *mover) closeWithoutCopy(ctx context.Context) (result, error) {
	if !v.isEmpty && (v.To == inConsul || v.endsLocks) {
		return result{}, nil
	} else if err := v.close(ctx); err != nil {
		return result{}, err
	} else if v.To == inRingkv {
		return v.leaveBehind(ctx)
	}
	if err := v.findEmpty(ctx); err != nil || !v.isEmpty {
		return result{}, cmp.Or(err, refuse("a client has just written to this folder in ringkv, so it stays "+
			"there: move it with its keys, by ringkv release"))
	}
	return result{}, nil
}

// declare changes the owner in t for a move without a copy. It never hides keys of ringkv, which may be the only ones.
func (v *mover) declare(t *table) (changed bool) {
	next := owner{In: v.To, Turn: t.Folders.lastTurn() + 1, Since: v.Router.Now().UTC(), Marked: v.isEmpty}
	if v.To == inRingkv {
		next.ConsulIndex = max(v.fence, v.consulIndex)
		// A gateway that was killed at its first start may have left these.
		left := slices.DeleteFunc(slices.Clone(t.Entering), span{v.Folder, true}.overlaps)
		t.Entering, changed = left, len(left) < len(t.Entering)
	}
	return t.reassign([]string{v.Folder}, func(folder string, present owner) owner {
		if strings.HasPrefix(folder, v.Folder) && present.In != v.To &&
			(present.In != inRingkv || v.isEmpty && inAny(v.Folders, folder)) {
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
