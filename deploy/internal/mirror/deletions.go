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
// After a restart all keys are old, and the checkpoint has the recent losses. So no restart gets past the guard.

const (
	// MaxDelete applies to a loss of at least minGuardedLoss keys within lossWindow.
	minGuardedLoss = 10
	lossWindow     = time.Minute
	// A key that the running mirror has created after its first copy is young for youngAge. All other keys are old.
	youngAge = time.Hour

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
	loss := r.describeMassDeletion(b, changes)
	if loss == "" {
		return nil
	}
	if !r.at.DeletionRefused {
		refused := r.at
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
	if r.at.DeletionRefused && r.isTooMany(lostOld, r.countOldKeys(b)) {
		return fmt.Sprintf(text, lostOld, r.at.Keys, Name(r.From))
	}
	return ""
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
