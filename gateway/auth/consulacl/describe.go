package consulacl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/hashicorp/consul/api"
)

// Describe returns the accessor and the description of a token. Both are empty if there is no such
// token, no Consul, or a Consul without ACLs. After an error, a later call may succeed. Describe is
// independent of -trust, and authorizes nothing. A token from a login is described by its accessor, its name, its
// roles, policies or identities, and its auth method.
func (ac *Control) Describe(ctx context.Context, token string) (accessor, description string, err error) {
	token = strings.TrimSpace(token)
	// For an empty token, the agent would describe its own.
	if ac.Consul == nil || token == "" || strings.ContainsFunc(token, unicode.IsControl) {
		return "", "", nil
	}
	ctx, cancel := context.WithTimeout(ctx, consulTimeout)
	defer cancel()
	self, err := ac.Consul.ReadSelf(ctx, token)
	if err == nil {
		return self.Accessor, self.Description, nil
	}
	_, unknown := errors.AsType[forbiddenError](err)
	status, answered := errors.AsType[api.StatusError](err) // 401 if ACLs are disabled
	if unknown || (answered && status.Code < 500 && status.Code != http.StatusTooManyRequests) {
		err = nil
	}
	return "", "", err
}

// loginDescription matches what Consul writes into the description of every token from an auth method. The metadata of
// the login may follow.
var loginDescription = regexp.MustCompile(`^token created via (OIDC )?login(: |$)`)

// randomSuffix matches the number that Consul appends to the name of a token from an auth method. It would fill half of
// a table's column, and the accessor tells tokens apart already.
var randomSuffix = regexp.MustCompile(`-\d{10,}$`)

// descriptionOf returns a name that tells a token from others. That of a login is like
// "1a2b3c4d jwt-ci-anna team-a via ci". Its most specific parts come first, because tables cut long names off.
func descriptionOf(token *api.ACLToken) string {
	parts := []string{token.Name, token.Description}
	if token.AuthMethod != "" {
		parts = []string{fmt.Sprintf("%.8s", token.AccessorID), randomSuffix.ReplaceAllString(token.Name, ""),
			strings.Join(grantsOf(token), "+"), "via", token.AuthMethod,
			loginDescription.ReplaceAllString(token.Description, "")}
	}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), " ")
}

// grantsOf returns the sorted names of a token's roles, policies and identities. A templated policy goes by the service
// or node that it is for, if it has one.
func grantsOf(token *api.ACLToken) []string {
	var grants []string
	for _, link := range slices.Concat(token.Roles, token.Policies) {
		grants = append(grants, link.Name)
	}
	for _, service := range token.ServiceIdentities {
		grants = append(grants, service.ServiceName)
	}
	for _, node := range token.NodeIdentities {
		grants = append(grants, node.NodeName)
	}
	for _, policy := range token.TemplatedPolicies {
		name := policy.TemplateName
		if policy.TemplateVariables != nil {
			name = cmp.Or(policy.TemplateVariables.Name, name)
		}
		grants = append(grants, name)
	}
	slices.Sort(grants)
	return slices.Compact(grants)
}
