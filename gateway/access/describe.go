package access

import (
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
// independent of -trust, and authorizes nothing. A token from a login is described by its accessor, its roles or
// identities, and its auth method.
func (ac *Control) Describe(ctx context.Context, token string) (accessor, description string, err error) {
	consul, ok := ac.Consul.(agent)
	token = strings.TrimSpace(token)
	// For an empty token, the agent would describe its own.
	if !ok || token == "" || strings.ContainsFunc(token, unicode.IsControl) {
		return "", "", nil
	}
	ctx, cancel := context.WithTimeout(ctx, consulTimeout)
	defer cancel()
	self, _, err := consul.client.ACL().TokenReadSelf((&api.QueryOptions{Token: token}).WithContext(ctx))
	if err == nil {
		return self.AccessorID, descriptionOf(self), nil
	}
	_, unknown := errors.AsType[forbiddenError](err)
	status, answered := errors.AsType[api.StatusError](err) // 401 if ACLs are disabled
	if unknown || answered && status.Code < 500 && status.Code != http.StatusTooManyRequests {
		err = nil
	}
	return "", "", err
}

// loginDescription matches what Consul writes into the description of every token from an auth method. The metadata of
// the login may follow.
var loginDescription = regexp.MustCompile(`^token created via (OIDC )?login(: |$)`)

// descriptionOf returns a name that tells a token from others. That of a login is like "1a2b3c4d team-a via ci". Its
// most specific parts come first, because tables cut long names off.
func descriptionOf(token *api.ACLToken) string {
	if token.AuthMethod == "" {
		return token.Description
	}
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
	slices.Sort(grants)
	parts := []string{fmt.Sprintf("%.8s", token.AccessorID), strings.Join(slices.Compact(grants), "+"),
		"via", token.AuthMethod, loginDescription.ReplaceAllString(token.Description, "")}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), " ")
}
