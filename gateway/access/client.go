package access

import (
	"cmp"
	"context"
	"hash/maphash"
	"slices"
)

// Free reports whether the client may do everything.
func (c Client) Free() bool { return c.control == nil }

// Anonymous reports whether the client has no token, and needs one.
func (c Client) Anonymous() bool { return c.token == anonymous }

// May returns nil if the client has a permission on a key, and an *Error if not.
func (c Client) May(ctx context.Context, p Permission, key string) error {
	if c.Free() {
		return nil
	}
	of := hashOf(key)
	r, fresh := c.control.lookUp(c.id, of)
	if !fresh {
		var err error
		// Both at once: a program that reads a key may soon write it.
		if r, err = c.ask(ctx, set{of, []Question{{key, Read}, {key, Write}}}); err != nil {
			return err
		}
	}
	switch {
	case r.unknown:
		return errStranger
	case r.allowed.has(1), p == Read && r.allowed.has(0):
		return nil
	}
	return c.Lacks(p, key)
}

// MayAll returns nil if the client has a permission on all keys that begin with prefix. It asks one
// question, and so finds no rules about some of these keys.
func (c Client) MayAll(ctx context.Context, p Permission, prefix string) error {
	may, err := c.Which(ctx, p, []string{cmp.Or(prefix, unheardOf)})
	if err == nil && !may.Has(0) {
		return c.LacksAll(p, prefix)
	}
	return err
}

// unheardOf is a key that no rule is about, except for one about all keys.
const unheardOf = "\U0010ffff"

// Verdicts say which of some keys a client has a permission for. Nil stands for all.
type Verdicts []bool

// Has reports whether the client has the permission for key i.
func (v Verdicts) Has(i int) bool { return v == nil || v[i] }

// Which says for which keys the client has a permission, and returns nil if that is all of them. The
// error is an *Error, as a token that Consul doesn't know has one.
//
// If the answers are cached, it takes two hashes of each key, and a lookup for each hundred. It then
// allocates nothing but the Verdicts.
func (c Client) Which(ctx context.Context, p Permission, keys []string) (may Verdicts, err error) {
	if c.Free() {
		return nil, nil
	}
	for done := 0; done < len(keys); {
		n, of := cut(p, keys[done:])
		r, fresh := c.control.lookUp(c.id, of)
		if !fresh {
			s := set{of, make([]Question, n)}
			for i := range n {
				s.questions[i] = Question{keys[done+i], p}
			}
			if r, err = c.ask(ctx, s); err != nil {
				return nil, err
			}
		}
		if r.unknown {
			return nil, errStranger
		}
		if r.allowed.count() < n {
			if may == nil {
				may = slices.Repeat(Verdicts{true}, len(keys))
			}
			for i := range n {
				may[done+i] = r.allowed.has(i)
			}
		}
		done += n
	}
	return may, nil
}

// Valid returns an *Error if Consul doesn't know the client's token.
func (c Client) Valid(ctx context.Context) error {
	_, err := c.Which(ctx, Read, []string{unheardOf})
	return err
}

// cut returns how many of the first keys of a list make a set, and the hash of that. It has AtOnce
// keys, or fewer if the hash of a key says so. Behind such a key, a list that got one more key is cut
// as before: those sets are known.
func cut(p Permission, keys []string) (n int, of hash) {
	var hashes [1 + AtOnce]hash
	hashes[0] = hashOf(string(p))
	for bytes := 0; n < min(len(keys), AtOnce) && bytes < maxNames; {
		bytes += len(keys[n])
		hashes[n+1] = hashOf(keys[n])
		if n++; hashes[n][0]%(4*AtOnce) == 0 {
			break
		}
	}
	return n, hash{maphash.Comparable(seeds[0], hashes), maphash.Comparable(seeds[1], hashes)}
}
