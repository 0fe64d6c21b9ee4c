package main

import (
	"errors"
	"slices"

	"ringkv/deploy/internal/checkout"
)

// maxPasses is how often a plan is made at most.
const maxPasses = 6

// passes makes a snapshot of a plan that is made from an export, which needs no history. An export reads key by key,
// so it may show a part of a transaction. But the next one then shows all of it, so two plans in a row that
// agree take back all of a transaction, or nothing. A key outside of the plan may change as often as it likes.
type passes struct {
	made int
	last []checkout.Step
}

// repeat reports whether a plan has to be made once more. Keys that change during every pass would make its
// commit fail, too.
func (p *passes) repeat(plan []checkout.Step) (bool, error) {
	last := p.last
	p.made, p.last = p.made+1, plan
	same := func(a, b checkout.Step) bool { return a.Key == b.Key && a.Version == b.Version }
	switch {
	case p.made > 1 && slices.EqualFunc(plan, last, same):
		return false, nil
	case p.made == maxPasses:
		return false, errors.New("somebody keeps changing keys of the plan: ringkv log shows who")
	}
	return true, nil
}
