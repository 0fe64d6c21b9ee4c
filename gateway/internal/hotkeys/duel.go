package hotkeys

import "ringkv/gateway/record"

// A Duel is what one operation's reads of a contended key have shown of other coordinators' ballots.
//
// A ballot commits only if no later one is prepared while it runs. Backoff alone can't leave such gaps
// between hundreds of coordinators, so nobody joins a duel: while ballots follow each other and the
// key stays the same, all wait, and the last ballot wins.
type Duel struct {
	ballot, version record.Version // of the read before; zero unless the operation has yielded after it
}

// Yields takes the highest ballot and the newest version that a read has found. It reports whether to
// wait and read again, rather than prepare.
//
// A ballot that is still there after a wait counts as abandoned. If the key has changed meanwhile, it is
// this operation's turn, or a busy coordinator could starve it. A patient operation claims no turn,
// and prepares only if the key is at rest or its ballot is abandoned.
func (d *Duel) Yields(ballot, version record.Version, patient bool) bool {
	before := *d
	*d = Duel{}
	if !ballot.After(version) || ballot == before.ballot {
		return false
	}
	if !before.ballot.IsZero() && version != before.version && !patient {
		return false
	}
	*d = Duel{ballot, version}
	return true
}
