package cdc

import (
	"slices"
	"strings"
	"time"
)

// maxStages bounds the memory of a progress.
const maxStages = 128

// A progress says when a catch-up has passed each key. If the feeds are lost meanwhile, another one follows from the time
// at which it began. That one leaves out the changes that the first has found on its way, which after a bulk job are nearly
// all. The stages are sorted by key.
type progress []stage

// A stage has the keys behind the previous stage, up to upTo, of which the client has all writes up to since. An empty upTo
// stands for no end.
type stage struct {
	upTo  string
	since time.Time
}

// add appends a stage, unless the earlier ones have its keys.
func (p *progress) add(upTo string, since time.Time) {
	if n := len(*p); n > 0 && upTo != "" && upTo <= (*p)[n-1].upTo {
		return
	}
	if len(*p) == maxStages { // each pair of stages becomes one, with the earlier time
		for i := range maxStages / 2 {
			(*p)[i] = stage{(*p)[2*i+1].upTo, (*p)[2*i].since}
		}
		*p = (*p)[:maxStages/2]
	}
	*p = append(*p, stage{strings.Clone(upTo), since})
}

// since returns the time up to which the client has all writes of a key, or zero.
func (p progress) since(key string) time.Time {
	i, _ := slices.BinarySearchFunc(p, key, func(s stage, key string) int {
		if s.upTo == "" {
			return 1
		}
		return strings.Compare(s.upTo, key)
	})
	if i == len(p) {
		return time.Time{}
	}
	return p[i].since
}
