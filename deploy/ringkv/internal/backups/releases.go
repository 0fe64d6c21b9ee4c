package backups

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/core/ownership"
	"ringkv/hashring/protocol/record"
)

// This file finds the folders whose changes are missing from a change file because of a release to Consul. A release ends a
// folder's history, so what no earlier run has saved is lost. A file has only the owners at its end, so a new adoption hides
// the release. But each move takes the next turn, and the turn of a hidden move is in no entry:
//
//	file until 10:00      web/ is ringkv's, turn 1
//	file until 11:00      web/ is ringkv's since 10:40, turn 3      turn 2 was its release, at an unknown time before 10:40

// releaseHoles returns an error for each release that has cost a file changes which a query asks for. It considers only the
// times after from.
func (c *chain) releaseHoles(ctx context.Context, l *link, from time.Time, q LogQuery) (holes []error) {
	o := l.owners()
	for _, folder := range c.unsavedFolders(ctx, l, record.At(from)) {
		_, entry, _ := ownership.Entries(o).Of(folder)
		hasSelectedKeys := q.selects(folder) || Folders{folder}.Contain(q.Name)
		if !hasSelectedKeys || !q.overlaps(from, entry.Since) || l.header.Excluded.Contain(folder) {
			continue
		}
		name := output.Printable(folder)
		if folder == "" {
			name = "*"
		}
		end := entry.Since.Add(time.Second - 1).Truncate(time.Second) // -since with this time is past the hole
		holes = append(holes, fmt.Errorf("%s has no changes of %s between %s and %s: that folder was released to Consul before "+
			"a backup could save them", c.from.Place, name, formatTime(from), formatTime(end)))
	}
	return holes
}

// unsavedFolders returns the folders that may have been released between a time and the end of a file, sorted.
func (c *chain) unsavedFolders(ctx context.Context, l *link, after record.Version) Folders {
	o := l.owners()
	released := slices.DeleteFunc(Folders(slices.Sorted(maps.Keys(o))), func(folder string) bool {
		return !o.isReleasedAfter(folder, after)
	})
	if len(o.readoptedSince(nil, after)) == 0 { // the earlier owners can only rule folders out, so they needn't be read
		return released
	}
	return released.union(o.readoptedSince(c.ownersBefore(ctx, l), after))
}

// readoptedSince returns the folders that were adopted after a time, and may have been released since an earlier table, sorted.
// earlier is nil if it isn't known. A missing turn doesn't say which folder has moved, so each one that it fits is returned.
func (o owners) readoptedSince(earlier owners, after record.Version) []string {
	folders := Folders(slices.Collect(maps.Keys(o))).union(slices.Collect(maps.Keys(earlier)))
	return slices.DeleteFunc(folders, func(folder string) bool {
		if !o.tenureOf(folder).beginsAfter(after) {
			return true
		}
		needed := 1 // the release
		if earlier.tenureOf(folder) == notOwned {
			needed++ // the adoption before it
		}
		_, entry, _ := ownership.Entries(o).Of(folder)
		return o.countMissingTurns(ownership.Entries(earlier).LastTurn(), entry.Turn) < needed
	})
}

// countMissingTurns counts the turns strictly between two others that no entry has.
func (o owners) countMissingTurns(after, before int) int {
	present := map[int]bool{}
	for _, entry := range o {
		if after < entry.Turn && entry.Turn < before {
			present[entry.Turn] = true
		}
	}
	return max(0, before-after-1) - len(present)
}

// ownersBefore returns the owners in the file that l continues, or else in the last backup up to its start. It returns nil if
// neither can be read.
func (c *chain) ownersBefore(ctx context.Context, l *link) owners {
	if f, ok := parseChangeFile(l.label.Previous.Name); ok {
		before := newLink(c.from, f)
		defer before.local.Close()
		before.fetch(ctx, func(changeLabel) bool { return true })
		var w witness
		if l.label.Previous.SHA256 != "" { // there is none of a file that was archived at that time
			w = witness{l.label.Previous, "the one in " + l.name}
		}
		before.verify(ctx, w)
		if o := before.owners(); before.hasLines() && o != nil {
			return o
		}
	}
	for _, b := range slices.Backward(c.backups) {
		if b.time.After(l.from) {
			continue
		}
		found, err := Check(ctx, Source{c.from.Place, b.name, c.from.Identities}, nil)
		if err != nil || !l.label.origin().mayHaveMade(originOf(found.About), b.time) {
			return nil
		}
		return parseOwners(found.About.Folders)
	}
	return nil
}
