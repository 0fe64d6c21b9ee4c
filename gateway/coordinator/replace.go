package coordinator

import (
	"context"
	"errors"
	"time"

	"ringkv/gateway/record"
)

// ceilingTries is how many reads Replace makes before it writes by a ballot instead.
const ceilingTries = 5

var errAboveCeiling = errors.New("the write needs a version above its ceiling")

// Replace is a Put that reads the key first, and keeps its lock: see record.LockAfterWrite. If keep
// says so of what is there, it writes nothing and returns the version by which clients know that.
// keep may be called more than once, and gets no value if rec is a tombstone. The new version has a
// later Index than the one before.
//
// Without a lock it needs no ballot. But a lock may be acquired between the read and the write. So
// the read names a ceiling, which the write doesn't exceed, and replicas keep later locks above it.
//
// The first ceiling is the write's version itself, made beforehand. If the read finds something
// newer, others write the key too, and the next ceiling lies ahead by twice the time taken so far.
// Always lying ahead would date each lock in a busy slot ahead.
func (c *Coordinator) Replace(ctx context.Context, rec record.Record,
	keep func(present record.Record) bool) (record.Version, error) {
	o, err := c.admit(ctx, c.writes, rec.Key)
	if err != nil {
		return record.Version{}, err
	}
	defer o.leave()
	rec.Lock = nil
	first := oneValue
	if rec.Deleted {
		first = versions
	}
	opt := writeOptions{askedFirst: true, first: c.clock.Stamp(record.Version{}).By(o.author)}
	o.ceiling = opt.first
	for range ceilingTries {
		present, err := o.read(first, record.Version{})
		if err != nil || keep(present) {
			return present.Known(), err
		}
		if o.ceiling.IsZero() || present.Lock != nil && present.Locked(c.clock.Now()) {
			break
		}
		opt.maxVersion = o.ceiling
		if v, err := o.write(rec, opt); err != errAboveCeiling {
			return v, err
		}
		opt.first = record.Version{}
		ahead := min(2*time.Since(o.began)+time.Millisecond, c.timing.maxCeiling)
		o.ceiling = record.At(c.clock.Stamp(o.highestSeen).Moment().Add(ahead))
	}
	defer c.opt.Metrics.wrote(time.Now())
	_, after, err := o.propose(writer, nil).changeLatched(func(held record.Record) *record.Record {
		if keep(held) {
			return nil
		}
		return &rec
	}, record.Version{})
	return after.Known(), err
}
