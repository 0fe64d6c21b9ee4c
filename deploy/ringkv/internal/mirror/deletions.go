package mirror

import (
	"context"
	"fmt"
	"time"
)

// This file is the guard of -max-delete. It stops the mirror if, within lossWindow, the copy would both shrink by too
// much, and lose too many of its old keys:
//
//	                      shrinks    loses old keys
//	a folder is renamed   no         yes
//	a queue drains        yes        no
//	rm -r                 yes        yes               the mirror stops
//
// After a restart all keys are old (but see inheritYouth), and the checkpoint has the recent losses. A mirror that has stopped
// goes on only when nearly all keys are back, so a restart in the middle of an undo or a restore doesn't erase
// the rest.

const (
	// MaxDelete applies to a loss of at least minGuardedLoss keys within lossWindow.
	minGuardedLoss = 10
	lossWindow     = time.Minute
	// A mirror that has stopped goes on if the source lacks at most maxMissingPercent of the copy's keys, and fewer than
	// minGuardedLoss. Clients may have deleted those meanwhile.
	maxMissingPercent = 10

	// DeleteAdvice says how to go on after a stop at a mass deletion.
	DeleteAdvice = "If that is a mistake, restore the keys in the source, as with ringkv undo. To delete them here " +
		"too, run ringkv mirror once with -once -max-delete 100. The mirror of a queue should always have -max-delete 100"
)

// advanceWindow moves the window to the start of a batch, so that no batch can outlast it.
func (r *run) advanceWindow(b *batch) {
	if b.hasWindow {
		return
	}
	b.hasWindow = true
	if r.recent == nil { // the window starts only now, so that a slow start can't outwait it
		r.recent = new(recentChanges)
		r.recent.sizes.add(r.at.RecentKeys, time.Now())
		r.recent.addLoss(r.at.RecentKeys-r.at.Keys, time.Now())
	}
	if r.Replace != nil {
		return
	}
	keys := r.at.Keys
	if most := r.recent.sizes.most(); r.at.Partial && !r.isFirstCopy() && most > 0 {
		keys = min(keys, most) // in the middle of a rename, the copy has more keys than the source ever had
	}
	r.recent.advance(keys, b.began)
}

// checkDeletions returns an error if the copy would lose too many keys.
func (r *run) checkDeletions(ctx context.Context, b *batch, e *effect) error {
	r.advanceWindow(b)
	if b.listing.looksWiped() { // nothing shows that a queue has drained, so young keys count, too
		clear(r.young)
		e.old.lost, e.old.leftOut = e.old.lost+e.young.lost, e.old.leftOut+e.young.leftOut
		b.listing.hasLastingOld = b.listing.hasLastingOld || b.listing.hasLastingYoung
	}
	loss := r.describeMassDeletion(b.listing, e)
	if loss == "" {
		return nil
	}
	if !r.awaitsLostKeys() {
		refused := r.at
		refused.RefusedMaxDelete = r.MaxDelete
		refused.DeletionRefused, refused.RecentKeys = true, r.recent.mostKeys(r.at.Keys, 0)
		if _, err := store(ctx, r.Target, refused, nil, nil); err != nil {
			r.Hint("can't note in the checkpoint why the mirror stops: %v", err)
		}
	}
	return fmt.Errorf("%s, so the mirror stops. %s", loss, DeleteAdvice)
}

// describeMassDeletion says what the source has lost. It returns "" if the copy may follow.
func (r *run) describeMassDeletion(l listing, e *effect) string {
	// However small the copy is, an empty answer doesn't erase it. Deletions that the source names one by one do.
	isEmptyAnswer := l.isWhole && l.sourceKeys == 0
	if isEmptyAnswer && l.hasLastingOld && r.MaxDelete < 100 {
		return fmt.Sprintf("the source has no key in %s any more", Name(r.From))
	}
	if r.awaitsLostKeys() && l.looksWiped() && l.hasLastingOld {
		return fmt.Sprintf("the source has lost all keys that were copied from %s", Name(r.From))
	}
	lostOld := e.old.lost
	if lostOld == 0 || r.Replace != nil { // with Replace, the user has agreed to the losses
		return ""
	}
	const text = "the source has lost %d of the %d keys in %s"
	most, left := r.recent.mostKeys(r.at.Keys, 0), r.at.Keys+e.keys
	oldKeys := max(r.at.Keys-len(r.young)-e.old.leftOut, lostOld)
	shrinks := left < r.at.Keys && r.isTooMany(most-left, most)
	if shrinks && r.isTooMany(r.recent.lost+lostOld, r.recent.lost+oldKeys) {
		return fmt.Sprintf(text, most-left, most, Name(r.From))
	}
	// The keys that clients have created since the mirror stopped don't make up for the deleted ones.
	if r.at.DeletionRefused && r.stillLacksTooMany(lostOld, oldKeys) {
		return fmt.Sprintf(text, lostOld, r.at.Keys, Name(r.From))
	}
	return ""
}

// looksWiped reports whether a batch lists the whole source, and has none of the copy's keys.
func (l listing) looksWiped() bool { return l.isWhole && !l.hasCommonKey }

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

// countOldLosses returns how many old keys the changes delete, or give a TTL.
func (r *run) countOldLosses(changes []*change) int {
	var old guardedKeys
	for _, c := range changes {
		if !r.young.has(c.key) {
			old.add(c)
		}
	}
	return old.lost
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
