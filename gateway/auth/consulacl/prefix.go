package consulacl

import (
	"cmp"
	"context"
	"slices"

	"ringkv/gateway/auth/consulacl/internal/keyrules"
)

// AuthorizePrefix authorizes the prefix of an operation on all keys that begin with it, such as an export or a recursive
// delete. The caller must also authorize the keys before it reveals or changes them, as authz.Prefix does: a policy may allow
// app/ and deny app/secret, and a token may be checked key by key.
func (c Client) AuthorizePrefix(ctx context.Context, p Permission, prefix string) error {
	name := NameOfPrefix(prefix)
	may, err := c.Which(ctx, p, []string{name})
	if !slices.Contains(may, false) {
		return err
	}
	if err := c.WhyUnchecked(name); err != nil {
		return err
	}
	return c.LacksAll(p, prefix)
}

// CheckRulesBelow fails unless the token's rules let it write every key that begins with prefix, even if no such key
// exists. It passes a token that is checked key by key.
func (c Client) CheckRulesBelow(ctx context.Context, prefix string) error {
	_, rules, err := c.standing(ctx)
	if err == nil && rules != nil && !rules.AllowAll(keyrules.Write, prefix) {
		return c.LacksAll(Write, prefix)
	}
	return err
}

// Covers reports whether the token's rules are at hand, and grant a permission on every key that begins with prefix. Then
// no such key needs a check of its own. Covers never waits, and false says nothing.
func (c Client) Covers(p Permission, prefix string) bool {
	if c.Free() {
		return true
	} else if c.checkToken(c.control.acls.Load()) != nil {
		return false
	}
	found := c.control.lookUpRules(c.id)
	return !found.isDue && found.rules != nil && c.checkRuling(found) == nil && found.rules.AllowAll(accesses[p], prefix)
}

// NameOfPrefix returns the key whose permissions are those of a prefix itself. Consul answers no question about the
// empty key.
func NameOfPrefix(prefix string) string { return cmp.Or(prefix, unmatchedKey) }
