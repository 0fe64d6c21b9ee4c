package plan

import (
	"errors"
	"math"
	"strings"
	"time"

	"ringkv/gateway/record"
)

// A VersionRange selects the writes of one command. If both ends have the same Writer, which stands for a client at a
// gateway, it has only that Writer's versions.
type VersionRange struct{ First, Last record.Version }

// IsSet reports whether the range has any version.
func (r VersionRange) IsSet() bool { return !r.Last.IsZero() }

// Has reports whether v is in the range.
func (r VersionRange) Has(v record.Version) bool {
	return !r.First.After(v) && !v.After(r.Last) && (r.First.Writer != r.Last.Writer || v.Writer == r.First.Writer)
}

// Before returns the last point in time before the range.
func (r VersionRange) Before() record.Version {
	return record.Version{HLC: r.First.HLC - 1, Writer: math.MaxUint64}
}

// extend makes the range have v.
func (r *VersionRange) extend(v record.Version) {
	if !r.IsSet() {
		r.First, r.Last = v, v
	} else if v.Writer != r.First.Writer || v.Writer != r.Last.Writer {
		r.First.Writer, r.Last.Writer = 0, math.MaxUint64
	}
	r.First.HLC, r.Last.HLC = min(r.First.HLC, v.HLC), max(r.Last.HLC, v.HLC)
}

// String returns the text that Parse takes.
func (r VersionRange) String() string {
	if r.First == r.Last {
		return r.First.String()
	}
	return r.First.String() + ".." + r.Last.String()
}

// Parse sets the range from the value of undo -change.
func (r *VersionRange) Parse(text string) error {
	first, last, isRange := strings.Cut(text, "..")
	if !isRange {
		last = first
	}
	r.First, r.Last = parseRangeEnd(first, 0), parseRangeEnd(last, math.MaxUint64)
	if r.First.HLC == 0 || r.First.After(r.Last) {
		return errors.New("want the whole TIME of a line of ringkv log, a version, or FIRST..LAST. To go back to a " +
			"point in time, use -to")
	}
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
func (r VersionRange) IsOneTime() bool { return r.First.HLC == r.Last.HLC && r.First != r.Last }
