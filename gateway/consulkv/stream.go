package consulkv

import (
	"context"
	"encoding/base64"
	"errors"
	"math"
	"net/http"
	"slices"
	"strings"

	"ringkv/gateway/access"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/internal/consulapi"
	"ringkv/gateway/internal/folders"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/record"
	"ringkv/gateway/watch"
	"ringkv/gateway/wire"
)

// A lister streams a list of any length from the store.
//
// The index stands in the header, before the first key, and is a hash of all keys. So a first pass
// reads them all. It keeps the head of the list, which for most lists is everything. The tail is
// read again while it is sent.
//
// Its memory doesn't depend on the length of the values or the list: it needs one page of names and one value,
// and is refused as overloaded if -max-inflight has no room for those. buffer.go bounds what it keeps beyond that.
type lister struct {
	*server
	ctx       context.Context
	q         *query
	separator string
	firstOnly bool // only the first key of each subfolder is read
	paged     bool
	most      int               // maximum number of names in the response
	snapshot  *folders.Snapshot // replaces the store, unless it is nil or oversized

	unorderedOnly bool // a list that has to be in order ends with errOrdered
	ordered       bool // the first pass has met an ordered record
	semaphore     bool // the listed prefix is a semaphore's own: its .lock key exists

	summary watch.Summary
	hidden  bool   // the client may not read some of the keys
	omits   bool   // the list leaves out some keys because of -consul-keys
	names   int    // number of names found so far
	last    string // the last name found
	more    bool   // there are names beyond most

	sent    string // the last name that the second pass has sent
	encoded []byte // its buffer for one key
	fetcher *kv.Fetcher

	buffer
}

const maxReads = 64 // values that a list reads at a time

// errHiddenSubfolder says that the first key of a subfolder doesn't tell whether it shows.
var errHiddenSubfolder = errors.New("the client may not read the first key of a subfolder")

// errOrdered says that a list has ordered records, for which one pass isn't enough.
var errOrdered = errors.New("a lock in this folder changed while it was listed: try again")

// UnorderedHeader says that a list may have a part of a transaction.
const UnorderedHeader = "Ringkv-Unordered"

func markUnordered(w http.ResponseWriter) { w.Header().Set(UnorderedHeader, "true") }

// newLister returns a lister. A list of names may take its keys from a snapshot, which may be nil.
func (s *server) newLister(r *http.Request, q *query, firstOnly bool, from *folders.Snapshot) *lister {
	return &lister{server: s, ctx: r.Context(), q: q, separator: q.separator(), firstOnly: firstOnly,
		paged: q.Has("per_page") || q.Has("next_token"), most: math.MaxInt, snapshot: from,
		buffer: buffer{mem: s.values.Open(), headQuota: s.heads.Open(), tailQuota: s.spare.Open()}}
}

// stream answers with the list.
func (l *lister) stream(w http.ResponseWriter) error {
	defer l.free()
	q := l.q
	after := ""
	if l.paged {
		size, before, err := q.parsePage()
		if err != nil {
			return err
		}
		l.most, after = size, l.behind(before)
	}
	fresh := *l
	if err := l.count(after); errors.Is(err, errHiddenSubfolder) {
		l.free()
		fresh.firstOnly = false
		return fresh.stream(w)
	} else if err != nil {
		return err
	}
	if l.ordered && l.unorderedOnly {
		return errOrdered
	}
	if l.ordered && !q.Has("keys") {
		markUnordered(w)
	}
	if l.more {
		w.Header().Set("X-Consul-NextToken", base64.RawURLEncoding.EncodeToString([]byte(l.last)))
	}
	setListMeta(w, q, l.summary, l.hidden, l.omits)
	a := consulapi.NewList(w, q.key, q.Values)
	if err := l.send(a); err != nil {
		return err
	}
	if a.NotFound() && l.names > 0 { // the keys were deleted after the first pass
		setMeta(w, q.index|1)
	}
	return a.End()
}

// count is the first pass. It reads the keys behind after.
func (l *lister) count(after string) error {
	scan := &kv.Scanner{From: l, Prefix: l.q.key, After: after}
	l.planPage(scan)
	for page, err := range scan.Pages(l.ctx) {
		if err != nil {
			return err
		}
		l.ordered = l.ordered || page.Ordered
		for _, k := range page.Keys {
			l.summary.Add(k.Key, k.Version)
			if rest := k.Key[len(l.q.key):]; page.Ordered && (rest == ".lock" || rest == "/.lock") {
				l.semaphore = l.semaphore || !l.q.omits(k.Key)
			}
		}
		keys, err := l.visible(page.Keys, l.last)
		if err != nil {
			return err
		}
		if left := l.most - l.names; len(keys) > left || len(keys) == left && page.Next != "" {
			keys, l.more = keys[:left], true
		}
		if len(keys) > 0 {
			l.names, l.last = l.names+len(keys), l.name(keys[len(keys)-1].Key)
			if err := l.keep(keys, after, l.name); err != nil {
				return err
			}
		}
		if l.more {
			break
		}
		if l.paged || l.firstOnly { // otherwise the index needs all keys
			scan.Seek(l.behind(l.last))
		}
		after = scan.After
		l.planPage(scan)
	}
	return nil
}

// planPage says what the next page of the first pass is to bring.
func (l *lister) planPage(scan *kv.Scanner) {
	scan.Options.Values = !l.q.Has("keys") && l.wantsHead()
	if l.q.client.Free() && !l.omits { // otherwise most keys of a page may be filtered out
		scan.Limit = min(kv.PageSize, l.most-l.names)
	}
}

