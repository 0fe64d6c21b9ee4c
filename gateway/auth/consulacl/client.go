package consulacl

import (
	"context"
	"hash/maphash"
	"slices"
	"time"

	"ringkv/gateway/auth/consulacl/internal/keyrules"
	"ringkv/hashring/protocol/record"
)

// Free reports whether the client is unrestricted: authentication is off, or the client is trusted.
func (c Client) Free() bool { return c.control == nil || (c.byAuto && !*c.control.acls.Load()) }

// Anonymous reports whether the client is subject to ACLs and sent no token.
func (c Client) Anonymous() bool { return c.token == anonymous && !c.Free() }

// standing identifies the client again, since Consul's ACLs may have been enabled or disabled after its request began. It
// returns the token's rules, or nil if Consul has to be asked about each key.
func (c *Client) standing(ctx context.Context) (isFree bool, _ *keyrules.Rules, err error) {
	if c.Free() {
		return true, nil, nil
	}
	if err := c.checkToken(c.control.acls.Load()); err != nil {
		return false, nil, err
	}
	found := c.control.lookUpRules(c.id)
	if found.isDue {
		began := time.Now()
		if found, err = c.awaitRules(ctx); err != nil {
			return false, nil, err
		}
		if found.isDue {
			c.waited = time.Since(began)
		}
	}
	return false, found.rules, c.checkRuling(found)
}

// checkRuling returns an error if the client gets no key, whatever its rules say of that key.
func (c Client) checkRuling(found ruling) error {
	switch {
	case found.unknown:
		return errUnknownToken
	case found.rules != nil && c.isStranger() && found.rules.Allow(keyrules.Write, unmatchedKey): // no probe has noticed yet
		return c.errStranger()
	}
	return nil
}

// allows applies a token's rules to a key. Like Consul, it allows nothing on the empty key but a list.
func allows(rules *keyrules.Rules, needed keyrules.Access, key string) bool {
	return (key != "" || needed == keyrules.List) && rules.Allow(needed, key)
}

// May authorizes access to one key. It returns nil if the client has the permission, and an *Error
// otherwise. No client has a permission on a transaction's decision, which holds the names and values of other keys.
func (c Client) May(ctx context.Context, p Permission, key string) error {
	if record.IsDecisionKey(key) {
		return errDecision
	}
	isFree, rules, err := c.standing(ctx)
	switch {
	case isFree || err != nil:
		return err
	case rules != nil && allows(rules, accesses[p], key):
		return nil
	case rules != nil:
		return c.Lacks(p, key)
	}
	of := hashOf(key)
	r, fresh := c.control.lookUp(c.id, of)
	if !fresh {
		// Both permissions are fetched in one call: a client that reads a key may soon write it.
		if r, err = c.authorize(ctx, set{of, []Question{{key, Read}, {key, Write}}}); err != nil {
			return err
		}
	}
	switch {
	case r.unknown:
		return errUnknownToken
	case r.allowed.has(1), p == Read && r.allowed.has(0):
		return nil
	}
	return c.Lacks(p, key)
}

// unmatchedKey is a key that no ACL rule matches, except for a rule about all keys.
const unmatchedKey = "\U0010ffff"

// Verdicts say for each key of a list whether the client is authorized. Nil means that it is for
// all.
type Verdicts []bool

// Has reports whether the client has the permission for key i.
func (v Verdicts) Has(i int) bool { return v == nil || v[i] }

// deny returns the Verdicts on n keys with key i denied. It may change v.
func (v Verdicts) deny(i, n int) Verdicts {
	if v == nil {
		v = slices.Repeat(Verdicts{true}, n)
	}
	v[i] = false
	return v
}

// Which is May for a list of keys. It returns nil Verdicts if the client has the permission on all
// of them. The error is an *Error, for example for a token that Consul doesn't know.
//
// With a warm cache, it allocates nothing but the Verdicts.
func (c Client) Which(ctx context.Context, p Permission, keys []string) (may Verdicts, err error) {
	if may, err = c.allowedByACLs(ctx, p, keys); err != nil {
		return nil, err
	}
	for i, key := range keys {
		if record.IsDecisionKey(key) {
			may = may.deny(i, len(keys))
		}
	}
	return may, nil
}

// allowedByACLs returns Consul's verdicts on a list of keys.
func (c Client) allowedByACLs(ctx context.Context, p Permission, keys []string) (may Verdicts, err error) {
	isFree, rules, err := c.standing(ctx)
	if isFree || err != nil {
		return nil, err
	} else if rules == nil {
		return c.askKeyByKey(ctx, p, keys)
	}
	needed := accesses[p]
	for i, key := range keys {
		if !allows(rules, needed, key) {
			may = may.deny(i, len(keys))
		}
	}
	return may, nil
}

// askKeyByKey is allowedByACLs for a token whose rules aren't at hand.
func (c Client) askKeyByKey(ctx context.Context, p Permission, keys []string) (may Verdicts, err error) {
	for done := 0; done < len(keys); {
		n, of := nextSet(p, keys[done:])
		r, fresh := c.control.lookUp(c.id, of)
		if !fresh {
			s := set{of, make([]Question, n)}
			for i := range n {
				s.questions[i] = Question{keys[done+i], p}
			}
			if r, err = c.authorize(ctx, s); err != nil {
				return nil, err
			}
		}
		if r.unknown {
			return nil, errUnknownToken
		}
		if r.allowed.count() < n {
			for i := range n {
				if !r.allowed.has(i) {
					may = may.deny(done+i, len(keys))
				}
			}
		}
		done += n
	}
	return may, nil
}

// Valid authenticates the client: it returns an *Error if Consul doesn't know its token.
func (c Client) Valid(ctx context.Context) error {
	if isFree, rules, err := c.standing(ctx); isFree || rules != nil || err != nil {
		return err
	}
	r, fresh := c.control.lookUp(c.id, validity.hash)
	if !fresh {
		var err error
		if r, err = c.authorize(ctx, validity); err != nil {
			return err
		}
	}
	if r.unknown {
		return errUnknownToken
	}
	return nil
}

// validity is the set that Valid asks. Its verdict doesn't count.
var validity = set{questions: []Question{{unmatchedKey, Read}}}

// nextSet returns how many of the first keys form a set, and the hash of that set. A set has at
// most AtOnce keys, and ends early at a key whose hash marks a boundary (content-defined chunking).
// After a key is inserted into a list, the sets behind the next boundary are thus unchanged, and
// still cached.
func nextSet(p Permission, keys []string) (n int, of hash) {
	var hashes [1 + AtOnce]hash
	hashes[0] = hashOf(string(p))
	for bytes := 0; n < min(len(keys), AtOnce) && bytes < maxKeyBytes; {
		bytes += len(keys[n])
		hashes[n+1] = hashOf(keys[n])
		if n++; hashes[n][0]%(4*AtOnce) == 0 {
			break
		}
	}
	return n, hash{maphash.Comparable(seeds[0], hashes), maphash.Comparable(seeds[1], hashes)}
}
