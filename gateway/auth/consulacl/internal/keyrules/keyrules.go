// Package keyrules evaluates the key and key_prefix rules of Consul's ACL policies, as Consul's servers do.
//
//	key_prefix "app/"        read      app/a            read    the longest key_prefix rule decides,
//	key_prefix "app/secret/" deny      app/secret/a     deny
//	key "app/secret/name"    write     app/secret/name  write   unless a key rule has exactly that name.
//	                                   other            the default policy
//
// Among rules of the same kind and name, deny wins over write, write over list, and list over read.
//
// The package does no I/O, and knows nothing of tokens, roles or datacenters. Start reading at Rules.Allow. parse.go
// reads the text of a policy.
package keyrules

import (
	"slices"
	"strings"
)

// An Access is what a rule grants. The values are in the order of precedence.
type Access uint8

// Each Access up to Write includes those before it.
const (
	noRule Access = iota
	Read
	List
	Write
	Deny
)

func (a Access) includes(needed Access) bool { return a != Deny && a >= needed }

// Rules are all that decides on the keys of one token. They are immutable.
type Rules struct {
	// Policies aren't merged, so that all tokens share the memory of a large one.
	Policies []*Policy
	// Default applies to the keys that no rule names: Write for the default policy "allow", and Deny for "deny".
	Default Access
}

// Allow reports whether the rules grant an access to a key.
func (r *Rules) Allow(needed Access, key string) bool {
	exact := noRule
	for _, p := range r.Policies {
		if i, found := p.keys.search(key); found {
			exact = max(exact, p.keys[i].access)
		}
	}
	if exact != noRule {
		return exact.includes(needed)
	}
	return r.byPrefix(key).includes(needed)
}

// AllowAll reports whether the rules grant an access to every key that begins with prefix, whether it exists or not.
// For Write, that is what Consul requires of a recursive delete.
func (r *Rules) AllowAll(needed Access, prefix string) bool {
	if !r.byPrefix(prefix).includes(needed) {
		return false
	}
	for _, p := range r.Policies { // another policy may override a weaker rule
		for _, below := range p.keys.under(prefix) {
			if !below.access.includes(needed) && !r.Allow(needed, below.name) {
				return false
			}
		}
		for _, below := range p.prefixes.under(prefix) {
			if !below.access.includes(needed) && !r.byPrefix(below.name).includes(needed) {
				return false
			}
		}
	}
	return true
}

// byPrefix returns the access to a key that no key rule names.
func (r *Rules) byPrefix(key string) Access {
	access, longest := r.Default, -1
	for _, p := range r.Policies {
		switch match := p.prefixes.longestPrefixOf(key); {
		case match == nil:
		case len(match.name) > longest:
			access, longest = match.access, len(match.name)
		case len(match.name) == longest:
			access = max(access, match.access)
		}
	}
	return access
}

// A Policy has the rules on keys of one ACL policy. It is immutable.
type Policy struct{ keys, prefixes table }

// IsEmpty reports whether the policy says nothing of keys.
func (p *Policy) IsEmpty() bool { return len(p.keys) == 0 && len(p.prefixes) == 0 }

// Size returns about how many bytes of memory the policy takes.
func (p *Policy) Size() int {
	const perPolicy, perRule = 160, 32
	size := perPolicy
	for _, r := range slices.Concat(p.keys, p.prefixes) {
		size += perRule + len(r.name)
	}
	return size
}

type rule struct {
	name   string
	access Access
	parent int32 // the index of the longest other name in the table that this name begins with, or -1
}

// A table has the rules of one kind, sorted by name. No name occurs twice.
type table []rule

func newTable(accesses map[string]Access) table {
	t := make(table, 0, len(accesses))
	for name, access := range accesses {
		t = append(t, rule{name: strings.Clone(name), access: access}) // or it would keep the policy's text in memory
	}
	slices.SortFunc(t, func(a, b rule) int { return strings.Compare(a.name, b.name) })
	for i := range t {
		t[i].parent = int32(t.climb(i-1, t[i].name))
	}
	return t
}

func (t table) search(name string) (i int, found bool) {
	return slices.BinarySearchFunc(t, name, func(r rule, name string) int { return strings.Compare(r.name, name) })
}

// longestPrefixOf returns the rule with the longest name that key begins with, or nil.
func (t table) longestPrefixOf(key string) *rule {
	i, found := t.search(key)
	if !found {
		i = t.climb(i-1, key)
	}
	if i < 0 {
		return nil
	}
	return &t[i]
}

// climb returns the first of rule i and its ancestors whose name key begins with, or -1. If i is the last rule that
// sorts before key, all names that key begins with are among those.
func (t table) climb(i int, key string) int {
	for i >= 0 && !strings.HasPrefix(key, t[i].name) {
		i = int(t[i].parent)
	}
	return i
}

// under returns the rules whose names begin with prefix.
func (t table) under(prefix string) table {
	first, _ := t.search(prefix)
	end := first
	for end < len(t) && strings.HasPrefix(t[end].name, prefix) {
		end++
	}
	return t[first:end]
}
