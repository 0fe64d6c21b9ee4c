package backups

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"ringkv/gateway/core/ownership"
)

// This file saves the last changes of a folder that was released to Consul. A change file has only one set of owners, so none
// spans a release. A run first stores an interim file that ends there, with the owners of that time:
//
//	               web/ is released
//	10:00 ├───────────────┤                   web/ is ringkv's, and the file has all its keys
//	                      ├─────────┤ 11:00   web/ is Consul's
//
// With all keys of the folder in that file, a later backup can be the base for the times before the release.

// A release is the end of a change file, at which some folders have gone back to Consul.
type release struct {
	end     time.Time       // the first whole second that has all changes of the folders
	owners  json.RawMessage // as they were before: see Manifest.Folders
	folders Folders
}

// LastMove returns when a folder last moved between Consul and ringkv, by Manifest.Folders. It is zero if none has.
func LastMove(folders json.RawMessage) (last time.Time) {
	for _, entry := range parseOwners(folders) {
		if entry.Turn > 0 && entry.Since.After(last) {
			last = entry.Since
		}
	}
	return last
}

// ownersSince returns the owners from the start of a new file on, or else from d.ownersKnownFrom. It returns none if no folder
// has moved in that time.
func (d *ChangeDraft) ownersSince(ctx context.Context, p previous) (tables []json.RawMessage, since time.Time, err error) {
	since = p.from
	for starts := 1; LastMove(d.source.About.Folders).After(since) && since.Before(d.label.To); starts++ {
		tables, err = d.source.Log.Owners(ctx, since)
		old, canGoOn := p.goesOnAfter(err)
		if !canGoOn || starts == maxLogStarts {
			return tables, since, err
		}
		since = wholeSecondFrom(old.Begins)
		d.ownersKnownFrom = since
	}
	return nil, since, nil
}

// findReleases returns the releases between the end of p and that of the draft, in order.
func (d *ChangeDraft) findReleases(ctx context.Context, p previous) (releases []release, _ error) {
	tables, start, err := d.ownersSince(ctx, p)
	if err != nil {
		return nil, err
	}
	lastTurn := ownership.Entries(parseOwners(d.source.About.Folders)).LastTurn()
	for i := 1; i < len(tables); i++ {
		after := parseOwners(tables[i])
		if ownership.Entries(after).LastTurn() > lastTurn {
			break
		}
		folders, at := after.releasedSince(parseOwners(tables[i-1]))
		r := release{end: wholeSecondFrom(at), owners: tables[i-1], folders: folders}
		if !r.end.Before(d.label.To) { // only a wrong clock dates a release so late
			r.end = d.label.To.Add(-time.Second)
		}
		switch n := len(releases); {
		case len(folders) == 0 || !r.end.After(start):
		case n > 0 && !r.end.After(releases[n-1].end):
			releases[n-1].folders = releases[n-1].folders.union(folders)
		default:
			releases = append(releases, r)
		}
	}
	return releases, nil
}

// releasedSince returns the folders that the table before has given to ringkv and o gives to Consul, and the time of that move.
func (o owners) releasedSince(before owners) (folders Folders, at time.Time) {
	for _, folder := range o.foldersWith(before) {
		_, entry, _ := ownership.Entries(o).Of(folder)
		if entry.IsReleased() && before.tenureOf(folder) != notOwned {
			folders = append(folders, folder)
			at = entry.Since
		}
	}
	return folders, at
}

// foldersWith returns the folders that have an entry in o or in other, sorted.
func (o owners) foldersWith(other owners) Folders {
	return Folders(slices.Collect(maps.Keys(o))).union(slices.Collect(maps.Keys(other)))
}

// saveUpTo stores the interim file from p to a release, and returns what the next file continues.
func (d *ChangeDraft) saveUpTo(ctx context.Context, p previous, r release) (previous, error) {
	source := d.source
	source.About.Time = r.end
	source.About.Folders = r.owners
	part := newChangeDraft(d.place, d.recipients, source, nil)
	defer part.Close()
	part.released = r.folders
	part.ownersKnownFrom = d.ownersKnownFrom
	if err := part.draftFile(ctx, p); err != nil || part.File.Name == "" {
		return p, err
	}
	if err := part.store(ctx); err != nil {
		return p, err
	}
	d.earlier = append(d.earlier, part.file())
	d.source.OnRelease(part.SavedChanges)
	return previous{file: part.file(), label: part.label, from: r.end, end: r.end}, nil
}

// wholeSecondFrom rounds a time up, since the names of change files have whole seconds.
func wholeSecondFrom(t time.Time) time.Time {
	return t.Add(time.Second - 1).Truncate(time.Second).UTC()
}
