package consulacl

import (
	"cmp"
	"context"
	"errors"
)

// This file tells a gateway's status and its readiness check whether clients can be authorized.

// WhyAllAreRefused returns an error while no client is served, whatever its token and its address. A nil Control
// refuses nobody.
func (ac *Control) WhyAllAreRefused() error {
	if ac != nil && ac.Trust.Auto() && ac.Consul != nil && ac.acls.Load() == nil {
		return errors.New(cmp.Or(ac.refusal.Load(), errACLsNotKnown).Detail)
	}
	return nil
}

// FailsTokens reports whether clients may need a token, and Consul can't check one now. It asks Consul, since an
// outage that no request has met is noticed only by the next probe. It also tries to get the rules of the anonymous token,
// so that Status knows an obstacle before any client has met it.
func (ac *Control) FailsTokens(ctx context.Context) bool {
	if ac == nil || !ac.Trust.On() || ac.Consul == nil {
		return false
	}
	if acls := ac.acls.Load(); acls == nil || !*acls {
		return false
	}
	_, err := ac.Consul.Ask(ctx, anonymous, []Question{{ac.Placement, Write}})
	if err == nil {
		_, _ = Client{control: ac, token: anonymous, id: hashOf(anonymous)}.awaitRules(ctx) // only Status tells the result
	}
	return err != nil
}
