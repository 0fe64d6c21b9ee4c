package plan

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringkv/hashring/protocol/record"
)

// A VersionRange selects writes, as the value of undo -change does:
//
//	VERSION                          one write, or one transaction
//	FIRST..LAST                      the writes in between. If both have the same Writer, only those of that Writer
//	FIRST..LAST,run:R                the writes of a record.Run, through any gateways. They may go on after LAST
//	…,writer:W,puts:0,deletes:300    also those of a Writer without the run's mark, if they are no more than these
//
// The last form is for a gateway that didn't get the run. Its Writer stands for all clients with one address and token.
type VersionRange struct {
	First, Last record.Version

	run      record.Run
	namesRun bool     // the ends alone don't select the writes of the run
	writers  []uint64 // of the unmarked writes
	unmarked WriteCounts
}

// WriteCounts counts the changes of keys by their kind.
type WriteCounts struct{ puts, deletes int }

func (c *WriteCounts) add(isDelete bool) {
	if isDelete {
		c.deletes++
	} else {
		c.puts++
	}
}

// IsSet reports whether the range has any version.
func (r *VersionRange) IsSet() bool { return !r.Last.IsZero() }

// Select reports whether the range has a change of a key. seen counts the unmarked ones among them so far.
func (r *VersionRange) Select(v record.Version, isDelete bool, seen *WriteCounts) (bool, error) {
	switch {
	case !r.namesRun:
		return r.Has(v), nil
	case v.HLC < r.First.HLC:
		return false, nil
	case r.run.Made(v):
		return true, nil
	case v.HLC > r.Last.HLC, !slices.Contains(r.writers, v.Writer):
		return false, nil
	case isDelete && r.unmarked.deletes == 0, !isDelete && r.unmarked.puts == 0:
		return false, nil
	}
	seen.add(isDelete)
	if seen.puts > r.unmarked.puts || seen.deletes > r.unmarked.deletes {
		return false, fmt.Errorf("another client with the same address and token has written there at the same time, and its "+
			"writes can't be told from those of that command: the gateway didn't get the header %s, which a proxy "+
			"may drop. To roll back the writes of all clients, replace -change by -to %v, and read the plan", record.RunHeader, r.Before())
	}
	return true, nil
}

// Has reports whether the ends of the range select v.
func (r *VersionRange) Has(v record.Version) bool {
	return !r.First.After(v) && !v.After(r.Last) && (r.First.Writer != r.Last.Writer || v.Writer == r.First.Writer)
}

// Before returns the last point in time before the range.
func (r *VersionRange) Before() record.Version {
	return record.Version{HLC: r.First.HLC - 1, Writer: math.MaxUint64}
}

// extend makes the range have a change of a key.
func (r *VersionRange) extend(v record.Version, isDelete bool) {
	if !r.IsSet() {
		r.First, r.Last = v, v
	}
	if !r.run.Made(v) {
		r.unmarked.add(isDelete)
		if !slices.Contains(r.writers, v.Writer) {
			r.writers = append(r.writers, v.Writer)
		}
	}
	r.namesRun = r.namesRun || (v != r.First && (v.Writer != r.First.Writer || len(r.writers) > 0))
	if r.First.After(v) {
		r.First = v
	}
	r.Last = record.Later(r.Last, v)
}

// expectMore makes the range have the run's writes whose outcome is unknown. They may come after Last, or through
// another gateway.
func (r *VersionRange) expectMore() { r.namesRun = r.namesRun || (r.run != 0 && len(r.writers) == 0) }

// String returns the text that Parse takes.
func (r *VersionRange) String() string {
	if r.First == r.Last && !r.namesRun {
		return r.First.String()
	}
	text := r.First.String() + ".." + r.Last.String()
	if !r.namesRun {
		return text
	}
	text += ",run:" + r.run.String()
	for _, writer := range r.writers {
		text += fmt.Sprintf(",writer:%016x", writer)
	}
	if len(r.writers) > 0 {
		text += fmt.Sprintf(",puts:%d,deletes:%d", r.unmarked.puts, r.unmarked.deletes)
	}
	return text
}

// runSuffix matches what follows ",run:".
var runSuffix = regexp.MustCompile(`^([0-9a-f]{8})(?:((?:,writer:[0-9a-f]{16})+),puts:(\d{1,9}),deletes:(\d{1,9}))?$`)

// Parse sets the range from the value of undo -change.
func (r *VersionRange) Parse(text string) error {
	text, suffix, namesRun := strings.Cut(strings.TrimSpace(text), ",run:")
	first, last, isRange := strings.Cut(text, "..")
	if !isRange {
		last = first
	}
	*r = VersionRange{First: parseRangeEnd(first, 0), Last: parseRangeEnd(last, math.MaxUint64), namesRun: namesRun}
	if r.First.HLC == 0 || r.First.After(r.Last) {
		return errors.New("want the whole TIME of a line of ringkv log, a version, or FIRST..LAST. To go back to a " +
			"point in time, use -to")
	}
	if !namesRun {
		return nil
	}
	parts := runSuffix.FindStringSubmatch(suffix)
	if parts == nil {
		return errors.New("it is cut off or changed: copy the whole undo command that was printed")
	}
	// The pattern has checked all numbers. Missing ones are 0.
	r.run = record.ParseRun(parts[1])
	for _, hex := range strings.Split(parts[2], ",writer:")[1:] {
		writer, _ := strconv.ParseUint(hex, 16, 64)
		r.writers = append(r.writers, writer)
	}
	r.unmarked.puts, _ = strconv.Atoi(parts[3])
	r.unmarked.deletes, _ = strconv.Atoi(parts[4])
	return nil
}

// parseRangeEnd parses a version, or its TIME in ringkv log, which gets that writer. It returns zero for any other text.
func parseRangeEnd(text string, writer uint64) record.Version {
	text = strings.TrimSpace(text)
	if t, err := time.Parse(time.RFC3339, text); err == nil {
		return record.Version{HLC: record.At(t).HLC, Writer: writer}
	}
	version, _ := record.ParseVersion(text)
	return version
}

// IsOneTime reports whether the range is the TIME of a line of the log, which doesn't name the writer.
func (r *VersionRange) IsOneTime() bool {
	return r.First.HLC == r.Last.HLC && r.First != r.Last && !r.namesRun
}
