package consulacl

import (
	"cmp"
	"context"
)

// This file tells the connections of peers without a key when Consul's ACLs are enabled. Unlike a client's request, such
// a connection is authorized only once.

// A period is a time that may have ended.
type period struct {
	ctx context.Context // done at its end
	end context.CancelFunc
}

func newPeriod() *period {
	ctx, end := context.WithCancel(context.Background())
	return &period{ctx, end}
}

// noteACLs records whether Consul has ACLs. Only Run calls it.
func (ac *Control) noteACLs(has bool) {
	if last := ac.noACLs.Load(); has {
		last.end()
	} else if last.ctx.Err() != nil {
		ac.noACLs.Store(newPeriod())
	}
	ac.acls.Store(&has)
}

// WithoutACLs returns a context that is done once Consul has ACLs, which may be already. Without Consul, it is never
// done. WithoutACLs waits for Consul's first answer, and fails if there is none.
func (ac *Control) WithoutACLs(ctx context.Context) (context.Context, error) {
	if ac.Consul != nil && ac.acls.Load() == nil {
		ac.awaitProbe(ctx, Request{})
		if ac.acls.Load() == nil {
			return nil, cmp.Or(ac.refusal.Load(), errACLsNotKnown)
		}
	}
	return ac.noACLs.Load().ctx, nil
}
