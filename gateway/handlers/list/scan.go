package list

import (
	"context"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/kv"
)

// maxScans is the number of reads from the nodes after which a page ends, though it isn't full. An empty page goes on,
// because its cursor would have to name a key that the client may not read.
const maxScans = 32

// A lister finds the keys and subfolders of one page.
type lister struct {
	request
	client authz.Client
	page   *page
	// hasOldCopies says that the store drops keys which are Consul's. The first key of a subfolder may be one of them.
	hasOldCopies bool
	// filtered says that the page leaves out a key that the client may not read: see authz.Scanner.
	filtered bool
}

// fill adds names to the page until it is full, or the folder ends.
//
// Nodes either send small values along with the names, or skip subfolders. The scan begins with the former, which
// spares a flat folder a read for each key. Once a subfolder reaches beyond one read, it has the nodes skip. Without
// ?values, they send sizes in place of values, also while they skip.
func (l *lister) fill(ctx context.Context, store *authz.Reader) error {
	names := authz.Range{Prefix: l.folder, After: l.after}
	if !l.recursive {
		names.Separator = "/"
	}
	scan, scans := store.Scan(l.client, names), 0
	scan.Sizes, scan.SkipShown = !l.values, true
	skip := func(isWanted bool) {
		scan.FirstOnly = isWanted && !l.hasOldCopies
		scan.Values = scan.Sizes || !scan.FirstOnly
	}
	skip(false)
	if l.client.ReadsAll(names.Prefix) { // otherwise most keys may be filtered out
		scan.Limit = min(kv.PageSize, l.limit+1)
	}
	for found, err := range scan.Pages(ctx) {
		if err == nil {
			err = l.add(ctx, names, found)
		}
		if err != nil || !found.More || l.page.more {
			return err
		}
		// If keys may be denied, a full page goes on to the next name, so that it reports the denied keys before that.
		isFull := l.client.ReadsAll(names.Prefix) && (l.page.names == l.limit || l.page.isLarge())
		if scans++; l.page.last != "" && (isFull || scans >= maxScans) {
			l.page.more = true
			return nil
		}
		skip(found.Skipped)
	}
	return nil
}

// add adds as many names to the page as it has room for.
func (l *lister) add(ctx context.Context, names authz.Range, found authz.Page) error {
	keys, room := found.List, l.limit-l.page.names
	if keys.Len() > room {
		keys, l.page.more = keys.First(room), true
	}
	l.filtered = l.filtered || (found.Filtered && found.FilteredAt <= room)
	var folders []string
	keys = keys.DeleteFunc(func(key string) bool {
		name, nested := names.NameOf(key)
		if nested {
			folders = append(folders, name)
		}
		return nested
	})
	return l.page.add(ctx, keys, folders)
}
