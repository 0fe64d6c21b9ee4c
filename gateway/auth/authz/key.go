package authz

import (
	"context"
	"slices"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/protocol/record"
)

// This file has the proofs of authorization. Each is for the request whose Client has made it.

// A Key is the name of a key that a client may read, and perhaps write. The zero Key stands for a denied one.
type Key struct {
	name     string
	writable bool
	// hasOldValues says that a Client of ForOldValues has made the Key.
	hasOldValues bool
	// isCheckpoint says that Client.Checkpoint has made the Key, which may be written although it is protected.
	isCheckpoint bool
}

// Name returns the key's name, which is empty for the zero Key.
func (k Key) Name() string { return k.name }

// Denied reports whether k is the zero Key.
func (k Key) Denied() bool { return k.name == "" }

func (k Key) checkRead() error {
	if k.Denied() {
		return errUnauthorized
	}
	return nil
}

func (k Key) checkWritable() error {
	if !k.writable {
		return errUnauthorized
	}
	return nil
}

// checkWrite also refuses the keys that only nodes and gateways write.
func (k Key) checkWrite() error {
	if err := k.checkWritable(); err != nil || k.isCheckpoint {
		return err
	}
	return CheckWritable(k.name)
}

// Key authorizes one key. name must be exactly as it is stored: decoded, and cleaned if its route cleans names.
func (c Client) Key(ctx context.Context, p Permission, name string) (Key, error) {
	err := c.May(ctx, p, name)
	if err == nil && p == Write && !c.Unrestricted() { // the Key also reads
		err = c.checkValue(ctx, name)
	}
	if err != nil {
		return Key{}, err
	}
	return Key{name: name, writable: p == Write, hasOldValues: c.readsOldValues}, nil
}

// Checkpoint authorizes the checkpoint of a folder's mirror, for a client that may write the folder.
func (c Client) Checkpoint(ctx context.Context, folder string) (Key, error) {
	if _, err := c.Prefix(ctx, Write, folder); err != nil {
		return Key{}, err
	}
	return Key{name: checkpoint.Key(folder), writable: true, isCheckpoint: true}, nil
}

// AtOnce is how many names Keys authorizes with one call to Consul.
const AtOnce = consulacl.AtOnce

// Keys authorizes the keys that a request names. It returns a Key for each, which is zero if the client lacks the
// permission. It fails if the request names the decision of a transaction, which no token could open.
func (c Client) Keys(ctx context.Context, p Permission, names []string) ([]Key, error) {
	if i := slices.IndexFunc(names, record.IsDecisionKey); i >= 0 {
		return nil, c.Lacks(p, names[i])
	}
	may, err := c.which(ctx, p, names)
	if err != nil {
		return nil, err
	}
	keys := make([]Key, len(names))
	for i, name := range names {
		if may.Has(i) {
			keys[i] = Key{name: name, writable: p == Write}
		}
	}
	return keys, nil
}

// A Set has the Keys of a request, by name. Any other name gives the zero Key.
type Set map[string]Key

// Add adds the keys that aren't denied. A key that is writable stays so.
func (s Set) Add(keys ...Key) {
	for _, k := range keys {
		if !k.Denied() && !s[k.name].writable {
			s[k.name] = k
		}
	}
}

// check applies one of the checks of Key to each name.
func (s Set) check(names []string, check func(Key) error) error {
	for _, name := range names {
		if k := s[name]; k.name != name {
			return errUnauthorized
		} else if err := check(k); err != nil {
			return err
		}
	}
	return nil
}

// A Prefix stands for an operation on all keys that begin with it, such as an export or a recursive delete. The client
// has the permission on the prefix itself. That says nothing of the keys, since a policy may allow app/ and deny
// app/secret. So they are authorized as they are found, and the operation fails if one is denied.
type Prefix struct {
	client     Client
	permission Permission
	name       string
	keyDenied  error
}

// Prefix authorizes a prefix. For Read, that includes key:list if Consul requires it.
func (c Client) Prefix(ctx context.Context, p Permission, name string) (Prefix, error) {
	if !c.authenticated {
		return Prefix{}, errUnauthorized
	} else if err := c.whyPrivate(name); err != nil {
		return Prefix{}, err
	} else if err := c.rights.AuthorizePrefix(ctx, p, name); err != nil {
		return Prefix{}, err
	}
	if p == Read {
		if err := c.rights.MayList(ctx, name); err != nil {
			return Prefix{}, err
		}
	}
	if err := c.checkOldValues(ctx, []string{consulacl.NameOfPrefix(name)}, nil); err != nil {
		return Prefix{}, err
	}
	return Prefix{client: c, permission: p, name: name}, nil
}

// Tree is Prefix for a recursive delete, which Consul denies if the token has a weaker rule below the prefix.
func (c Client) Tree(ctx context.Context, name string) (Prefix, error) {
	prefix, err := c.Prefix(ctx, Write, name)
	if err == nil {
		err = c.rights.CheckRulesBelow(ctx, name)
	}
	if err != nil {
		return Prefix{}, err
	}
	return prefix, nil
}

// Name returns the prefix.
func (p Prefix) Name() string { return p.name }

// FailingWith returns p with the error for a denied key. The default says that the permission on the prefix is missing.
// Neither names the key: like Consul, ringkv hides the name of a key from a client that can't read it.
func (p Prefix) FailingWith(err error) Prefix {
	p.keyDenied = err
	return p
}

// check returns an error unless the client has the permission on all of some keys that were found.
func (p Prefix) check(ctx context.Context, names []string) error {
	may, err := p.client.whichUnder(ctx, p.permission, p.name, names)
	denied := slices.Index(may, false)
	switch {
	case denied < 0:
		return err
	case p.keyDenied != nil:
		return p.keyDenied
	}
	if err := p.client.rights.WhyUnchecked(names[denied]); err != nil {
		return err
	}
	return p.client.rights.LacksAll(p.permission, p.name)
}
