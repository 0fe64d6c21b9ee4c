package backups

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/protocol/record"
)

// This file finds the keys of a time between two backups. It takes a backup as its base, and the change files between
// that and the time:
//
//	backup of 14:00     changes: a was 1, is 2 at 14:20; b is created at 14:40     backup of 15:00: a=2 b=1 c=7
//	at 14:10            a=1, from the changes; no b; c=7, from the base
//
// The base is the next backup, since that also has the writes that took effect late. The one before will do as well.

// maxBases bounds the backups that are tried as a base on each side of a time.
const maxBases = 3

// An override is what the change files say of a key at the time.
type override struct {
	Key    string
	Change *loggedChange `json:",omitzero"` // the last change up to that time; nil if there is none
	// Existed says that the key had a value before its first saved change, although Change is nil.
	Existed bool `json:",omitzero"`
	// IsFuture says that the key has a timestamp that a wrong clock has put in the future, so its changes have no order in time.
	IsFuture bool `json:",omitzero"`
	// IsSaved says that Change counts whatever its timestamp, since its file ends between the base and the time.
	IsSaved bool `json:",omitzero"`
	// Tenure is that of the key in the file of Change.
	Tenure tenure `json:",omitzero"`
}

// FetchAt is Fetch for the keys with a prefix at a point in time. The source's name is ignored. If the first choice of
// files fails and another works, the Copy's Detour says why.
func FetchAt(ctx context.Context, from Source, at record.Version, prefix string) (*Copy, error) {
	for listings := 1; ; listings++ {
		c, err := chainAround(ctx, from, at)
		if err != nil {
			return nil, err
		}
		found, err := c.fetchBest(ctx, at, prefix)
		if !errors.Is(err, errReplaced) || listings == maxListings {
			return found, err
		}
	}
}

// chainAround lists what a restore of a time may need.
func chainAround(ctx context.Context, from Source, at record.Version) (*chain, error) {
	all, err := list(ctx, from.Place)
	if err != nil {
		return nil, err
	}
	c := &chain{from: from, backups: all}
	earlier, later := c.nearest(at)
	first := at.Moment()
	if len(earlier) > 0 {
		first = earlier[len(earlier)-1].time
	}
	var last time.Time
	if len(later) > 0 {
		last = later[len(later)-1].time
	}
	files, err := listChanges(ctx, from.Place, first, last)
	c.files = chainOf(files)
	return c, err
}

// A baseError says that a backup is no base for a point in time, whatever the change files have.
type baseError struct{ error }

func (e baseError) Unwrap() error { return e.error }

// fetchBest tries the bases of a time. It goes beyond the nearest one on a side only if that backup itself was at fault.
func (c *chain) fetchBest(ctx context.Context, at record.Version, prefix string) (best *Copy, _ error) {
	bases, err := c.basesFor(ctx, at)
	isBlocked := map[bool]bool{} // by whether the side is the later one
	for _, base := range bases {
		isLater := record.At(base.time).After(at)
		if isBlocked[isLater] {
			continue
		}
		found, failure := c.fetchAt(ctx, base, at, prefix)
		_, isOfBase := errors.AsType[baseError](failure)
		isBlocked[isLater] = !isOfBase
		switch {
		case errors.Is(failure, errReplaced):
			err = failure
		case failure != nil:
			err = cmp.Or(err, failure)
		case best != nil && len(found.Released) > 0:
			found.Close()
		default:
			if best != nil {
				best.Close()
			}
			best = found
			best.Detour = err
		}
		if best != nil && len(best.Released) == 0 {
			break
		}
	}
	if best != nil {
		return best, nil
	}
	_, isAltered := errors.AsType[*alteredError](err)
	if _, isUnread := errors.AsType[*readError](err); isAltered || isUnread {
		err = fmt.Errorf("%w. %s", err, c.nearestBackups(at))
	}
	return nil, err
}

