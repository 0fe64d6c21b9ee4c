package mirror

import (
	"context"
	"fmt"
	"maps"
	"time"

	"ringkv/deploy/internal/output"
)

// This file is the guard of -max-delete. It stops the mirror if, within lossWindow, the copy would both shrink by too
// much, and lose too many of its old keys:
//
//	                      shrinks    loses old keys
//	a folder is renamed   no         yes
//	a queue drains        yes        no
//	rm -r                 yes        yes               the mirror stops
//
// After a restart all keys are old, and the checkpoint has the recent losses. A mirror that has stopped goes on only when
// nearly all keys are back, so a restart in the middle of an undo or a restore doesn't erase the rest.

const (
	// MaxDelete applies to a loss of at least minGuardedLoss keys within lossWindow.
	minGuardedLoss = 10
	lossWindow     = time.Minute
	// A key that the running mirror has created after its first copy is young for youngAge. All other keys are old.
	youngAge = time.Hour
	// A mirror that has stopped goes on if the source lacks at most maxMissingPercent of the copy's keys, and fewer than
	// minGuardedLoss. Clients may have deleted those meanwhile.
	maxMissingPercent = 10

	// DeleteAdvice says how to go on after a stop at a mass deletion.
	DeleteAdvice = "If that is a mistake, bring the keys back in the source, as with ringkv undo. To delete them here " +
		"too, run ringkv mirror once with -once -max-delete 100. The mirror of a queue should always have -max-delete 100"
)

// checkDeletions returns an error if the copy would lose too many keys.
func (r *run) checkDeletions(ctx context.Context, b *batch, changes []*change) error {
	if r.recent == nil { // the window starts only now, so that a slow start can't outwait it
		r.recent = new(recentChanges)
		r.recent.sizes.add(r.at.RecentKeys, time.Now())
		r.recent.addLoss(r.at.RecentKeys-r.at.Keys, time.Now())
	}
	if r.Replace == nil {
		r.recent.advance(r.at.Keys, time.Now())
	}
	if r.looksWiped(b) { // nothing shows that a queue has drained, so young keys count, too
		clear(r.created)
	}
	loss := r.describeMassDeletion(b, changes)
	if loss == "" {
		return nil
	}
	if !r.awaitsLostKeys() {
		refused := r.at
		refused.RefusedMaxDelete = r.MaxDelete
		refused.DeletionRefused, refused.RecentKeys = true, r.recent.mostKeys(r.at.Keys, 0)
		if _, err := store(ctx, r.Target, refused, nil, nil); err != nil {
			output.Hint("can't note in the checkpoint why the mirror stops: %v", err)
		}
	}
	return fmt.Errorf("%s, so the mirror stops. %s", loss, DeleteAdvice)
}

// describeMassDeletion says what the source has lost. It returns "" if the copy may follow.
func (r *run) describeMassDeletion(b *batch, changes []*change) string {
	// However small the copy is, an empty answer doesn't erase it. Deletions that the source names one by one do.
	isEmptyAnswer := b.isReset && len(b.changes) == 0
	if isEmptyAnswer && r.hasLastingKeys() && r.MaxDelete < 100 {
		return fmt.Sprintf("the source has no key in %s any more", Name(r.From))
	}
	if r.awaitsLostKeys() && r.looksWiped(b) && r.hasLastingKeys() {
		return fmt.Sprintf("the source has lost all keys that were copied from %s", Name(r.From))
	}
	lostOld := r.countOldLosses(changes)
	if lostOld == 0 || r.Replace != nil { // with Replace, the user has agreed to the losses
		return ""
	}
	const text = "the source has lost %d of the %d keys in %s"
	most, left := r.recent.mostKeys(r.at.Keys, 0), r.after(r.at, changes).Keys
	shrinks := left < r.at.Keys && r.isTooMany(most-left, most)
	if shrinks && r.isTooMany(r.recent.lost+lostOld, r.recent.lost+r.countOldKeys(b)) {
		return fmt.Sprintf(text, most-left, most, Name(r.From))
	}
	// The keys that clients have created since the mirror stopped don't make up for the deleted ones.
	if r.at.DeletionRefused && r.stillLacksTooMany(lostOld, r.countOldKeys(b)) {
		return fmt.Sprintf(text, lostOld, r.at.Keys, Name(r.From))
	}
	return ""
}

// looksWiped reports whether a batch lists the whole source, and has none of the copy's keys.
func (r *run) looksWiped(b *batch) bool {
	if !b.isReset {
		return false
	}
	for key := range b.changes {
		if r.keys[key].exists() {
			return false
		}
	}
	return true
}

