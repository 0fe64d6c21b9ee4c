package consulacl

import (
	"cmp"
	"context"
	"slices"
)

// AuthorizePrefix authorizes the prefix of an operation on all keys that begin with it, such as an export or a recursive
// delete. The caller must also authorize the keys before it reveals or changes them, as authz.Prefix does: a policy may allow
// app/ and deny app/secret, and Consul only answers questions about single keys.
func (c Client) AuthorizePrefix(ctx context.Context, p Permission, prefix string) error {
	name := NameOfPrefix(prefix)
	may, err := c.Which(ctx, p, []string{name})
	if !slices.Contains(may, false) {
		return err
	}
	if err := c.uncheckedName(name, "of one of these keys (see the gateway's log)"); err != nil {
		return err
	}
	return c.LacksAll(p, prefix)
}

// NameOfPrefix returns the key whose permissions are those of a prefix itself. Consul answers no question about the
// empty key.
func NameOfPrefix(prefix string) string { return cmp.Or(prefix, unmatchedKey) }
