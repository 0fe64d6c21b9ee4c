package oracle

import (
	"fmt"
	"slices"
	"time"
)

// An IndexRead is the indexes with which a read of Consul's API has shown a key.
type IndexRead struct {
	Key            string
	Create, Modify uint64
	Call, Return   int64
}

func (r IndexRead) String() string {
	return fmt.Sprintf("%q has CreateIndex %d and ModifyIndex %d [%v..%v]", r.Key, r.Create, r.Modify,
		time.Duration(r.Call), time.Duration(r.Return))
}

// CheckCreateIndexes returns an error unless a key keeps its CreateIndex until it is deleted, and then gets a later one.
//
// Two writes at once may both find no key, and a write may miss a concurrent delete. So it relies only on the reads and
// deletes during which no other write of the key was under way.
func CheckCreateIndexes(ops []Op, reads []IndexRead) error {
	return eachKey("CreateIndex stays until the key is deleted", ops, func(v *violation, key string, ops []Op) {
		writes := slices.DeleteFunc(ops, func(op Op) bool { return !op.writes() || op.Kind == Rewrite })
		own := slices.DeleteFunc(slices.Clone(reads), func(r IndexRead) bool { return r.Key != key })
		for _, first := range own {
			if first.Create == 0 || first.Create > first.Modify {
				v.add("%v", first)
			}
			staysUntil, newAfter := creatorBounds(writes, first)
			for _, later := range own {
				switch {
				case later.Call < first.Return:
				case later.Return < staysUntil && later.Create != first.Create:
					v.add("%v\nnothing has deleted it, but then\n%v", first, later)
				case later.Call > newAfter && later.Create <= first.Modify:
					v.add("%v\nit was deleted, but then\n%v", first, later)
				}
			}
		}
	})
}

// creatorBounds returns until when the key must have the CreateIndex of r, and after when it must have a later one.
func creatorBounds(writes []Op, r IndexRead) (staysUntil, newAfter int64) {
	staysUntil, newAfter = Never, Never
	for _, w := range writes {
		if w.openAt(r.Call) && (w.Kind == Delete || w.Call < r.Return) {
			staysUntil = min(staysUntil, w.Call)
		}
		overlaps := func(put Op) bool { return put.puts() && put.openAt(w.Call) && put.Call < w.Return }
		if w.Kind == Delete && w.Outcome == OK && w.Call > r.Return && !slices.ContainsFunc(writes, overlaps) {
			newAfter = min(newAfter, w.Return)
		}
	}
	return staysUntil, newAfter
}
