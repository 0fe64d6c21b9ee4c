package listmerge

import "ringkv/hashring/protocol/record"

// A part is one node's record of the key that is being merged.
type part struct {
	node string // the node's placement.Identity
	held *record.Record
}

// A remainder is what is left of a node's answer. It is never empty.
type remainder struct {
	node    string
	records []record.Record
}

// remainders is a min-heap by the first key, so that merging a key takes time for its replicas, and not for all nodes.
// Package container/heap would add an indirect call to each comparison, in the innermost loop of all lists.
type remainders []remainder

func remaindersOf(answers []*Answer) (h remainders, longest int) {
	h = make(remainders, 0, len(answers))
	for _, a := range answers {
		if len(a.Records) > 0 {
			h, longest = append(h, remainder{a.Node, a.Records}), max(longest, len(a.Records))
		}
	}
	for i := len(h)/2 - 1; i >= 0; i-- {
		h.siftDown(i)
	}
	return h, longest
}

// first returns the first key that is left, or "" if none is.
func (h remainders) first() string {
	if len(h) == 0 {
		return ""
	}
	return h[0].records[0].Key
}

// take removes one record of the first key.
func (h *remainders) take() part {
	top := &(*h)[0]
	taken := part{top.node, &top.records[0]}
	for len(top.records) > 0 && top.records[0].Key == taken.held.Key { // a node has one vote, even if it repeats a key
		top.records = top.records[1:]
	}
	if len(top.records) == 0 {
		*top, *h = (*h)[len(*h)-1], (*h)[:len(*h)-1]
	}
	h.siftDown(0)
	return taken
}

func (h remainders) siftDown(i int) {
	for child := 2*i + 1; child < len(h); i, child = child, 2*child+1 {
		if child+1 < len(h) && h[child+1].records[0].Key < h[child].records[0].Key {
			child++
		}
		if h[i].records[0].Key <= h[child].records[0].Key {
			return
		}
		h[i], h[child] = h[child], h[i]
	}
}
