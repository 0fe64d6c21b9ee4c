package stream

import (
	"context"
	"time"

	"ringkv/gateway/auth/authz"
)

// This file finds out what the client of a cursor has. History only guesses that, and the digest decides: history
// may lack a write, or have one that was refused, and its order is that of clocks.
//
//	now:      a=3  b=1  c=2      the log names a and c, so the client has b=1
//	replay:   a=1  b=1           not the cursor's digest
//	          a=2  b=1           that is it: send a=3 and c=2

// A reason says why a stream is reset. It is a label in the metrics.
type reason string

const (
	// isNew: the request has no cursor.
	isNew reason = "new"
	// laterFormat: the cursor comes from a gateway of a later release.
	laterFormat reason = "format"
	// noHistory: the cursor is older than the history, which begins some seconds after a cluster is founded or a folder
	// is adopted.
	noHistory reason = "no_history"
	// busy: the query of the history has exceeded logTimeout, or the gateway lacks the memory.
	busy reason = "busy"
	// tooManyChanges: the folder's history has more than maxLogLines changes since the cursor.
	tooManyChanges reason = "too_many_changes"
	// noMatch: no past state has the cursor's digest. The cursor is of another folder, cluster or token, or keys were
	// being written while the client's last batch was read.
	noMatch reason = "no_match"
	// otherRights: the token's permissions have changed during the stream.
	otherRights reason = "rights"
)

// replayMargin is how long before a cursor the replay begins. A write that the copy lacks may have an earlier version
// than the copy's read.
const replayMargin = 2 * time.Second

// first writes the keys in which the cursor's copy differs from the folder, or else all keys.
func (b *batch) first(ctx context.Context) (err error) {
	switch {
	case b.cursor == cursor{}:
		return b.reset(ctx, isNew)
	case b.cursor.format != cursorFormat:
		return b.reset(ctx, laterFormat)
	}
	if _, b.copied, err = b.readable(ctx, b.To); err != nil {
		return err
	}
	outdated, why, err := b.outdatedKeys(ctx)
	if err != nil {
		return err
	} else if why != "" {
		return b.reset(ctx, why)
	}
	mem := b.resuming.OpenFor(ctx)
	defer mem.Close()
	for _, key := range outdated {
		if mem.Grow(24+len(key.Name())) != nil {
			mem.Close()
			return b.reset(ctx, busy)
		}
	}
	b.open()
	for i := 0; i < len(outdated) && err == nil; i++ {
		line, _ := b.To.Find(outdated[i])
		err = b.writeKey(outdated[i].Name(), line)
	}
	return err
}

// outdatedKeys returns the keys in which the cursor's copy differs from b.copied, or why they aren't known.
func (b *batch) outdatedKeys(ctx context.Context) (outdated []authz.Key, why reason, err error) {
	if b.cursor.digest == b.copied.digest {
		return nil, "", nil
	}
	// Nodes accept no transaction below the start of a query, so a cursor must not move that into the future.
	read := int64(min(b.cursor.millis, uint64(b.Began.UnixMilli())))
	log, why := b.logs.read(ctx, b.folder, time.UnixMilli(read).Add(-replayMargin))
	if why != "" {
		return nil, why, ctx.Err()
	}
	keys, err := b.client.Keys(ctx, authz.Read, log.keys)
	if err != nil {
		return nil, "", err
	}
	digest := b.copied.digest            // of the guess, which begins without the keys of the log
	present := make([]uint64, len(keys)) // the digest of each key now
	for i, key := range keys {
		_, present[i] = b.To.Find(key)
		digest -= present[i]
	}
	guess := make([]uint64, len(log.keys)) // the digest of each key
	for i := 0; digest != b.cursor.digest; i++ {
		if i == len(log.writes) {
			return nil, noMatch, nil
		}
		if w := log.writes[i]; !keys[w.key].Denied() {
			digest, guess[w.key] = digest-guess[w.key]+w.digest, w.digest
		}
	}
	for i, key := range keys {
		if guess[i] != present[i] { // both are 0 for a denied key
			outdated = append(outdated, key)
		}
	}
	return outdated, "", nil
}
