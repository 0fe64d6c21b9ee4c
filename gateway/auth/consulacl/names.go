package consulacl

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"
	"unicode/utf8"

	"ringkv/hashring/base/keyname"
)

// This file authorizes the keys that the leader can't be asked about, because Consul refuses their names in a
// transaction (see keyname.TxnMayRefuse). The leader confirms the token, and the agent evaluates its rules. As with a
// proof, the agent counts only under the conditions of staleness.go, and only for recheckInterval. Where it doesn't
// count, only a management token gets such a key, and the denial of other tokens says why.

const (
	// globalManagement is the ID of Consul's built-in policy that allows everything. Its rules can't be changed.
	globalManagement = "00000000-0000-0000-0000-000000000001"
	// uncheckedShown is how long the status reports that a key was denied for its name.
	uncheckedShown = time.Hour
)

// askConsul is Consul.Ask for all names.
func (c Client) askConsul(ctx context.Context, questions []Question) (Answer, error) {
	ac := c.control
	a, err := ac.Consul.Ask(ctx, c.token, questions)
	// These can't be keys, or the agent's response wouldn't repeat them whole and unchanged.
	a.unasked = slices.DeleteFunc(a.unasked, func(q Question) bool {
		return q.Key == "" || len(q.Key) > 2*keyname.MaxLen || !utf8.ValidString(q.Key)
	})
	if err != nil || len(a.unasked) == 0 {
		return a, err
	}
	allowed, obstacle, err := c.askAgentAboutKeys(ctx, a.unasked)
	if status := refusalStatus(err); status != 0 && status != http.StatusTooManyRequests {
		obstacle = fmt.Sprintf("the agent responds %d: let ringkv use %s and /v1/acl/token/self", status, authorizePath)
	} else if errors.Is(err, errUnrecognized) {
		obstacle = errUnrecognized.Error()
	} else if err != nil {
		return Answer{}, err
	}
	for i, q := range questions {
		a.Allowed[i] = a.Allowed[i] || slices.Contains(allowed, q)
	}
	if obstacle != "" {
		ac.loggedNames.Do(func() {
			ac.Log.Warn("keys are denied, since Consul's servers refuse to check their names, and the agent can't check "+
				"them in their place", "keys", fmt.Sprintf("%q", a.unasked[:min(len(a.unasked), 10)]), "reason", obstacle)
		})
	}
	ac.mu.Lock()
	defer ac.mu.Unlock()
	if obstacle != "" {
		ac.nameObstacle, ac.nameObstacleAt = obstacle, time.Now()
	}
	if t := ac.tokens[c.id]; t != nil && (obstacle != "" || len(allowed) > 0) {
		t.nameObstacle = obstacle
	}
	return a, nil
}

// askAgentAboutKeys returns the questions that the agent allows, or else why its answer doesn't count.
func (c Client) askAgentAboutKeys(ctx context.Context, questions []Question) (
	allowed []Question, obstacle string, _ error,
) {
	ac := c.control
	if ac.prover == nil {
		return nil, "this program doesn't read the agent's settings", nil
	}
	for chunk := range slices.Chunk(questions, prefixesAtOnce) {
		some, err := ac.prover.allows(ctx, c.token, chunk)
		if err != nil {
			return nil, "", err
		}
		allowed = append(allowed, some...)
	}
	if len(allowed) == 0 {
		return nil, "", nil
	}
	v, err := ac.judgeAgent(ctx)
	if err != nil {
		return nil, "", err
	} else if v.obstacle != "" {
		if policy, err := ac.prover.onlyPolicy(ctx, c.token); policy != globalManagement {
			return nil, v.obstacle, err
		}
		return allowed, "", nil
	}
	if ok, err := c.seesAllPolicies(ctx, v); !ok {
		return nil, "the agent caches ACLs, and may overlook a policy: send a token with one policy and no role", err
	}
	return allowed, "", nil
}

// WhyNamesAreDenied returns why a key has lately been denied because nobody could check its name, or "" if none has.
func (ac *Control) WhyNamesAreDenied() string {
	if ac == nil {
		return ""
	}
	ac.mu.Lock()
	defer ac.mu.Unlock()
	if time.Since(ac.nameObstacleAt) >= uncheckedShown {
		return ""
	}
	return ac.nameObstacle
}

// uncheckedName returns the error for a name that was denied because nobody could check it, and otherwise nil. In the
// error, shown stands for the name.
func (c Client) uncheckedName(name, shown string) *Error {
	if c.Free() || name == "" || !keyname.TxnMayRefuse(name) {
		return nil
	}
	c.control.mu.Lock()
	defer c.control.mu.Unlock()
	t := c.control.tokens[c.id]
	if t == nil || t.nameObstacle == "" {
		return nil
	}
	detail := fmt.Sprintf("Consul's servers refuse to check permissions on the name %s, and the agent can't check them "+
		"in their place: %s", shown, t.nameObstacle)
	return denied(detail, "Permission denied: "+detail)
}
