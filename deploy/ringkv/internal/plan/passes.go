package plan

import (
	"slices"

	"ringkv/gateway/formats/changeset"
)

// maxPasses is how often a command makes its plan at most. Keys that change during every pass would make its commit fail, too.
const maxPasses = 6

// passes are the plans that a command has made so far, each without its values. They make a snapshot without any history.
//
// An export reads key by key, so it may show a part of a transaction. But the next one then shows all of it, so two plans
// in a row that agree take back all of a transaction, or nothing. A key outside of the plan may change as often as it likes.
type passes [][]changeset.Change

// settle returns what to do of the next plan, or false if that may have a part of a transaction.
//
// While clients create keys, no two plans with deletions agree. So the last pass leaves out the new keys, except those
// with the version of an earlier step, which are of its transaction. A key that a transaction has deleted has no
// version, so the keys with files have to agree in three plans: the second has then seen the rest.
func (p passes) settle(next []changeset.Change) (_ []changeset.Change, ok bool) {
	if len(p) == 0 {
		return nil, false
	}
	last := p[len(p)-1]
	if agree := slices.EqualFunc(next, last, isSameStep); agree || len(p)+1 < maxPasses {
		return next, agree
	}
	var settled []changeset.Change
	for _, s := range next {
		if slices.ContainsFunc(last, func(l changeset.Change) bool { return l.Version == s.Version }) {
			settled = append(settled, s)
		} else if slices.ContainsFunc(last, func(l changeset.Change) bool { return l.Key == s.Key }) {
			return nil, false
		}
	}
	return settled, len(settled) > 0 && agreeOnFiles(p[len(p)-2], last) && agreeOnFiles(last, next)
}

func isSameStep(a, b changeset.Change) bool { return a.Key == b.Key && a.Version == b.Version }

// agreeOnFiles reports whether two plans are equal but for the keys that only the export has named.
func agreeOnFiles(a, b []changeset.Change) bool {
	listed := func(s changeset.Change) bool { return s.Delete || s.Check }
	return slices.EqualFunc(slices.DeleteFunc(slices.Clone(a), listed), slices.DeleteFunc(slices.Clone(b), listed), isSameStep)
}
