package simulation

import (
	"context"
	"errors"
	"time"

	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
)

// peersOf returns how the process of a node asks other nodes, as program.Follow sets it up.
func (w *world) peersOf(by *process) *membership.Peers {
	return &membership.Peers{Remembered: w.remembered(by),
		Roster: askSource(w, by, (*membership.Source).Roster), Rank: askSource(w, by, (*membership.Source).Rank)}
}

// askSource returns how a process asks for something that the Source of a member tells.
func askSource[T any](w *world, by *process, tell func(*membership.Source) T) ask[T] {
	return func(ctx context.Context, m placement.Member) (answer T, _ error) {
		if err := w.reach(by)(ctx, m); err != nil {
			return answer, err
		}
		h := w.net.at(m.Addr)
		if h == nil {
			return answer, errAway
		}
		return tell(h.source), sleep(ctx, 100*time.Microsecond)
	}
}

// follow runs the Source of a node's process, and ends the process if that turns out to be a double.
func (n *node) follow(p *process, source *membership.Source) error {
	err := source.Run(p.ctx)
	if _, double := errors.AsType[*membership.DoubleError](err); double {
		n.w.trace.note(n.name, "stops serving: %v", err)
		n.endOf(p)
		return nil
	}
	return err
}

// whenCleared runs a part of a node's process once the node may register.
func whenCleared(p *process, source *membership.Source, part func() error) error {
	select {
	case <-source.Cleared():
		return part()
	case <-p.ctx.Done():
		return nil
	}
}
