package authz

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// This file authorizes the names that come from elsewhere than a Store: from flags, statistics, or the nodes' locks.

// Readable returns those of some names that the client may read. Verdicts are cached for a list in its order, so sort
// the names. The result is empty after an error.
func (c Client) Readable(ctx context.Context, names []string) (Set, error) {
	may, err := c.which(ctx, Read, names)
	readable := Set{}
	for i, name := range names {
		if err == nil && may.Has(i) {
			readable.Add(Key{name: name})
		}
	}
	return readable, err
}

// Listable is Readable for a report that enumerates names. If Consul requires key:list, it leaves out the names that no
// list would show to the client.
func (c Client) Listable(ctx context.Context, names []string) (Set, error) {
	may, err := c.rights.WhichListable(ctx, names)
	if err != nil {
		return Set{}, err
	}
	readable, err := c.Readable(ctx, names)
	for i, name := range names {
		if !may.Has(i) {
			delete(readable, name)
		}
	}
	return readable, err
}

// LeftOutHeader is httpapi.InConsulHeader.
const LeftOutHeader = "Ringkv-In-Consul"

// maxLeftOut bounds the names in that header.
const maxLeftOut = 5

// NameLeftOut sets LeftOutHeader for a response about the keys with a prefix. names are the prefixes and suffixes that
// Consul has. The last name in the header is "..." if there are more, or some that the client may not read. A client
// that may not read the prefix gets no header.
func (c Client) NameLeftOut(ctx context.Context, h http.Header, prefix string, names []string) {
	if len(names) == 0 {
		return
	} else if _, err := c.Prefix(ctx, Read, prefix); err != nil {
		return
	}
	// A suffix is authorized as a key with the prefix. A name that the prefix begins with is no news to the client.
	keyOf := func(name string) string {
		if suffix, isSuffix := strings.CutPrefix(name, "*"); isSuffix {
			return prefix + strings.TrimPrefix(suffix, "/")
		}
		return name
	}
	var keys, shown []string
	for _, name := range names {
		keys = append(keys, keyOf(name))
	}
	isKnown := func(key string) bool { return strings.HasPrefix(prefix, key) }
	readable, _ := c.Readable(ctx, slices.DeleteFunc(keys, isKnown)) // after an error, the header has "..."
	for _, name := range names {
		if key := keyOf(name); len(shown) < maxLeftOut && (isKnown(key) || !readable[key].Denied()) {
			shown = append(shown, escapeLeftOut(name))
		}
	}
	if len(shown) < len(names) {
		shown = append(shown, "...")
	}
	h.Set(LeftOutHeader, strings.Join(shown, ","))
}

func escapeLeftOut(name string) string {
	if name == "" {
		return "*"
	}
	return strings.NewReplacer("%2F", "/", "%2A", "*").Replace(url.PathEscape(name))
}
