package backups

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/protocol/record"
)

// This file turns the change files of a place back into one log.

// lateWriteWindow is how long after the end of a query its files are read, for writes that took effect late. It is the
// nodes' default -history, beyond which a backup can't have found such a write.
const lateWriteWindow = 7 * 24 * time.Hour

// unsettledMark precedes the line of an Unsettled change while it is sorted.
const unsettledMark = "?"

// A LogQuery selects saved changes.
type LogQuery struct {
	Name         string         // a key, or a folder if it is empty or ends in a slash
	Since, Until record.Version // zero for no limit
}

func (q LogQuery) selects(key string) bool {
	isFolder := q.Name == "" || q.Name[len(q.Name)-1] == '/'
	return key == q.Name || (isFolder && Folders{q.Name}.Contain(key))
}

// overlaps reports whether the query asks for a time after from, up to to.
func (q LogQuery) overlaps(from, to time.Time) bool {
	return record.At(to).After(q.Since) && (q.Until.IsZero() || q.Until.After(record.At(from)))
}

// Coverage says what a saved log has.
type Coverage struct {
	From, To time.Time // of all change files in the place
	Excluded Folders   // have keys of the query, and some files leave out their changes
	// Holes has an error for each gap, and each file that can't be read, within the times of the query.
	Holes []error
}

// ReadLog calls do with the saved lines of /log/, as a gateway would send them for a query. But keys that have no change
// after Since are left out. It goes on after a hole. The source's name is ignored.
func ReadLog(ctx context.Context, from Source, q LogQuery, do func(line []byte) error) (Coverage, error) {
	var sorter output.Sorter
	defer sorter.Close()
	for listings := 1; ; listings++ {
		c, err := chainOfLog(ctx, from, q)
		if err != nil {
			return Coverage{}, err
		}
		covered, err := c.collectLog(ctx, q, &sorter)
		if err != nil {
			return covered, err
		}
		if !errors.Is(errors.Join(covered.Holes...), errReplaced) || listings == maxListings {
			return covered, eachOnce(&sorter, q.Since, do)
		}
		sorter.Close()
	}
}

// chainOfLog lists the files that a query needs, and the first and last ones of the place. So outside of the query's times, the
// chain has gaps that the place hasn't.
func chainOfLog(ctx context.Context, from Source, q LogQuery) (*chain, error) {
	all, err := list(ctx, from.Place)
	if err != nil {
		return nil, err
	}
	type span struct{ first, last time.Time }
	var needed span
	var ends []span
	if !q.Since.IsZero() {
		needed.first = q.Since.Moment()
		ends = append(ends, span{last: time.Unix(0, 0)})
	}
	if !q.Until.IsZero() && len(all) > 0 {
		needed.last = q.Until.Moment().Add(lateWriteWindow)
		ends = append(ends, span{first: all[len(all)-1].time})
	}
	var files []changeFile
	for _, s := range append(ends, needed) {
		more, err := listChanges(ctx, from.Place, s.first, s.last)
		if err != nil {
			return nil, err
		}
		files = append(files, more...)
	}
	c := &chain{from: from, files: chainOf(files), backups: all}
	if len(c.files) == 0 {
		return nil, c.errNoChanges()
	}
	return c, nil
}

// collectLog adds the lines that a query selects.
func (c *chain) collectLog(ctx context.Context, q LogQuery, sorter *output.Sorter) (Coverage, error) {
	covered := Coverage{From: c.files[0].from, To: c.files[len(c.files)-1].to}
	for i, f := range c.files {
		if c.hasGapBefore(i) && q.overlaps(c.files[i-1].to, f.from) {
			covered.Holes = append(covered.Holes, c.explainGap(ctx, i))
		}
	}
	isNear := func(f changeFile) bool { return q.overlaps(f.from.Add(-settleTime), f.to) }
	// Of a later file, the label tells whether it has late writes. An interim file never has.
	read := &chain{from: c.from, backups: c.backups}
	for i, f := range c.files {
		isWitness := i > 0 && isNear(c.files[i-1])
		if isNear(f) || isWitness || (!f.isInterim && q.overlaps(f.from.Add(-lateWriteWindow), f.to)) {
			read.files = append(read.files, f)
		}
	}
	files := linkReader{chain: read, end: len(read.files),
		wants: func(f changeFile, l changeLabel) bool { return isNear(f) || l.mayHaveLateWrites() }}
	err := files.eachLink(ctx, 0, func(i int, l *link, nextSince time.Time) error {
		if l.hasLines() {
			l.err = addToLog(ctx, l, nextSince, q, sorter)
			if _, isAltered := errors.AsType[*alteredError](l.err); l.err != nil && !isAltered {
				return l.err
			}
		}
		from := l.from // the file before has the times in which the two overlap
		if i > 0 && read.files[i-1].to.After(from) {
			from = read.files[i-1].to
		}
		switch {
		case !q.overlaps(from, l.to):
		case l.err != nil:
			covered.Holes = append(covered.Holes, l.err)
		default:
			covered.Excluded = covered.Excluded.union(l.header.Excluded.overlapping(q.Name))
		}
		return nil
	})
	if err != nil {
		return covered, err
	}
	if err := c.checkEnd(ctx, q); err != nil {
		covered.Holes = append(covered.Holes, err)
	}
	return covered, nil
}

