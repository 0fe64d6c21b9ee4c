package mover

import (
	"context"
	"slices"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
)

// This file keeps the names that an operator's token may not read out of results and refusals. A mover reads ringkv's
// keys and the ownership table with the gateway's own rights. Consul's keys come filtered by the token.

// authorize refuses a move unless the operator may read some keys of ringkv that it concerns. Afterwards, they may be
// named.
func (m *mover) authorize(ctx context.Context, names []string) error {
	readable, err := m.operator.Readable(ctx, names)
	if err == nil && len(readable) < len(names) {
		return httpapi.Forbidden.WithDetail("the token can't read all keys of this folder in ringkv: use a token that can")
	}
	return err
}

// isHidden reports whether an operator must not be told the name of a key or folder. The root folder is no secret.
func isHidden(ctx context.Context, operator authz.Client, name string) bool {
	return name != "" && operator.May(ctx, authz.Read, name) != nil
}

// quote is httpapi.QuoteName for a name that hasn't passed authorize. It shows the root folder as *.
func (m *mover) quote(ctx context.Context, name string, maxBytes int) string {
	if isHidden(ctx, m.operator, name) {
		return "(a name that this token can't read)"
	}
	return httpapi.QuoteName(ownership.Folders{name}.String(), maxBytes)
}

// fromConsul returns -from-consul, with "..." in place of each hidden folder.
func (m *mover) fromConsul(ctx context.Context) ownership.Folders {
	folders := slices.Clone(m.Flags.FromConsul)
	for i, folder := range folders {
		if isHidden(ctx, m.operator, folder) {
			folders[i] = "..."
		}
	}
	return folders
}
