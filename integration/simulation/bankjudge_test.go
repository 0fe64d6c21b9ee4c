package simulation

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/oracle"
)

// This file judges a bank. It searches for no order: each value names the write that stored it, and each
// transfer names the values that it replaced. So the time grows with views times writes.

// judge holds the promises of transactions against what clients saw. Each folder has keys in all slots,
// so nothing counts if writes of any slot may be lost.
func (b *bank) judge() {
	if len(b.w.ledger.losses) > 0 {
		return
	}
	b.views = slices.DeleteFunc(b.views, b.isBeyondPromise)
	for _, v := range b.views {
		if err := b.checkValues(v); err != nil {
			b.w.fail("%v: %v", v, err)
			return
		}
	}
	for _, err := range []error{b.checkAccounts(), b.checkWhole(), b.checkFresh(publications, b.published),
		b.checkFresh(group, b.grouped)} {
		if err != nil {
			b.w.fail("%v", err)
		}
	}
}

// A stamp is the version of a record, and the true time at which it was sent.
type stamp struct{ sent, version record.Version }

// isBeyondPromise reports whether a view is of a time between a write and its version, and so long after
// the write that no clock may be that wrong. Nodes date their history by their clocks, so they may have
// dropped what the write replaced without knowing that they lack it.
func (b *bank) isBeyondPromise(v *view) bool {
	return v.past && slices.ContainsFunc(b.stamps, func(s stamp) bool {
		return s.version.After(v.at) && v.at.Time().Sub(s.sent.Time()) >= maxSkew-b.w.past.nodeBehind
	})
}

func (b *bank) viewsOf(folder string) []*view {
	return slices.DeleteFunc(slices.Clone(b.views), func(v *view) bool { return v.folder != folder })
}

// checkValues returns an error unless each value is that of a write which may have taken effect.
func (b *bank) checkValues(v *view) error {
	for key, held := range v.values {
		if held.By >= len(b.writes) || b.writes[held.By].sets[key] != held {
			return fmt.Errorf("nobody wrote that to %s", key)
		}
		if wr := b.writes[held.By]; wr.outcome == oracle.Failed {
			return fmt.Errorf("%s is from %v", key, wr)
		}
	}
	return nil
}

// transfersOf returns the IDs of the transfers that have led to a view of the accounts. It does them once
// more, and returns an error unless each finds what it replaced, and the result is the view.
func (b *bank) transfersOf(v *view) (map[int]bool, error) {
	done := map[int]bool{}
	for next := slices.Collect(maps.Values(v.values)); len(next) > 0; next = next[1:] {
		if id := next[0].By; !done[id] {
			done[id], next = true, slices.AppendSeq(next, maps.Values(b.writes[id].replaces))
		}
	}
	state := map[string]value{}
	for _, id := range slices.Sorted(maps.Keys(done)) {
		wr := b.writes[id]
		for _, key := range slices.AppendSeq(slices.Clone(wr.deletes), maps.Keys(wr.sets)) {
			if state[key] != wr.replaces[key] {
				return nil, fmt.Errorf("%s was %v, and yet there is %v", key, state[key], wr)
			}
			delete(state, key)
		}
		maps.Copy(state, wr.sets)
	}
	sum := 0
	for _, held := range v.values {
		sum += held.Balance
	}
	if !maps.Equal(state, v.values) || (sum != capital && len(state) > 0) {
		return nil, fmt.Errorf("that is a mixture with the sum %d: its transfers leave %v", sum, state)
	}
	return done, nil
}

