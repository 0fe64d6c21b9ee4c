package migration

import (
	"context"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"
	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/record"
)

// This file moves held locks. A session is Consul's in both stores, so a key is copied with its holder, and each store
// frees its own copy when the session ends. Only the last copy writes holders: a session that ended after an earlier
// one would leave a lock delay in the new store, though it may have released the key.

// lockFor returns the Lock that a key of Consul gets in ringkv, nil for none.
func (v *mover) lockFor(ctx context.Context, p *consul.KVPair) (*record.Lock, error) {
	switch {
	case p.Session != "" && v.noLocks != "":
		return nil, refuseKey("the lock %s is held, and the cluster can't store locks yet: %.200s", p.Key, v.noLocks)
	case p.Session == "" && (p.LockIndex == 0 || v.noLocks != ""):
		return nil, nil
	case p.Session == "":
		v.mayBeDelayed[p.Key] = true
		return &record.Lock{Index: p.LockIndex}, nil
	}
	v.noteHolder(p)
	// What a session does to its keys never changes, so an earlier pass may have asked.
	lock, known := v.sessions[p.Session]
	if !known {
		var alive bool
		var err error
		if lock, alive, err = v.Sessions.Look(ctx, p.Session); err != nil {
			return nil, notReady("can't look up the session that holds %s: %v", quoted(p.Key, shortName), err)
		} else if !alive && v.isLast {
			return nil, delayed(p.Key)
		} else if alive {
			v.sessions[p.Session] = lock
		}
	}
	// If the session ends before the last pass, it may delete the key.
	if v.mayBeDelayed[p.Key] = true; v.isLast {
		delete(v.mayBeDelayed, p.Key)
		v.movedLocks |= filterOf(p)
	}
	lock.Session, lock.Index = p.Session, p.LockIndex
	return &lock, nil
}

func delayed(key string) error {
	return refuseKey("the lock %s has just lost its session, and its lock delay can't move: start again when that has "+
		"passed, as a rule after 15 seconds", key)
}

// checkDelays refuses the lock delays that are running in Consul.
func (v *mover) checkDelays(ctx context.Context, keys []string) error {
	keys, err := v.agent.delayed(ctx, keys)
	for i := 0; i < len(keys) && err == nil; i++ {
		err = v.obstacle(delayed(keys[i]))
	}
	return err
}

// checkTerraform refuses a move while Terraform runs. It saves its state by a compare-and-set with the index that it
// read at its start, and doesn't retry. While it holds STATE/.lock, it has the key STATE/.lockinfo. Call this for the
// keys of the old store, in order.
func (v *mover) checkTerraform(key, holder string) error {
	if holder != "" && strings.HasSuffix(key, "/.lock") {
		v.lockInfo = key + "info"
	} else if key == v.lockInfo {
		return refuseKey("Terraform holds the lock %s, and couldn't save its state after a move: start again when its "+
			"run has ended", strings.TrimSuffix(key, "info"))
	}
	return nil
}

// A lockFilter is a Bloom filter of the locks that were held at a switch. The old store frees its copy of each when
// the session ends, which must not pass for the write of a forgotten client.
type lockFilter uint64

func filterOfText(text string) lockFilter {
	const bits = 48 // JSON's numbers are exact up to 2^53
	hash := xxhash.Sum64String(text)
	return 1<<(hash%bits) | 1<<(hash/bits%bits)
}

// filterOf returns the filter of a lock that an adoption leaves in Consul, by its key and LockIndex.
func filterOf(p *consul.KVPair) lockFilter {
	return filterOfText(p.Key + " " + strconv.FormatUint(p.LockIndex, 10))
}

// filterOfValue returns the filter of a lock that a release leaves in ringkv, by its key and value.
func filterOfValue(rec record.Record) lockFilter {
	return filterOfText(rec.Key + " " + string(rec.Value))
}

// freedInRingkv reports whether rec looks as a lock of the filter does after the end of its session.
func (f lockFilter) freedInRingkv(rec record.Record) bool {
	return rec.Lock != nil && rec.Holder() == "" && f&filterOfValue(rec) == filterOfValue(rec)
}

// freed reports whether p looks as a lock of the filter does after the end of its session. A client's write would have
// reset its LockIndex, and an acquisition would have raised it. The filter is full after some dozens of locks, so
// it doesn't decide about plain writes.
func (f lockFilter) freed(p *consul.KVPair) bool {
	return p.Session == "" && p.LockIndex > 0 && f&filterOf(p) == filterOf(p)
}

// isMoversLock reports whether a release has written the holder of p. It acquires a key twice in the transaction that
// creates it, which no client has a reason to do. That mark needs no note, and outlasts a mover that dies.
func isMoversLock(p *consul.KVPair) bool { return p.LockIndex == 2 && p.CreateIndex == p.ModifyIndex }

// checkOldHolder refuses to replace a lock that a client of Consul itself has acquired since the adoption, or
// that an adoption without a copy has left there.
func (v *mover) checkOldHolder(ctx context.Context, rec *record.Record, old *consul.KVPair) error {
	if old == nil || !v.layout.hasOtherHolder(old, rec.Holder()) {
		return nil
	}
	var found []struct{ Name, Node string }
	holder := "the session " + old.Session
	// Without the right to read sessions, the ID has to do.
	if v.agent.get(ctx, url.URL{Path: "/v1/session/info/" + old.Session}, &found) == nil && len(found) > 0 {
		holder = fmt.Sprintf("%s (%s, on the node %s)", holder, quoted(found[0].Name, shortName),
			quoted(found[0].Node, shortName))
	}
	return refuse("%s holds the old copy of %s in Consul: stop its program, or delete that copy",
		holder, quoted(rec.Key, 2*shortName))
}
