package consulacl

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"ringkv/hashring/base/keyname"
)

// This file is for tokens that are checked key by key. Consul's leader can't be asked about the keys whose names it refuses
// in a transaction (see keyname.TxnMayRefuse). Only a management token gets such a key, and the denial of others says why.

// uncheckedShown is how long the status reports that a key was denied for its name.
const uncheckedShown = time.Hour

// askConsul is Consul.Ask for all names.
func (c Client) askConsul(ctx context.Context, questions []Question) (Answer, error) {
	ac := c.control
	a, err := ac.Consul.Ask(ctx, c.token, questions)
	a.unasked = slices.DeleteFunc(a.unasked, func(q Question) bool { return q.Key == "" })
	if err != nil || len(a.unasked) == 0 {
		return a, err
	}
	self, err := ac.Consul.ReadSelf(ctx, c.token)
	if err != nil && !isLastingRefusal(err) {
		return Answer{}, err
	}
	if self.IsManagement {
		for i, q := range questions {
			a.Allowed[i] = a.Allowed[i] || slices.Contains(a.unasked, q)
		}
		return a, nil
	}
	ac.loggedNames.Do(func() {
		ac.Log.Warn("keys are denied, since a token is checked key by key, and Consul's servers refuse to check their names",
			"keys", fmt.Sprintf("%.2000q", a.unasked[:min(len(a.unasked), 10)]))
	})
	ac.mu.Lock()
	defer ac.mu.Unlock()
	ac.namesDeniedAt = time.Now()
	if t := ac.tokens[c.id]; t != nil {
		t.hasUncheckedNames = true
	}
	return a, nil
}

// WhyNamesAreDenied returns why a key has lately been denied because nobody could check its name, or "" if none has.
func (ac *Control) WhyNamesAreDenied() string {
	if ac == nil {
		return ""
	}
	ac.mu.Lock()
	defer ac.mu.Unlock()
	if time.Since(ac.namesDeniedAt) >= uncheckedShown {
		return ""
	}
	return "a token was checked key by key: " + string(cmp.Or(ac.obstacle, errFailing))
}

// uncheckedName returns the error for a name that was denied because nobody could check it, and otherwise nil. In the
// error, shown stands for the name.
func (c Client) uncheckedName(name, shown string) *Error {
	if c.Free() || name == "" || !keyname.TxnMayRefuse(name) {
		return nil
	}
	c.control.mu.Lock()
	defer c.control.mu.Unlock()
	if t := c.control.tokens[c.id]; t == nil || !t.hasUncheckedNames {
		return nil
	}
	detail := fmt.Sprintf("this token is checked key by key, and Consul's servers refuse to check permissions on the name %s: "+
		"see ringkv status, or send a management token", shown)
	return denied(detail, "Permission denied: "+detail)
}

// WhyUnchecked returns the error for a denial of one of these names, if that is only because nobody could check it.
// Otherwise it returns nil. The error doesn't show the name.
func (c Client) WhyUnchecked(name string) *Error {
	return c.uncheckedName(name, "of one of these keys (see the gateway's log)")
}
