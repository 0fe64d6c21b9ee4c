package consulacl

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/hashicorp/consul/api"
)

// This file enforces Consul's acl.enable_key_list_policy. With that setting, a list needs key:list on its prefix, besides
// key:read on each key that it shows.
//
// For a token that is checked key by key, the agent answers those questions, since no operation of a transaction needs
// key:list. Its cache may be behind, but it only restricts what the leader allows: the leader confirms the token, and
// decides on each key.

var errListPolicyNotKnown = &Error{Err: ErrNotKnown, Detail: "this token lacks key:list, and Consul has yet to say whether " +
	"lists need that (acl.enable_key_list_policy): try again"}

// MayList returns an *Error if Consul requires key:list for a list of prefix, and the client lacks it.
func (c Client) MayList(ctx context.Context, prefix string) error {
	may, err := c.WhichListable(ctx, []string{prefix})
	if !may.Has(0) {
		return c.LacksAll(List, prefix)
	}
	return err
}

// WhichListable is MayList for several prefixes.
func (c Client) WhichListable(ctx context.Context, prefixes []string) (Verdicts, error) {
	if c.Free() {
		return nil, nil
	}
	isRequired := c.control.needsList.Load()
	if isRequired != nil && !*isRequired {
		return nil, nil
	}
	may, err := c.allowedByACLs(ctx, List, prefixes)
	if isRequired == nil && slices.Contains(may, false) {
		return nil, errListPolicyNotKnown
	}
	return may, err
}

// readListPolicy notes whether lists need key:list, and reports whether that is known. If Consul doesn't tell, the last
// answer stands.
func (ac *Control) readListPolicy(ctx context.Context, hasACLs bool) bool {
	isRequired, err := ac.findListPolicy(ctx, hasACLs)
	if err == nil {
		ac.needsList.Store(&isRequired)
	} else if ctx.Err() != context.Canceled {
		ac.warnThrottled("can't ask Consul whether it has acl.enable_key_list_policy", "error", err)
	}
	return ac.needsList.Load() != nil
}

// findListPolicy looks at the agent's setting, and then tries a list without a token, since only the servers' setting
// counts in Consul. That list is denied only under the setting, but not if the anonymous token may list.
func (ac *Control) findListPolicy(ctx context.Context, hasACLs bool) (isRequired bool, _ error) {
	if !hasACLs {
		return false, nil
	}
	if ac.settings.Load().ListPolicy {
		return true, nil
	}
	return ac.Consul.DeniesList(ctx, anonymous, ac.Placement)
}

// DeniesList implements Consul.
func (a agent) DeniesList(ctx context.Context, token, prefix string) (bool, error) {
	_, _, err := a.client.KV().Keys(prefix, "/", (&api.QueryOptions{Token: token}).WithContext(ctx))
	if refusalStatus(err) == http.StatusForbidden {
		return isPermissionDenied(err), nil
	}
	if refusalStatus(err) == http.StatusNotFound { // an empty list
		return false, nil
	}
	return false, err
}

// askAboutLists is Ask for questions of which some are about the permission List.
func (a agent) askAboutLists(ctx context.Context, token string, questions []Question) (Answer, error) {
	sent := slices.Clone(questions)
	var lists []Question
	asAgentEchoes := func(q Question) Question { return Question{string([]rune(q.Key)), List} } // JSON replaces invalid bytes
	for i, q := range questions {
		if q.Permission == List {
			sent[i], lists = Question{unmatchedKey, Read}, append(lists, asAgentEchoes(q))
		}
	}
	answer, err := a.Ask(ctx, token, sent)
	if err != nil || answer.Unknown {
		return answer, err
	}
	var allowed []Question
	for chunk := range slices.Chunk(lists, prefixesAtOnce) {
		some, err := a.allows(ctx, token, chunk)
		if err != nil {
			return Answer{}, fmt.Errorf("ask the agent about key:list: %w", err)
		}
		allowed = append(allowed, some...)
	}
	for i, q := range questions {
		if q.Permission == List {
			answer.Allowed[i] = slices.Contains(allowed, asAgentEchoes(q))
		}
	}
	return answer, nil
}
