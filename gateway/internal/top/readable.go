package top

import (
	"context"
	"errors"
	"slices"

	"ringkv/gateway/access"
)

// Readable returns the part of a report that a caller may see: the keys and folders that it may read, each with its
// busiest client, as /readers names the clients of a key. The list of clients tells who uses the other keys, and with
// which tokens, so it takes key:read on the empty prefix. The total rate is no secret: /metrics has it.
func (r Report) Readable(ctx context.Context, caller access.Client) (Report, error) {
	_, err := caller.AuthorizePrefix(ctx, access.Read, "", nil)
	if r.Restricted = errors.Is(err, access.ErrDenied); r.Restricted {
		r.Clients = []Client{}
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
	slices.Sort(names) // verdicts are cached for a list in its order
	may, err := caller.Which(ctx, access.Read, names)
	if err != nil {
		return Report{}, err
	}
	readable := map[string]bool{"": !r.Restricted}
	for i, name := range names {
		readable[name] = may.Has(i)
	}
	r.Keys = slices.DeleteFunc(slices.Clone(r.Keys), func(k Key) bool { return !readable[k.Name] })
	r.Folders = slices.DeleteFunc(slices.Clone(r.Folders), func(f Folder) bool { return !readable[f.Name] })
	return r, nil
}
