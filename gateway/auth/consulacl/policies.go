package consulacl

import (
	"context"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
)

// This file reads all policies of a token in one response of Consul's servers, which is one consistent state of them.
// It fails if the response may not tell exactly what the servers would allow.

// Policies are the policies that apply to a token, including those of its roles, identities and templates.
type Policies struct {
	Created       time.Time // see Self.Created
	DefaultPolicy string    // the default policy of the server that has responded
	TokensIndex   uint64    // see Revision.Tokens
	All           []Policy
}

// A Policy is the text of an ACL policy.
type Policy struct {
	Name        string
	Rules       string
	Datacenters []string // empty for all
}

// An obstacle is why a token's rules can't be applied here, so that Consul is asked about each key. Everybody may see its
// text in the status, so it names no token, policy or key.
type obstacle string

func (o obstacle) Error() string { return string(o) }

const (
	errNoACLRead   obstacle = `add acl = "read" to the policy of the node's or gateway's own token`
	errAgentNoACLs obstacle = "the Consul agent has ACLs disabled: set acl.enabled = true there"
	errRefused     obstacle = "Consul refuses to show a token's policies"
	errFailing     obstacle = "Consul answers, but fails to show a token or its policies"
	errEnterprise  obstacle = "Consul Enterprise has namespaces and partitions, whose rules ringkv doesn't evaluate"
	errNotExpanded obstacle = "Consul doesn't show all policies of a token, which it does since 1.12"
	errNewMember   obstacle = "Consul describes a token in a form that this version of ringkv doesn't know"
	errLargeRules  obstacle = "the policies of a token have more than 4 MiB"
	errTemplates   obstacle = "a token has the same templated policy twice, for different datacenters"
	errDatacenter  obstacle = `a policy is for some datacenters only, and the name of this one isn't known: ` +
		`add agent_prefix "" { policy = "read" } to the policy of the node's or gateway's own token`
	errDefaultPolicy obstacle = `this datacenter may not be the primary one, and Consul's default_policy isn't "deny" in both`
)

// An expandedToken is the response of /v1/acl/token/ACCESSOR?expanded. It has every member that Consul 1.12 to 2.1 send,
// except for those of Enterprise. Any other member might restrict the token.
type expandedToken struct {
	aclObject
	links
	AccessorID            string
	CreateTime            time.Time
	ExpandedPolicies      []expandedPolicy
	ExpandedRoles         []expandedRole
	AgentACLDefaultPolicy string

	NamespaceDefaultPolicyIDs, NamespaceDefaultRoleIDs []string

	SecretID, Local, AuthMethod, ExpirationTime, ExpirationTTL, IDPLogoutURL ignored
	AgentACLDownPolicy, ResolvedByAgent                                      ignored
}

// ignored is the type of the members that have no effect on what a token may do with keys.
type ignored = jsontext.Value

// An aclObject has the members that tokens, roles and policies share.
type aclObject struct {
	ID, Name, Description          string
	Hash, CreateIndex, ModifyIndex ignored
}

// links say where a token or a role gets its policies. Those of identities have no rules on keys.
type links struct {
	Policies, Roles                   []struct{ ID, Name string }
	TemplatedPolicies                 []template
	ServiceIdentities, NodeIdentities ignored
}

type template struct {
	TemplateName                  string
	Datacenters                   []string
	TemplateID, TemplateVariables ignored
}

type expandedRole struct {
	aclObject
	links
}

type expandedPolicy struct {
	aclObject
	Rules       string
	Datacenters []string
}

// ReadPolicies implements Consul.
func (a agent) ReadPolicies(ctx context.Context, accessor string) (Policies, error) {
	to := url.URL{Path: "/v1/acl/token/" + accessor, RawQuery: "expanded=true&consistent"} // see withToken
	body, index, err := a.call(ctx, http.MethodGet, to, a.ownToken(), nil)
	if errors.Is(err, errLargeResponse) {
		return Policies{}, errLargeRules
	} else if err != nil {
		return Policies{}, err
	}
	var token expandedToken
	if err := json.Unmarshal(body, &token, json.RejectUnknownMembers(true)); err != nil {
		return Policies{}, fmt.Errorf("%w: %w", errNewMember, err)
	}
	if token.AccessorID != accessor {
		return Policies{}, errNewMember
	}
	if err := token.checkComplete(); err != nil {
		return Policies{}, err
	}
	found := Policies{Created: token.CreateTime, DefaultPolicy: token.AgentACLDefaultPolicy, TokensIndex: index}
	for _, p := range token.ExpandedPolicies {
		found.All = append(found.All, Policy{Name: p.Name, Rules: p.Rules, Datacenters: p.Datacenters})
	}
	return found, nil
}

// checkComplete returns an obstacle unless ExpandedPolicies are exactly what the servers apply to the token.
func (t *expandedToken) checkComplete() error {
	if len(t.NamespaceDefaultPolicyIDs) > 0 || len(t.NamespaceDefaultRoleIDs) > 0 {
		return errEnterprise
	}
	if t.AgentACLDefaultPolicy == "" {
		return errNotExpanded
	}
	isShown := map[string]bool{}
	linked, templates := slices.Concat(t.Policies, t.Roles), t.TemplatedPolicies
	for _, role := range t.ExpandedRoles {
		isShown[role.ID] = true
		linked, templates = slices.Concat(linked, role.Policies, role.Roles), append(templates, role.TemplatedPolicies...)
	}
	for _, policy := range t.ExpandedPolicies {
		isShown[policy.ID] = true
	}
	for _, link := range linked {
		if !isShown[link.ID] {
			return errNotExpanded
		}
	}
	return t.checkTemplates(templates)
}

// checkTemplates is checkComplete for the templated policies of the token and its roles. Consul names the template at the
// end of the description of the policy that it makes of it. If a template occurs twice, the servers apply the datacenters
// of the first, but may show those of the other.
func (t *expandedToken) checkTemplates(templates []template) error {
	datacenters := map[string][]string{}
	for _, used := range templates {
		if earlier, isRepeated := datacenters[used.TemplateName]; isRepeated && !slices.Equal(earlier, used.Datacenters) {
			return errTemplates
		}
		datacenters[used.TemplateName] = used.Datacenters
	}
	for name := range datacenters {
		isMadeOfIt := func(p expandedPolicy) bool { return strings.HasSuffix(p.Description, "templated policy: "+name) }
		if !slices.ContainsFunc(t.ExpandedPolicies, isMadeOfIt) {
			return errNotExpanded
		}
	}
	return nil
}
