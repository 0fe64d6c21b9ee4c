package plan

import (
	"context"
	"errors"
	"slices"

	"ringkv/hashring/protocol/record"
)

// maxPasses is how often a command makes its plan at most. Keys that change during every pass would make its commit fail, too.
const maxPasses = 6

// ErrUnsettled says that no pass of an atomic plan has read a snapshot, and no two have agreed.
var ErrUnsettled = errors.New("the keys can't be read as a snapshot, and somebody keeps changing them: ringkv log shows " +
	"who. With -key-by-key, such a key doesn't hold up the others")

// A keyVersion is a key of a draft, with the version that its step expects.
type keyVersion struct {
	key     string
	version record.Version
}

// settle makes a draft that has all of any other client's transaction or nothing, if it is going to be atomic.
//
// One pass is enough if it has read a snapshot. Any other read may show a part of a transaction. But the next one then
// shows all of it, so two drafts in a row that agree will do as well.
func (p *Plan) settle(ctx context.Context, source Source) error {
	var previous []keyVersion
	for pass := 1; ; pass++ {
		tornBefore := p.Gateway.TornReads()
		if err := source(ctx, p.add); err != nil {
			return err
		}
		isSnapshot := p.Gateway.TornReads() == tornBefore
		agrees := pass > 1 && slices.Equal(p.keys, previous)
		switch {
		case isSnapshot, agrees, p.KeyByKey, p.checkFits(p.MaxBytes) != nil:
			return nil
		case pass == maxPasses && p.DryRun:
			return nil
		case pass == maxPasses:
			return ErrUnsettled
		}
		previous = p.keys
		p.Reset()
	}
}
