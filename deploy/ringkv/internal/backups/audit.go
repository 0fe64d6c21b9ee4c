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
	return key == q.Name || isFolder && Folders{q.Name}.Contain(key)
}

// overlaps reports whether the query asks for a time after from, up to to.
func (q LogQuery) overlaps(from, to time.Time) bool {
	return record.At(to).After(q.Since) && (q.Until.IsZero() || q.Until.After(record.At(from)))
}

// Coverage says what a saved log has.
type Coverage struct {
	From, To time.Time // of all change files in the place
	Excluded Folders   // have keys of the query, and some files leave out their changes
	// Holes has an error for each gap, and each missing or altered file, within the times of the query.
	Holes []error
}

// ReadLog calls do with the saved lines of /log/, as a gateway would send them for a query. But keys that have no change
// after Since are left out. It goes on after a hole. The source's name is ignored.
func ReadLog(ctx context.Context, from Source, q LogQuery, do func(line []byte) error) (Coverage, error) {
	c, err := newChain(ctx, from)
	if err != nil {
		return Coverage{}, err
	} else if len(c.files) == 0 {
		return Coverage{}, c.errNoChanges()
	}
	covered := Coverage{From: c.files[0].from, To: c.files[len(c.files)-1].to}
	var sorter output.Sorter
	defer sorter.Close()
	progress := output.Begin(ctx, output.Phase{Name: "reading the changes", Unit: "file"})
	defer progress.Finish()
	isWanted := func(i int) bool {
		return i < len(c.files) && q.overlaps(c.files[i].from.Add(-lateWriteWindow), c.files[i].to)
	}
	for i, f := range c.files {
		if c.hasGapBefore(i) && q.overlaps(c.files[i-1].to, f.from) {
			covered.Holes = append(covered.Holes, c.explainGap(ctx, i))
		}
		if !isWanted(i) {
			continue
		}
		excluded, err := c.addToLog(ctx, i, isWanted(i+1), q, &sorter)
		_, isAltered := errors.AsType[*alteredError](err)
		switch {
		case err != nil && !isAltered:
			return covered, err
		case !q.overlaps(f.from.Add(-settleTime), f.to):
		case isAltered:
			covered.Holes = append(covered.Holes, err)
		default:
			covered.Excluded = covered.Excluded.union(excluded.overlapping(q.Name))
		}
		progress.Add(1)
	}
	if err := c.checkEnd(ctx, q); err != nil {
		covered.Holes = append(covered.Holes, err)
	}
	progress.Finish()
	return covered, eachOnce(&sorter, q.Since, do)
}

// addToLog adds the lines of file i that a query selects, unless the file is altered.
func (c *chain) addToLog(ctx context.Context, i int, readsNext bool, q LogQuery, sorter *output.Sorter) (excluded Folders, _ error) {
	l, err := c.link(ctx, i, nil)
	if err != nil {
		return nil, err
	}
	if l.witness.Name != l.name { // only its own checksum, which comes last, can show damage
		if _, err := l.each(ctx, c.from, witness{}, func(loggedChange, []byte) error { return nil }); err != nil {
			return nil, err
		}
	}
	header, err := l.eachSettled(ctx, c.from, readsNext, func(change loggedChange, line []byte) error {
		if !q.selects(change.Key) || !q.Until.IsZero() && change.Version.After(q.Until) {
			return nil
		}
		if change.Unsettled {
			line = append([]byte(unsettledMark), line...)
		}
		return sorter.AddByKey(change.Key, change.Version, line)
	})
	return header.Excluded, err
}

// checkEnd returns an error if a backup names a change file that would follow the last one. It asks the newest backup, and the
// first one after that file, since the newest may be of another cluster.
func (c *chain) checkEnd(ctx context.Context, q LogQuery) error {
	end := c.files[len(c.files)-1].to
	_, next := c.backupsAround(record.At(end))
	if next == nil {
		return nil
	}
	for _, b := range slices.Compact([]stored{c.backups[len(c.backups)-1], *next}) {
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
		} else if isBetter := best.Initial && !c.Initial || best.lacksValue() && !c.lacksValue(); !isBetter {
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