// basesFor returns the backups from which change files lead to a time without a gap, the best first.
func (c *chain) basesFor(ctx context.Context, at record.Version) (bases []stored, _ error) {
	if i := slices.IndexFunc(c.backups, func(b stored) bool { return record.At(b.time) == at }); i >= 0 {
		bases = append(bases, c.backups[i])
	}
	i := slices.IndexFunc(c.files, func(f changeFile) bool { return !at.After(record.At(f.to)) })
	if i < 0 || record.At(c.files[i].from).After(at) {
		if bases != nil {
			return bases, nil
		}
		return nil, fmt.Errorf("%w. %s", c.explainUncovered(ctx, i), c.nearestBackups(at))
	}
	first, last := c.runOf(i)
	earlier, later := c.nearest(at)
	for rank := range maxBases {
		if rank < len(later) && !later[rank].time.After(c.files[last].to) {
			bases = append(bases, later[rank])
		}
		if rank < len(earlier) && !earlier[rank].time.Before(c.files[first].from) {
			bases = append(bases, earlier[rank])
		}
	}
	if bases != nil {
		return bases, nil
	}
	err := fmt.Errorf("%s has the changes of that time, but no backup between %s and %s to apply them to", c.from.Place,
		formatTime(c.files[first].from), formatTime(c.files[last].to))
	if last+1 < len(c.files) {
		err = fmt.Errorf("%w, and %w", err, c.explainGap(ctx, last+1))
	}
	return nil, fmt.Errorf("%w. %s", err, c.nearestBackups(at))
}

// explainUncovered returns the error for a time that no file has. next is the first file after it, -1 for none.
func (c *chain) explainUncovered(ctx context.Context, next int) error {
	switch {
	case len(c.files) == 0:
		return c.errNoChanges()
	case next < 0:
		return fmt.Errorf("the changes in %s end at %s", c.from.Place, formatTime(c.files[len(c.files)-1].to))
	case next == 0:
		return fmt.Errorf("the changes in %s begin at %s", c.from.Place, formatTime(c.files[0].from))
	}
	return c.explainGap(ctx, next)
}

func (c *chain) errNoChanges() error {
	return fmt.Errorf("%s has no change files: a cluster's second backup there saves the first, if the nodes keep history", c.from.Place)
}

// nearest returns up to maxBases backups before a time, and after it. Each list begins with the nearest.
func (c *chain) nearest(at record.Version) (earlier, later []stored) {
	for _, b := range slices.Backward(c.backups) {
		if at.After(record.At(b.time)) && len(earlier) < maxBases {
			earlier = append(earlier, b)
		}
	}
	for _, b := range c.backups {
		if record.At(b.time).After(at) && len(later) < maxBases {
			later = append(later, b)
		}
	}
	return earlier, later
}

// nearestBackups returns the next step for a time that can't be restored.
func (c *chain) nearestBackups(at record.Version) string {
	var names []string
	earlier, later := c.nearest(at)
	if len(earlier) > 0 {
		names = append(names, "the last one before that time is "+earlier[0].name)
	}
	if len(later) > 0 {
		names = append(names, "the first one after it is "+later[0].name)
	}
	if names == nil {
		return "Name the place that ringkv backup was given"
	}
	return "Name another time, or a backup as PLACE/NAME: " + strings.Join(names, ", and ")
}

// between returns the range of the files that lead from a backup to a time. If the file at its end follows closely on that time,
// settles is true: that file may correct the last seconds.
func (c *chain) between(base stored, at record.Version) (first, end int, settles bool) {
	early, late := record.At(base.time), at
	if early.After(late) {
		early, late = late, early
	}
	first = slices.IndexFunc(c.files, func(f changeFile) bool { return record.At(f.to).After(early) })
	end = 1 + slices.IndexFunc(c.files, func(f changeFile) bool { return !late.After(record.At(f.to)) })
	if first > 0 && record.At(c.files[first-1].to) == at { // only that file has the owners of the time
		first--
	}
	settles = end < len(c.files) && !c.hasGapBefore(end) && at.After(record.At(c.files[end].from.Add(-settleTime)))
	return first, end, settles
}

