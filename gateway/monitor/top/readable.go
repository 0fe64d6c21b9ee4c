package top

import (
	"context"
	"slices"

	"ringkv/gateway/auth/authz"
)

// Readable returns the part of a report that a caller may see: the keys and folders that it may read, each with its
// busiest client, as /readers names the clients of a key. The lists of clients tell who uses the other keys, and with
// which tokens, so they take key:read on the empty prefix. The total rate is no secret: /metrics has it.
func (r Report) Readable(ctx context.Context, caller authz.Client) (Report, error) {
	_, err := caller.Prefix(ctx, authz.Read, "")
	if r.Restricted = authz.IsDenied(err); r.Restricted {
		r.Clients, r.Holders = []Client{}, []Holder{}
	} else if err != nil {
		return Report{}, err
	}
	var names []string
	for _, k := range r.Keys {
		names = append(names, k.Name)
	}
	for _, f := range r.Folders {
		if f.Name != "" { // Consul answers no question about the empty name
			names = append(names, f.Name)
		}
	}
	slices.Sort(names)
	readable, err := caller.Listable(ctx, names)
	if err != nil {
		return Report{}, err
	}
	isDenied := func(name string) bool { return readable[name].Denied() && (name != "" || r.Restricted) }
	r.Keys = slices.DeleteFunc(slices.Clone(r.Keys), func(k Key) bool { return isDenied(k.Name) })
	r.Folders = slices.DeleteFunc(slices.Clone(r.Folders), func(f Folder) bool { return isDenied(f.Name) })
	return r, nil
}