// awaitsLostKeys reports whether the mirror has stopped at a mass deletion, and nobody has raised MaxDelete since.
func (r *run) awaitsLostKeys() bool {
	return r.at.DeletionRefused && r.MaxDelete <= r.at.RefusedMaxDelete
}

// stillLacksTooMany is isTooMany for a mirror that has stopped at a mass deletion.
func (r *run) stillLacksTooMany(lost, of int) bool {
	if !r.awaitsLostKeys() {
		return r.isTooMany(lost, of)
	}
	return lost >= minGuardedLoss || 100*lost > maxMissingPercent*of
}

func (r *run) isTooMany(lost, of int) bool {
	return lost >= minGuardedLoss && 100*lost > r.MaxDelete*of
}

// isGuarded reports whether the copy has a key, and its loss would count. next is its change, and may be nil.
func (r *run) isGuarded(key string, next *change) bool {
	now := r.keys[key]
	isLeftOut := next != nil && next.endsWithSession()
	return now.exists() && !now.hasTTL() && !isLeftOut && !r.isYoung(key)
}

// countOldLosses returns how many guarded keys the changes delete, or give a TTL.
func (r *run) countOldLosses(changes []*change) (n int) {
	for _, c := range changes {
		endsKey := c.isDeletion() || c.expires != 0
		if endsKey && r.isGuarded(c.key, c) {
			n++
		}
	}
	return n
}

// countOldKeys returns how many guarded keys the copy has before a batch.
func (r *run) countOldKeys(b *batch) (n int) {
	for key := range r.keys {
		if r.isGuarded(key, b.changes[key]) {
			n++
		}
	}
	return n
}

// hasLastingKeys reports whether the copy has an old key that isn't about to expire anyway.
func (r *run) hasLastingKeys() bool {
	soon := time.Now().Add(lossWindow).Unix()
	for key, e := range r.keys {
		lasts := !e.hasTTL() || e.expires > soon
		if lasts && !r.isYoung(key) {
			return true
		}
	}
	return false
}

func (r *run) isYoung(key string) bool {
	created, isNoted := r.created[key]
	return isNoted && time.Since(created) < youngAge
}

// noteCreations comes before the step with these changes, whose response may get lost.
func (r *run) noteCreations(changes []*change) {
	if r.isFirstCopy() {
		return
	}
	for _, c := range changes {
		if !c.isDeletion() && !r.keys[c.key].exists() {
			r.created[c.key] = time.Now()
		}
	}
}

// forgetCreations drops the notes of keys that are old or gone.
func (r *run) forgetCreations() {
	maps.DeleteFunc(r.created, func(key string, _ time.Time) bool { return !r.isYoung(key) || !r.keys[key].exists() })
}

// recentChanges is what has happened to the copy within lossWindow.
type recentChanges struct {
	sizes recentSizes
	// losses has the number of old keys that each step has deleted, in order. lost is their sum.
	losses []size
	lost   int
}

// advance moves the window to a time at which the copy has so many keys.
func (c *recentChanges) advance(keys int, now time.Time) {
	c.sizes.add(keys, now)
	for len(c.losses) > 0 && now.Sub(c.losses[0].until) > lossWindow {
		c.lost -= c.losses[0].keys
		c.losses = c.losses[1:]
	}
}

func (c *recentChanges) addLoss(keys int, now time.Time) {
	if c != nil && keys > 0 {
		c.losses = append(c.losses, size{keys, now})
		c.lost += keys
	}
}

// mostKeys returns the size against which losses are measured, for a copy that has so many keys after it has lost
// lostOld further old ones. That is its largest recent size, without the young keys that have gone since.
func (c *recentChanges) mostKeys(keys, lostOld int) int {
	if c == nil {
		return 0
	}
	return min(c.sizes.most(), keys+c.lost+lostOld)
}

// recentSizes has the sizes that the copy has had within lossWindow, except those that a later one has reached. So they
// are in descending order.
type recentSizes []size

// A size is a number of keys that the copy had until some time.
type size struct {
	keys  int
	until time.Time
}

func (s *recentSizes) add(keys int, now time.Time) {
	sizes := *s
	for len(sizes) > 0 && now.Sub(sizes[0].until) > lossWindow {
		sizes = sizes[1:]
	}
	for len(sizes) > 0 && sizes[len(sizes)-1].keys <= keys {
		sizes = sizes[:len(sizes)-1]
	}
	*s = append(sizes, size{keys, now})
}

func (s recentSizes) most() int {
	if len(s) == 0 {
		return 0
	}
	return s[0].keys
}
