package backups

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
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

// An override is what the change files say of a key at the time.
type override struct {
	Key    string
	Change *loggedChange `json:",omitzero"` // the last change up to that time; nil if there is none
	// Existed says that the key had a value before its first saved change, although Change is nil.
	Existed bool `json:",omitzero"`
	// IsFuture says that the key has a timestamp that a wrong clock has put in the future, so its changes have no order in time.
	IsFuture bool `json:",omitzero"`
}

// FetchAt is Fetch for the keys with a prefix at a point in time. The source's name is ignored. If the first choice of
// files fails and another works, the Copy's Detour says why.
func FetchAt(ctx context.Context, from Source, at record.Version, prefix string) (*Copy, error) {
	c, err := newChain(ctx, from)
	if err != nil {
		return nil, err
	}
	bases, err := c.basesFor(ctx, at)
	for _, base := range bases {
		found, failure := c.fetchAt(ctx, base, at, prefix)
		if failure == nil {
			found.Detour = err
			return found, nil
		}
		if err == nil {
			err = failure
		}
	}
	if _, isAltered := errors.AsType[*alteredError](err); isAltered {
		err = fmt.Errorf("%w. %s", err, c.nearestBackups(at))
	}
	return nil, err
}

// basesFor returns the backups from which change files lead to a time without a gap, the best first.
func (c *chain) basesFor(ctx context.Context, at record.Version) (bases []stored, _ error) {
	if i := slices.IndexFunc(c.backups, func(b stored) bool { return record.At(b.time) == at }); i >= 0 {
		bases = append(bases, c.backups[i])
	}
	first := slices.IndexFunc(c.files, func(f changeFile) bool { return !at.After(record.At(f.to)) })
	if first < 0 || record.At(c.files[first].from).After(at) {
		if bases != nil {
			return bases, nil
		}
		return nil, fmt.Errorf("%w. %s", c.explainUncovered(ctx, first), c.nearestBackups(at))
	}
	last := first
	for first > 0 && !c.hasGapBefore(first) {
		first--
	}
	for last+1 < len(c.files) && !c.hasGapBefore(last+1) {
		last++
	}
	before, after := c.backupsAround(at)
	if after != nil && !after.time.After(c.files[last].to) {
		bases = append(bases, *after)
	}
	if before != nil && !before.time.Before(c.files[first].from) {
		bases = append(bases, *before)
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

// backupsAround returns the last backup before a time, and the first after it. Each is nil if there is none.
func (c *chain) backupsAround(at record.Version) (before, after *stored) {
	for i, b := range c.backups {
		if at.After(record.At(b.time)) {
			before = &c.backups[i]
		} else if record.At(b.time).After(at) {
			return before, &c.backups[i]
		}
	}
	return before, nil
}

// nearestBackups returns the next step for a time that can't be restored.
func (c *chain) nearestBackups(at record.Version) string {
	var names []string
	before, after := c.backupsAround(at)
	if before != nil {
		names = append(names, "the last one before that time is "+before.name)
	}
	if after != nil {
		names = append(names, "the first one after it is "+after.name)
	}
	if names == nil {
		return "Name the place that ringkv backup was given"
	}
	return "Name another time, or a backup as PLACE/NAME: " + strings.Join(names, ", and ")
}

// between returns the range of the files that lead from a backup to a time.
func (c *chain) between(base stored, at record.Version) (first, end int) {
	early, late := record.At(base.time), at
	if early == late {
		return 0, 0
	} else if early.After(late) {
		early, late = late, early
	}
	first = slices.IndexFunc(c.files, func(f changeFile) bool { return record.At(f.to).After(early) })
	end = 1 + slices.IndexFunc(c.files, func(f changeFile) bool { return !late.After(record.At(f.to)) })
	if end < len(c.files) && !c.hasGapBefore(end) && at.After(record.At(c.files[end].from.Add(-settleTime))) {
		end++
	}
	return first, end
}

func (c *chain) fetchAt(ctx context.Context, base stored, at record.Version, prefix string) (_ *Copy, err error) {
	found, err := Fetch(ctx, Source{c.from.Place, base.name, c.from.Identities}, nil)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			found.Close()
		}
	}()
	if found.About.NotOneMoment != "" && found.About.Changes.Name == "" {
		return nil, fmt.Errorf("%s is no snapshot, so it can't be the base of a point in time. %s", base.name, c.nearestBackups(at))
	} else if !found.About.Time.Equal(base.time) {
		return nil, fmt.Errorf("%s isn't of the time in its name: restore it as PLACE/NAME, without -at", base.name)
	}
	found.at = at
	var sorter output.Sorter
	defer sorter.Close()
	first, end := c.between(base, at)
	progress := output.Begin(ctx, output.Phase{Name: "reading the changes", Unit: "file", Total: end - first})
	defer progress.Finish()
	for i := first; i < end; i++ {
		if err := c.collect(ctx, i, i+1 < end, found, prefix, &sorter); err != nil {
			return nil, err
		}
		progress.Add(1)
	}
	return found, found.reduce(&sorter, LogQuery{Name: prefix})
}

// collect adds the lines of file i that decide what the keys were at the time: for each key the last up to that time, and the
// first after it.
func (c *chain) collect(ctx context.Context, i int, readsNext bool, into *Copy, prefix string, sorter *output.Sorter) error {
	l, err := c.link(ctx, i, into)
	if err != nil {
		return err
	}
	var held override // the last line up to the time, or else the first after it
	add := func(o override) error {
		if o.Key == "" {
			return nil
		}
		text, err := json.Marshal(o)
		if err != nil {
			return err
		}
		return sorter.AddByKey(o.Key, record.Version{}, text)
	}
	var previous record.Version
	header, err := l.eachSettled(ctx, c.from, readsNext, func(change loggedChange, _ []byte) error {
		if !strings.HasPrefix(change.Key, prefix) || change.Unsettled && change.Version.After(into.at) {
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
		if held.Change == nil || !change.Version.After(into.at) {
			held.Change = &change
		}
		held.IsFuture = held.IsFuture || change.Version.After(record.At(l.to))
		return nil
	})
	if err != nil {
		return err
	}
	if label, _ := l.parseLabel(header.Label); !originOf(into.About).mayHaveMade(label.origin(), l.to) {
		return fmt.Errorf("%s and %s are of different clusters: give each cluster its own PLACE", l.name, into.Name)
	}
	into.Excluded = into.Excluded.union(header.Excluded.overlapping(prefix))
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
		if o.Change.Unsettled {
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
		switch found := o.Change; {
		case found.Version.After(c.at):
			if next == nil || next.known().After(found.known()) || next.known() == found.known() && !found.Initial {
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
	baseIsFuture := base.Version.After(record.At(c.About.Time.Add(time.Millisecond)))
	switch {
	case c.at.IsZero() || c.at == record.At(c.About.Time):
		return Entry{Record: base}
	case o.IsFuture || baseIsFuture:
		return Entry{Record: base, IsFuture: base.Key != ""}
	case o.Key == "" && base.Version.After(c.at), o.Existed:
		return Entry{Record: record.Record{Key: max(base.Key, o.Key)}, Unknown: valueUnsaved}
	case o.Key == "":
		return Entry{Record: base}
	case o.Change == nil || o.Change.isDeletion() || o.Change.EndsWithSession:
		return Entry{}
	case !o.Change.lacksValue():
		return Entry{Record: o.Change.record()}
	case base.Version == o.Change.known():
		return Entry{Record: base}
	}
	return Entry{Record: record.Record{Key: o.Key}, Unknown: valueDropped}
}