// addToLog adds the lines of a file that a query selects.
func addToLog(ctx context.Context, l *link, nextSince time.Time, q LogQuery, sorter *output.Sorter) error {
	return l.each(ctx, nextSince, func(change loggedChange, line []byte) error {
		if !q.selects(change.Key) || (!q.Until.IsZero() && change.Version.After(q.Until)) {
			return nil
		}
		if change.Unsettled {
			line = append([]byte(unsettledMark), line...)
		}
		return sorter.AddByKey(change.Key, change.Version, line)
	})
}

// checkEnd returns an error if a backup names a change file that would follow the last one. It asks the newest backup, and the
// first one after that file, since the newest may be of another cluster.
func (c *chain) checkEnd(ctx context.Context, q LogQuery) error {
	end := c.files[len(c.files)-1].to
	_, later := c.nearest(record.At(end))
	if len(later) == 0 {
		return nil
	}
	for _, b := range slices.Compact([]stored{c.backups[len(c.backups)-1], later[0]}) {
		if !q.overlaps(end, b.time) {
			continue
		}
		if missing := c.witnessIn(ctx, b).Name; missing != "" {
			return fmt.Errorf("%s has no changes between %s and %s: the file %s is missing", c.from.Place, formatTime(end),
				formatTime(b.time), output.Printable(missing))
		}
	}
	return nil
}

// eachOnce calls do with the sorted lines, without the repetitions that overlapping logs cause. Of a key's lines up to since,
// it passes on only the last, and only if a later one follows.
func eachOnce(sorter *output.Sorter, since record.Version, do func(line []byte) error) error {
	var best, passed loggedChange // the best line of the present version, and the last one before it
	var bestLine, stateLine []byte
	end := func() error {
		if best.Key != passed.Key {
			passed, stateLine = loggedChange{}, nil
		}
		repeatsValue := best.Initial && passed.Key != "" && best.Version == passed.known().Reindexed()
		if best.Key == "" || repeatsValue {
			return nil
		}
		passed = best
		if start, isInitial := bytes.CutSuffix(bestLine, []byte(initialMark)); isInitial {
			bestLine = append(start, "}\n"...)
		}
		if !best.Version.After(since) {
			stateLine = bestLine
			if best.isDeletion() {
				stateLine = nil
			}
			return nil
		}
		if stateLine != nil {
			if err := do(stateLine); err != nil {
				return err
			}
			stateLine = nil
		}
		return do(bestLine)
	}
	var unsettled loggedChange // comes before the next file's line of the same version
	var unsettledLine []byte
	err := sorter.Each(func(line []byte) error {
		line, isUnsettled := bytes.CutPrefix(line, []byte(unsettledMark))
		c, err := parseChange(line)
		switch {
		case err != nil:
			return err
		case isUnsettled:
			unsettled, unsettledLine = c, bytes.Clone(line)
			return nil
		case c.lacksValue() && c.Key == unsettled.Key && c.Version == unsettled.Version:
			c, line = unsettled, unsettledLine
		}
		if c.Key != best.Key || c.Version != best.Version {
			err = end()
		} else if isBetter := (best.Initial && !c.Initial) || (best.lacksValue() && !c.lacksValue()); !isBetter {
			return nil
		}
		best, bestLine = c, bytes.Clone(line)
		return err
	})
	if err != nil {
		return err
	}
	return end()
}