func (c *chain) fetchAt(ctx context.Context, base stored, at record.Version, prefix string) (_ *Copy, err error) {
	found, err := Fetch(ctx, Source{c.from.Place, base.name, c.from.Identities}, nil)
	if err != nil {
		return nil, baseError{err}
	}
	defer func() {
		if err != nil {
			found.Close()
		}
	}()
	if found.About.NotOneMoment != "" && found.About.Changes.Name == "" {
		return nil, baseError{fmt.Errorf("%s is no snapshot, so it can't be the base of a point in time. %s", base.name,
			c.nearestBackups(at))}
	} else if !found.About.Time.Equal(base.time) {
		return nil, baseError{fmt.Errorf("%s isn't of the time in its name: restore it as PLACE/NAME, without -at", base.name)}
	}
	if record.At(base.time) == at {
		return found, nil
	}
	found.at = at
	found.owners = pastOwners{at: at, base: parseOwners(found.About.Folders), whole: map[tenure]Folders{}}
	var sorter output.Sorter
	defer sorter.Close()
	first, end, settles := c.between(base, at)
	files := linkReader{chain: c, end: end, base: found, wants: func(changeFile, changeLabel) bool { return true }}
	if settles {
		files.end++
	}
	err = files.eachLink(ctx, first, func(i int, l *link, nextSince time.Time) error {
		isOptional := i == end || (found.About.Time.After(l.to) && record.At(l.to) == at)
		switch {
		case l.err == nil:
			found.owners.add(l)
			return found.collect(ctx, l, nextSince, prefix, &sorter)
		case isOptional:
			return nil
		case l.from.After(base.time):
			return fmt.Errorf("%w. The files before it lead up to -at %s", l.err, formatTime(c.files[i-1].to))
		}
		return l.err
	})
	if err != nil {
		return nil, err
	}
	found.finishOwners(prefix)
	return found, found.reduce(&sorter, LogQuery{Name: prefix})
}

// finishOwners replaces the owners of the backup with those of the Copy's time.
func (c *Copy) finishOwners(prefix string) {
	c.Released = Folders(c.owners.finish()).overlapping(prefix)
	c.HasOtherOwners = !maps.Equal(c.owners.then, c.owners.base)
	if c.HasOtherOwners {
		c.About.Folders, _ = json.Marshal(c.owners.then) // never fails for entries that were decoded
	}
}

// collect adds the lines of a file that decide what the keys were at the time: for each key the last up to that time, and the
// first after it.
func (c *Copy) collect(ctx context.Context, l *link, nextSince time.Time, prefix string, sorter *output.Sorter) error {
	if !originOf(c.About).mayHaveMade(l.label.origin(), l.to) {
		return fmt.Errorf("%s and %s are of different clusters: give each cluster its own PLACE", l.name, c.Name)
	}
	c.Excluded = c.Excluded.union(l.header.Excluded.overlapping(prefix))
	owners := l.owners()
	isSaved := l.to.After(c.About.Time) && !record.At(l.to).After(c.at)
	var held override // the last line up to the time, or else the first after it
	add := func(o override) error {
		if o.Key == "" {
			return nil
		}
		o.Tenure = owners.tenureOf(o.Key)
		text, err := json.Marshal(o)
		if err != nil {
			return err
		}
		return sorter.AddByKey(o.Key, record.Version{}, text)
	}
	var previous record.Version
	err := l.each(ctx, nextSince, func(change loggedChange, _ []byte) error {
		if !strings.HasPrefix(change.Key, prefix) || (change.Unsettled && change.Version.After(c.at)) {
			return nil
		} else if change.Unsettled {
			return add(override{Key: change.Key, Change: &change})
		}
		if change.Key != held.Key || !change.Version.After(previous) { // the late writes are a second log
			if err := add(held); err != nil {
				return err
			}
			held = override{Key: change.Key}
		}
		previous = change.Version
		if held.Change == nil || !change.Version.After(c.at) || isSaved {
			held.Change = &change
		}
		if change.Version.After(record.At(l.to)) {
			held.IsFuture = true
			held.IsSaved = isSaved
		}
		return nil
	})
	if err != nil {
		return err
	}
	return add(held)
}

