package main

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"ringkv/gateway/history"
	"ringkv/gateway/moment"
	"ringkv/gateway/nodeclient"
	"ringkv/gateway/settings"
	"ringkv/node/repair"
)

// This file is about how long a node keeps old values: -history and -history-size.

// newPast returns what gets the old values of slots that this node takes over.
func (n *node) newPast() *repair.Past {
	nodes := nodeclient.New(n.Dial)
	others := &history.Nodes{View: n.Source.View, Ask: nodes.Past, Timeout: time.Minute,
		Random: rand.Float64, Self: n.storage.id}
	return &repair.Past{Replica: n.replica, History: time.Duration(n.cfg.history), Ask: nodes.Past,
		Changes: others.Changes}
}

// age is a time that may be given in days, such as 7d.
type age time.Duration

const day = 24 * time.Hour

// String implements flag.Value.
func (a *age) String() string {
	if d := time.Duration(*a); d >= day && d%day == 0 {
		return fmt.Sprintf("%dd", d/day)
	}
	return time.Duration(*a).String()
}

var errAge = errors.New("want a time such as 7d or 12h, or 0")

// Set implements flag.Value.
func (a *age) Set(text string) error {
	d, err := moment.ParseDuration(text)
	if err != nil || d < 0 {
		return errAge
	}
	*a = age(d)
	return nil
}

// Unless the operator names a size, old values take a tenth of the disk at most, and leave a
// twentieth free: other programs need room, too.
const (
	historyShare = 10
	freeShare    = 20
)

// historyLimit returns how much room old values may take. A disk that doesn't say its size, or that
// an operator knows better, doesn't lower it.
func historyLimit(wanted settings.Bytes, given bool, data string) int64 {
	_, size := spaceOf(data)
	if given || size == 0 {
		return int64(wanted)
	}
	return min(int64(wanted), size/historyShare)
}

// historyRoom returns how to find out how many more bytes there are for old values, less than 0 if
// other programs need some back. It is nil if the operator has named a size.
func historyRoom(given bool, data string) func() int64 {
	if given {
		return nil
	}
	return func() int64 {
		free, size := spaceOf(data)
		if size == 0 {
			return math.MaxInt64 / 2
		}
		return free - size/freeShare
	}
}