// List implements kv.Lister, from the snapshot if there is one.
func (l *lister) List(ctx context.Context, prefix, after string, limit int, opt coordinator.ReadOptions) (
	coordinator.Page, error,
) {
	if l.snapshot != nil && !l.snapshot.Oversized {
		return l.snapshot.Page(after, limit), nil
	}
	if l.firstOnly {
		opt.Separator = l.separator
	}
	page, err := l.Store.List(ctx, prefix, after, limit, opt)
	if l.firstOnly { // point-in-time reads ignore the separator
		page.Keys = slices.CompactFunc(page.Keys,
			func(a, b coordinator.Listed) bool { return l.name(a.Key) == l.name(b.Key) })
	}
	return page, err
}

// visible returns one key for each name that the client may see, except for the name last. A
// subfolder shows once one of its keys is readable, and Consul isn't asked about the others.
func (l *lister) visible(keys []coordinator.Listed, last string) ([]coordinator.Listed, error) {
	if _, others := l.pinsBelow(l.q.key); len(others) > 0 {
		if err := l.checkPins(l.ctx, l.q, others, coordinator.Keys(keys)); err != nil {
			return nil, err
		}
	}
	if all := len(keys); len(l.q.pins) > 0 {
		keys = slices.DeleteFunc(keys, func(k coordinator.Listed) bool { return l.q.omits(k.Key) })
		l.omits = l.omits || len(keys) < all
	}
	if l.q.client.Free() && l.separator == "" {
		return keys, nil
	}
	atOnce := kv.PageSize
	if l.separator != "" && !l.firstOnly {
		atOnce = access.AtOnce
	}
	shown := keys[:0]
	for len(keys) > 0 {
		if l.name(keys[0].Key) == last {
			keys = keys[1:]
			continue
		}
		part := keys[:min(len(keys), atOnce)]
		keys = keys[len(part):]
		may, err := l.q.client.Which(l.ctx, access.Read, coordinator.Keys(part))
		if err != nil {
			return nil, err
		}
		for i, k := range part {
			name, nested := wire.Subfolder(k.Key, l.q.key, l.separator)
			switch {
			case !may.Has(i) && nested && l.firstOnly:
				return nil, errHiddenSubfolder
			case !may.Has(i):
				l.hidden = true
			case name != last:
				shown, last = append(shown, k), name
			}
		}
	}
	return shown, nil
}

// send is the second pass. It adds the head of the list to a, and then reads and adds the tail.
func (l *lister) send(a *consulapi.List) error {
	l.fetcher = kv.NewFetcher(l, consistent, l.mem)
	l.fetcher.Most, l.fetcher.Shed = maxReads, l.dropValues
	if err := l.sendHead(a); err != nil || !l.hasTail {
		return err
	}
	err := l.sendTail(a)
	if errors.Is(err, errHiddenSubfolder) { // the keys or the ACLs changed since the first pass
		l.firstOnly = false
		return l.sendTail(a)
	}
	return err
}

// sendHead adds the keys in the buffer to a, and frees them.
func (l *lister) sendHead(a *consulapi.List) error {
	defer l.freeHead()
	if len(l.head) > 0 {
		l.sent = l.name(l.head[len(l.head)-1].Key)
	}
	if !l.q.Has("keys") {
		return l.sendEntries(a)
	}
	for _, k := range l.head {
		l.encoded = appendString(l.encoded[:0], l.name(k.Key))
		if err := a.Add(l.encoded); err != nil {
			return err
		}
	}
	return nil
}

func (l *lister) sendEntries(a *consulapi.List) error {
	for rec, err := range l.fetcher.Records(l.ctx, l.head) {
		if err != nil {
			return err
		}
		l.encoded = appendEntry(l.encoded[:0], *rec, rec.Known().Index())
		if err := a.Add(l.encoded); err != nil {
			return err
		}
	}
	return nil
}

// Get implements kv.Getter, for the values that didn't come with their page.
func (l *lister) Get(ctx context.Context, key string, opt coordinator.ReadOptions) (record.Record, error) {
	rec, err := l.Store.Get(ctx, key, opt)
	if err == nil && rec.Ordered() && l.unorderedOnly { // it has been locked since the first pass
		return rec, errOrdered
	}
	return rec, err
}

// sendTail reads the keys behind those that were sent, and adds those that the first pass has counted.
func (l *lister) sendTail(a *consulapi.List) error {
	scan := kv.Scanner{From: l, Prefix: l.q.key, After: max(l.tailAfter, l.behind(l.sent)),
		Options: coordinator.ReadOptions{Values: !l.q.Has("keys")}}
	for page, err := range scan.Pages(l.ctx) {
		if err != nil {
			return err
		}
		if page.Ordered && l.unorderedOnly {
			return errOrdered
		}
		keys, err := l.visible(page.Keys, l.sent)
		if err != nil {
			return err
		}
		_ = l.hold(slices.DeleteFunc(keys, func(k coordinator.Listed) bool {
			name := l.name(k.Key)
			return name > l.last || !l.counted(name)
		})) // the names of one page are no reason to break off a response
		if err := l.sendHead(a); err != nil {
			return err
		}
		if page.Next == "" || l.sent >= l.last || l.name(page.Next) > l.last {
			break
		}
		scan.Seek(l.behind(l.sent))
	}
	return nil
}

// name returns what the answer shows for a key: the key, or its subfolder.
func (l *lister) name(key string) string {
	name, _ := wire.Subfolder(key, l.q.key, l.separator)
	return name
}

// behind returns where to go on after a name: behind all keys that have it.
func (l *lister) behind(name string) string {
	rest, ok := strings.CutPrefix(name, l.q.key)
	if l.separator == "" || !ok || !strings.HasSuffix(rest, l.separator) {
		return name
	}
	return wire.Behind(name)
}