// reduce turns what collect has found in all files into one override for each key.
func (c *Copy) reduce(sorter *output.Sorter, selection LogQuery) error {
	var sum override
	var next *loggedChange     // the key's first line after the time
	var unsettled loggedChange // the last such change, which comes before the next file's line of its version
	end := func() error {
		if sum.Key == "" {
			return nil
		}
		if sum.Change != nil && sum.Change.Version.HLC == c.at.HLC && selection.selects(sum.Key) {
			c.ChangedAt.Add(1, sum.Key)
		}
		sum.Existed = sum.Change == nil && next != nil && next.Initial
		return json.NewEncoder(&c.overrides).Encode(sum)
	}
	err := sorter.Each(func(text []byte) error {
		var o override
		if err := json.Unmarshal(text, &o); err != nil {
			return err
		}
		if !c.owners.counts(o.Key, o.Tenure) {
			return nil
		} else if o.Change.Unsettled {
			unsettled = *o.Change
			return nil
		} else if o.Change.lacksValue() && o.Key == unsettled.Key && o.Change.Version == unsettled.Version {
			o.Change = new(unsettled)
		}
		if o.Key != sum.Key {
			if err := end(); err != nil {
				return err
			}
			sum, next = override{Key: o.Key}, nil
		}
		sum.IsFuture = sum.IsFuture || o.IsFuture
		sum.IsSaved = sum.IsSaved || o.IsSaved
		switch found := o.Change; {
		case found.Version.After(c.at) && !o.IsSaved:
			if next == nil || next.known().After(found.known()) || (next.known() == found.known() && !found.Initial) {
				next = found
			}
		case sum.Change == nil, sum.Change.lacksValue() && !found.lacksValue() && sum.Change.known() == found.known():
			sum.Change = found
		case found.Version.After(sum.Change.Version) && !(found.lacksValue() && sum.Change.known() == found.known()):
			sum.Change = found
		}
		return nil
	})
	return errors.Join(err, end())
}

// Reasons for which an Entry has no value.
const (
	valueDropped = "its value was erased or dropped before a backup saved it"
	valueUnsaved = "no backup has saved the write that replaced its value"
)

// resolve returns what a key was at the Copy's time. base and o are zero if the backup or the changes don't have the key.
// The entry is zero if the key had no value that a backup would have.
func (c *Copy) resolve(base record.Record, o override) Entry {
	if c.at.IsZero() {
		return Entry{Record: base}
	}
	key := max(base.Key, o.Key)
	if !c.owners.counts(key, c.owners.base.tenureOf(key)) {
		base = record.Record{}
	}
	baseIsFuture := base.Version.After(record.At(c.About.Time.Add(time.Millisecond)))
	switch {
	case c.Excluded.Contain(key):
		return Entry{}
	case c.AsInBackup.Contain(key):
		return Entry{Record: base}
	case (o.IsFuture || baseIsFuture) && !o.IsSaved:
		return Entry{Record: base, IsFuture: base.Key != ""}
	case o.Key == "" && base.Version.After(c.at), o.Existed:
		return Entry{Key: key, Unknown: valueUnsaved}
	case o.Key == "":
		return Entry{Record: base}
	case o.Change == nil || o.Change.isDeletion() || o.Change.EndsWithSession:
		return Entry{}
	case !o.Change.lacksValue():
		return Entry{Record: o.Change.record()}
	case base.Version == o.Change.known():
		return Entry{Record: base}
	}
	return Entry{Key: o.Key, Unknown: valueDropped}
}
