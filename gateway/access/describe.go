package access

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"unicode"

	"github.com/hashicorp/consul/api"
)

// Describe returns the accessor and the description of a token. Both are empty if there is no such
// token, no Consul, or a Consul without ACLs. After an error, a later call may succeed. Describe is
// independent of -trust, and authorizes nothing.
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
		return self.AccessorID, self.Description, nil
	}
	_, unknown := errors.AsType[forbiddenError](err)
	status, answered := errors.AsType[api.StatusError](err) // 401 if ACLs are disabled
	if unknown || answered && status.Code < 500 && status.Code != http.StatusTooManyRequests {
		err = nil
	}
	return "", "", err
}