// checkAccounts returns an error unless the views of the accounts are states of one sequence of transfers,
// and each has those that had ended before it. The past goes by versions, which may be seconds ahead.
func (b *bank) checkAccounts() error {
	views, done, ever := b.viewsOf(accounts), map[*view]map[int]bool{}, map[int]bool{}
	for _, v := range views {
		var err error
		if done[v], err = b.transfersOf(v); err != nil {
			return fmt.Errorf("%v: %w", v, err)
		}
		maps.Copy(ever, done[v])
	}
	for _, v := range views {
		for _, wr := range b.writes {
			acked := wr.folder == accounts && wr.outcome == oracle.OK
			due := wr.ended < v.call && (acked || ever[wr.id])
			if v.past {
				due = due && acked && wr.index <= v.at.Index()
			}
			switch has := done[v][wr.id]; {
			case due && !has:
				return fmt.Errorf("%v, without %v", v, wr)
			case has && v.past && wr.index > v.at.Index():
				return fmt.Errorf("%v, with the later %v", v, wr)
			}
		}
	}
	// The past is in the order of versions, which may be another one for transfers with no common account.
	var last *view
	views = slices.DeleteFunc(views, func(v *view) bool { return v.past })
	slices.SortStableFunc(views, func(x, y *view) int { return len(done[x]) - len(done[y]) })
	for i, v := range views {
		for id := range done[last] {
			if !done[v][id] {
				return fmt.Errorf("%v, and %v: neither comes after the other", last, v)
			}
		}
		for _, older := range views[:i] {
			if v.ended < older.call && len(done[older]) < len(done[v]) {
				return fmt.Errorf("%v, and later %v", v, older)
			}
		}
		last = v
	}
	if last != nil && len(done[last]) < len(ever) {
		return fmt.Errorf("the past has a transfer that never took effect: in the end %v", last)
	}
	return nil
}

// checkWhole returns an error if a view of the publications or the group has part of a transaction, or
// two. Only a blind PUT may take the place of one of its values.
//
// The past may show two whole publications: one that finds the folder empty shares no key with the one
// before, so a slow clock may give it the earlier version.
func (b *bank) checkWhole() error {
	for _, v := range slices.Concat(b.viewsOf(publications), b.viewsOf(group)) {
		for _, held := range v.values {
			wr := b.writes[held.By]
			for key, set := range wr.sets {
				if now, exists := v.values[key]; !exists || (now != set && !b.writes[now.By].blind) {
					return fmt.Errorf("%v, which is only part of %v", v, wr)
				}
			}
			if !v.past && v.folder == publications && len(v.values) != len(wr.sets) {
				return fmt.Errorf("%v, which is more than %v", v, wr)
			}
		}
	}
	return nil
}

// checkFresh returns an error if a view shows a key as some write left it, though another one began after
// that write was known, and was known itself before the view was asked for. A view of one moment must also have
// what was known before any write that it shows began.
func (b *bank) checkFresh(folder string, keys []string) error {
	views := slices.DeleteFunc(b.viewsOf(folder), func(v *view) bool { return v.past })
	known := make([]int64, len(b.writes)) // when each write was acknowledged, or first seen
	for id, wr := range b.writes {
		known[id] = wr.ended
	}
	for _, v := range views {
		for _, held := range v.values {
			known[held.By] = min(known[held.By], v.ended)
		}
	}
	var errs []error
	for _, key := range keys {
		for _, v := range views {
			held, exists := v.values[key]
			due := v.call
			for _, other := range v.values {
				if v.oneMoment {
					due = max(due, b.writes[other.By].call)
				}
			}
			var newest *write  // of those that the view must have, the one that began last
			shown := int64(-1) // the latest time at which a write that explains the view became known
			for id, wr := range b.writes {
				_, sets := wr.sets[key]
				deletes := slices.Contains(wr.deletes, key) && wr.outcome != oracle.Failed
				if (sets || deletes) && known[id] < due {
					newest = wr
				}
				if (exists && id == held.By) || (!exists && deletes && wr.call <= v.ended) {
					shown = max(shown, known[id])
				}
			}
			if newest != nil && shown < newest.call {
				errs = append(errs, fmt.Errorf("%v, but its %s is older than %v", v, key, newest))
				break
			}
		}
	}
	return errors.Join(errs...)
}
