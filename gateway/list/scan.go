package list

import (
	"cmp"
	"context"
	"strings"

	"ringkv/gateway/access"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/wire"
)

// maxScans is the number of reads from the nodes after which a page ends, though it isn't full. An empty page goes on,
// because its cursor would have to name a key that the client may not read.
const maxScans = 32

// A lister finds the keys and subfolders of one page.
type lister struct {
	request
	client access.Client
	page   *page
	// hasOldCopies says that the store drops keys which are Consul's. The first key of a subfolder may be one of them.
	hasOldCopies bool
	// filtered says that the scan has met a key that the client may not read. Those between ?after and the page's first
	// name don't count: a client could find their names by bisection. The page before has reported them.
	filtered bool
}

// fill adds names to the page until it is full, or the folder ends.
//
// Nodes either send small values along with the names, or skip subfolders. The scan begins with the former, which
// spares a flat folder a read for each key. Once a subfolder reaches beyond one read, it has the nodes skip.
func (l *lister) fill(ctx context.Context, store kv.Lister) error {
	after, skip := l.behind(l.after), false
	size := kv.PageSize
	if l.client.Free() { // otherwise most keys may be filtered out
		size = min(size, l.limit+1)
	}
	for scans := 1; ; scans++ {
		opt := coordinator.ReadOptions{Values: true}
		if skip {
			opt = coordinator.ReadOptions{Separator: "/"}
		}
		scanned, err := store.List(ctx, l.folder, after, size, opt)
		if err != nil {
			return err
		}
		keys, folders, undecided, err := l.visible(ctx, scanned.Keys, skip)
		if err != nil {
			return err
		}
		if err := l.page.add(ctx, keys, folders); err != nil {
			return err
		}
		if after = cmp.Or(undecided, scanned.Next); after == "" || l.page.more {
			return nil
		}
		// With a token, a full page goes on to the next name, so that it reports the denied keys before that.
		isFull := l.client.Free() && (l.page.names == l.limit || l.page.isLarge())
		if l.page.last != "" && (isFull || scans >= maxScans) {
			l.page.more = true
			return nil
		}
		name, nested := l.nameOf(after)
		if skip = nested && name == l.page.last; skip {
			after = wire.Behind(name)
		}
		skip = skip && !l.hasOldCopies
	}
}

// visible returns the keys and subfolders that the client may see, as many as the page has room for. A subfolder shows
// if the client may read any key in it. So if the nodes have skipped a subfolder whose first key is denied, visible
// stops there, and returns that key as undecided.
func (l *lister) visible(ctx context.Context, scanned []coordinator.Listed, skipped bool) (
	keys []coordinator.Listed, folders []string, undecided string, err error,
) {
	may, err := l.client.Which(ctx, access.Read, coordinator.Keys(scanned))
	if err != nil {
		return nil, nil, "", err
	}
	last := l.page.last
	for i, k := range scanned {
		switch name, nested := l.nameOf(k.Key); {
		case name == last: // another key of a subfolder that shows
		case !may.Has(i):
			l.filtered = l.filtered || l.after == "" || l.page.names+len(keys)+len(folders) > 0
			if nested && skipped {
				return keys, folders, k.Key, nil
			}
		case l.page.names+len(keys)+len(folders) == l.limit:
			l.page.more = true
			return keys, folders, "", nil
		case nested:
			folders, last = append(folders, name), name
		default:
			keys = append(keys, k)
		}
	}
	return keys, folders, "", nil
}

// nameOf returns the name under which the list shows a key: its own, or that of its subfolder.
func (l *lister) nameOf(key string) (name string, nested bool) {
	if l.recursive || !strings.HasPrefix(key, l.folder) {
		return key, false
	}
	return wire.Subfolder(key, l.folder, "/")
}

// behind returns the position after a key or, if the list shows its subfolder instead, after all keys in that.
func (l *lister) behind(key string) string {
	if name, nested := l.nameOf(key); nested {
		return wire.Behind(name)
	}
	return key
}
