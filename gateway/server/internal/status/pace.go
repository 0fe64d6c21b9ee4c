package status

import "time"

// This file estimates how long a node still copies. Its -move-rate doesn't tell, since the disks may be slower.

const (
	// A rate rests on at least paceMinSlots and paceMinTime. A node copies 16 slots at a time, which may all end
	// together, and its first second isn't typical.
	paceMinSlots = 32
	paceMinTime  = 5 * time.Second
	// paceWindow is the age at which a sample replaces the one before it, so that the estimate follows a changing rate.
	paceWindow = 30 * time.Second
)

// A paceSample is how many slots a node lacked at some time.
type paceSample struct {
	at      time.Time
	lacking int
	resumed int // rises when a prefill finds records from before a restart, which says nothing about its rate
}

// A pace follows one node through one rebalance. The zero value has no sample yet.
type pace struct {
	base     paceSample // the rate is measured from here
	nextBase paceSample
	advanced paceSample // the last sample that showed progress
}

// observe adds a sample of a node that lacks some slots, and returns the time left, or 0 if that isn't known.
func (p *pace) observe(now paceSample) time.Duration {
	if now.lacking >= p.base.lacking || now.lacking > p.advanced.lacking || now.resumed > p.advanced.resumed {
		*p = pace{now, now, now}
		return 0
	}
	if now.lacking < p.advanced.lacking {
		p.advanced = now
	}
	if now.at.Sub(p.nextBase.at) >= paceWindow && p.nextBase.lacking-now.lacking >= paceMinSlots {
		p.base, p.nextBase = p.nextBase, now
	}
	copied := p.base.lacking - now.lacking
	if copied < paceMinSlots || now.at.Sub(p.base.at) < paceMinTime {
		return 0
	}
	perSlot := p.advanced.at.Sub(p.base.at) / time.Duration(copied)
	isStalled := now.at.Sub(p.advanced.at) > max(paceMinTime, 2*paceMinSlots*perSlot)
	if isStalled {
		*p = pace{now, now, now}
		return 0
	}
	return perSlot * time.Duration(now.lacking)
}
