package backups

import (
	"encoding/json"
	"maps"
	"slices"
	"time"

	"ringkv/gateway/core/ownership"
	"ringkv/hashring/protocol/record"
)

// This file is about folders that have moved between Consul and ringkv. A folder's history begins at its adoption, so the
// change file of that time has all its keys. So does the file that ends at its release.
// A backup or a change file counts for a key only if the key hasn't moved between that file and the time to be restored:
//
//	backup of 10:00      web/ is adopted at 10:20, and released at 10:40      backup of 11:00
//	at 10:10             no web/, which was Consul's
//	at 10:30             web/ from the change files alone

// A tenure tells one stay of a key in ringkv from another. It is the time of the adoption in Unix nanoseconds, or one of the
// constants.
type tenure int64

const (
	neverMoved tenure = 0
	notOwned   tenure = -1 // the key is Consul's, or its owner is unknown
	unrecorded tenure = -2 // the file is of format 1, which doesn't say
)

// owners has the entries of an ownership table. It is nil if they aren't recorded.
type owners ownership.Entries

// parseOwners decodes Manifest.Folders. An invalid table has no folders.
func parseOwners(folders json.RawMessage) owners {
	var o owners
	if json.Unmarshal(folders, &o) != nil || o == nil {
		return owners{}
	}
	return o
}

func (l *link) owners() owners {
	if l.label.Format == 1 {
		return nil
	}
	return parseOwners(l.header.Folders)
}

// folderOf returns the folder whose entry applies to a key. found is false if none does.
func (o owners) folderOf(key string) (folder string, found bool) {
	if len(o) == 0 || ownership.Reserved.Contain(key) {
		return "", false
	}
	folder, _, found = ownership.Entries(o).Of(key)
	return folder, found
}

func (o owners) tenureOf(key string) tenure {
	folder, found := o.folderOf(key)
	switch entry := o[folder]; {
	case o == nil:
		return unrecorded
	case !found:
		return neverMoved
	case entry.In != ownership.Ringkv:
		return notOwned
	case entry.Since.IsZero():
		return neverMoved
	default:
		return tenure(entry.Since.UnixNano())
	}
}

// adoptedAfter returns the folders that ringkv has adopted after a time, sorted.
func (o owners) adoptedAfter(t record.Version) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(o)), func(folder string) bool { return !o.tenureOf(folder).beginsAfter(t) })
}

// hasMoveAfter reports whether some folder has got its owner after a time.
func (o owners) hasMoveAfter(t time.Time) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(o)), func(e ownership.Entry) bool { return e.Since.After(t) })
}

func (t tenure) beginsAfter(v record.Version) bool {
	return t > 0 && record.At(time.Unix(0, int64(t))).After(v)
}

// startWithin returns the time of the adoption, but none before earliest.
func (t tenure) startWithin(earliest time.Time) time.Time {
	if t.beginsAfter(record.At(earliest)) {
		return time.Unix(0, int64(t)).UTC()
	}
	return earliest
}

// A pastOwners says who owned the keys at a point in time.
type pastOwners struct {
	at   record.Version
	then owners // as of at
	base owners // the owners that the backup has recorded
	// whole has the folders of which one of the change files has all keys, by their tenure in that file.
	whole map[tenure]Folders
}

// add takes note of a change file that leads from the backup to the time, in the order of the chain.
func (p *pastOwners) add(l *link) {
	o := l.owners()
	for _, folder := range l.header.Released.union(o.adoptedAfter(record.At(l.label.Since))) {
		t := o.tenureOf(folder)
		p.whole[t] = append(p.whole[t], folder)
	}
	if p.then != nil {
		p.addLatestMoves(o)
	} else if !p.at.After(record.At(l.to)) && !record.At(l.from).After(p.at) {
		p.then = o
	}
}

// addLatestMoves takes the moves of the second before the time from a later file. The file of that time doesn't have them if
// it ends at a release, since it ends on a whole second.
func (p *pastOwners) addLatestMoves(later owners) {
	secondBefore := p.at.Moment().Add(-time.Second)
	for _, folder := range later.foldersWith(p.then) {
		_, entry, _ := ownership.Entries(later).Of(folder)
		if entry.Since.After(secondBefore) && !record.At(entry.Since).After(p.at) {
			p.then[folder] = entry
		}
	}
}

// finish completes the owners of the time, after the last add. It returns the folders whose keys of that time are in none of
// the files, because they were released before the backup. They count as Consul's.
func (p *pastOwners) finish() (released []string) {
	if p.then == nil {
		p.then = maps.Clone(p.base)
	}
	var inConsul []string
	for _, folder := range p.then.foldersWith(p.base) {
		switch t := p.then.tenureOf(folder); {
		case t.beginsAfter(p.at):
			inConsul = append(inConsul, folder)
		case t != notOwned && t != p.base.tenureOf(folder) && !p.whole[t].Contain(folder):
			inConsul = append(inConsul, folder)
			released = append(released, folder)
		}
	}
	for _, folder := range inConsul {
		p.then[folder] = ownership.Entry{In: ownership.Consul}
	}
	return released
}

// counts reports whether what a file has of a key belongs to the point in time. of is the key's tenure in that file.
func (p *pastOwners) counts(key string, of tenure) bool {
	return of == unrecorded || of == p.then.tenureOf(key)
}
