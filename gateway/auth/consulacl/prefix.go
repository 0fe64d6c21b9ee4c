package consulacl

import (
	"cmp"
	"context"
	"slices"
)

// A KeyCheck authorizes keys that were found under a prefix. It returns nil if the client has the
// permission on all of them.
type KeyCheck func(ctx context.Context, keys []string) error

// AuthorizePrefix authorizes an operation on all keys that begin with prefix, such as an export or a
// recursive delete. It checks the prefix at once, and returns the check for the keys, which the caller
// must pass before it reveals or changes them. Both are needed: a policy may allow app/ and deny
// app/secret, and Consul only answers questions about single keys.
//
// If a key is denied, the check returns keyDenied or, if that is nil, the error of LacksAll. It never
// names the key: like Consul, ringkv hides a key's name from a client that can't read it.
func (c Client) AuthorizePrefix(
	ctx context.Context, p Permission, prefix string, keyDenied error,
) (KeyCheck, error) {
	if err := c.requireAll(ctx, p, prefix, []string{NameOfPrefix(prefix)}, nil); err != nil {
		return nil, err
	}
	return func(ctx context.Context, keys []string) error {
		return c.requireAll(ctx, p, prefix, keys, keyDenied)
	}, nil
}

// requireAll is the KeyCheck of AuthorizePrefix.
func (c Client) requireAll(
	ctx context.Context, p Permission, prefix string, keys []string, keyDenied error,
) error {
	may, err := c.Which(ctx, p, keys)
	first := slices.Index(may, false)
	if first < 0 {
		return err
	} else if err := c.uncheckedName(keys[first], "of one of these keys (see the gateway's log)"); err != nil {
		return err
	} else if keyDenied != nil {
		return keyDenied
	}
	return c.LacksAll(p, prefix)
}

// NameOfPrefix returns the key whose permissions are those of a prefix itself. Consul answers no question about the
// empty key.
func NameOfPrefix(prefix string) string { return cmp.Or(prefix, unmatchedKey) }
