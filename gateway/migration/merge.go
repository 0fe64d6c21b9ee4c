package migration

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/core/watch"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/handlers/consulkv"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/wire"
)

// A mergedList serves ?keys or ?recurse for a prefix that has keys in both stores. That is common: consul-template
// lists the prefix app for the folder app/, and the key apple may be in the other store.
//
// It streams both lists, and takes each key from the store that owns it. Its index is a hash of both
// lists' indexes, so a blocking query waits on both.
type mergedList struct {
	*attempt
	r      *http.Request
	prefix string
	local  httpapi.Handler
	// began is when the request arrived. The pause in serve counts from then, since the request may already have
	// waited in Consul before its keys switched stores.
	began time.Time

	query     url.Values // the query of the client's request
	separator string
}

// metaHeaders are the headers of Consul's response that a merged list passes on to the client.
var metaHeaders = []string{"X-Consul-Knownleader", "X-Consul-Lastcontact", "X-Consul-Query-Backend"}

func (l *mergedList) serve(w http.ResponseWriter) error {
	l.query = l.r.URL.Query()
	l.separator = consulkv.SeparatorOf(l.query)
	after, err := base64.RawURLEncoding.DecodeString(l.query.Get("next_token"))
	if err != nil {
		return httpapi.BadRequest.WithDetail(
			"next_token must be the X-Consul-NextToken header of the previous page")
	}
	// Pause if the index of this blocking query comes from Consul, as the ModifyIndex of a key does. Such an index
	// never equals the merged list's index, so without a pause the client would get an answer at once, and ask again in
	// a busy loop.
	if index := indexOf(l.query); 1 < index && index < consulkv.FirstIndex {
		wait, _ := consulapi.Wait(l.query) // package consulkv has already refused an invalid wait
		httpapi.Wait(l.r, func(ctx context.Context) {
			poll.Pause(ctx, time.Until(l.began.Add(min(wait, consulapi.ForeignPause))))
		})
	}
	for waited := false; ; waited = true {
		ours, theirs, err := l.open()
		if err != nil {
			return err
		}
		index := l.index(ours, theirs)
		if waited || index != indexOf(l.query) {
			defer ours.Close()
			defer theirs.Close()
			h := w.Header()
			for _, name := range metaHeaders {
				h[name] = theirs.Header[name]
			}
			h.Set(consulapi.IndexHeader, strconv.FormatUint(index, 10))
			if ours.IsFiltered() || theirs.IsFiltered() {
				h.Set(consulapi.FilteredHeader, "true")
			}
			consulapi.MaskFiltered(l.r, h)
			return l.send(w, string(after), &side{Listing: ours, in: ownership.Ringkv},
				&side{Listing: theirs, in: ownership.Consul})
		}
		ours.Close()
		theirs.Close()
		if err := l.wait(ours.Index(), theirs.Index()); err != nil {
			return err
		}
	}
}

// subquery returns the query with which each store is listed. It doesn't block, and asks for all keys at once.
func (l *mergedList) subquery() url.Values {
	query := maps.Clone(l.query)
	// Drop the parameters for blocking, paging and formatting. Also drop those that allow stale reads: Consul's servers
	// may have different indexes, so a blocking query would see a change each time, and never wait.
	for name := range strings.FieldsSeq("index pretty per_page next_token stale max_stale cached") {
		query.Del(name)
	}
	// With ?separator, a list shows each subfolder as one name. If such a subfolder contains a folder of the ownership
	// table, ask the stores for all keys, without the separator, and group the keys here. Otherwise a store would list
	// the subfolder's name even if it has only old copies in that subfolder.
	inSubfolder := func(folder string) bool { return l.name(folder) != folder }
	if slices.ContainsFunc(l.view.FoldersBelow(l.prefix), inSubfolder) {
		query.Del("separator")
		query.Del("seperator")
	}
	return query
}

// name returns what the response shows for a key: its subfolder if the separator occurs after the prefix, and otherwise
// the key itself.
func (l *mergedList) name(key string) string {
	name, _ := wire.Subfolder(key, l.prefix, l.separator)
	return name
}

// open requests the list from ringkv (ours) and from Consul (theirs).
func (l *mergedList) open() (ours, theirs *consulapi.Listing, err error) {
	query := l.subquery()
	if theirs, err = l.m.agentFor(l.r).List(l.ctx, l.prefix, query); err != nil {
		return nil, nil, err
	}
	if ours, err = listLocally(l.ctx, l.local, l.r, query); err != nil {
		theirs.Close()
		return nil, nil, err
	}
	return ours, theirs, nil
}

func (l *mergedList) index(ours, theirs *consulapi.Listing) uint64 {
	ourIndex := ours.Index()
	if isEmpty := ourIndex%2 == 1; isEmpty { // the index of an empty list tells the time, which is no change
		ourIndex = 1
	}
	hash := xxhash.Sum64String(fmt.Sprint(ourIndex, theirs.Index(), l.Turn))
	return consulkv.ListIndex(indexOf(l.query), watch.Summary{Keys: 1, Hash: uint32(hash)})
}

// wait blocks until the index of ringkv's list differs from the argument ours, the index of Consul's list differs from
// the argument theirs, or the client's wait is over. It returns an error if a store refuses to wait, because a client
// that got the same list at once would ask again in a busy loop.
func (l *mergedList) wait(ours, theirs uint64) error {
	ctx, cancel := context.WithCancel(l.ctx)
	defer cancel()
	var first sync.Once
	var result error
	end := func(err error) {
		first.Do(func() { result = err })
		cancel()
	}
	var inConsul sync.WaitGroup
	inConsul.Go(func() { end(l.m.waitInConsul(ctx, l.r, ownership.Prefix(l.prefix), theirs)) })
	query := l.subquery()
	query.Set("index", strconv.FormatUint(ours, 10))
	list, err := listLocally(ctx, l.local, l.r, query)
	end(err)
	if err == nil {
		list.Close()
	}
	inConsul.Wait()
	return result
}

// A side iterates over one store's part of a merged list, and skips the keys that this store doesn't own.
type side struct {
	*consulapi.Listing
	in      ownership.Store
	ended   bool
	name    string
	element json.RawMessage
}

// advance moves s, one store's part of a merged list, to its first element whose name is greater than the argument
// after.
func (l *mergedList) advance(s *side, after string) error {
	for !s.ended && s.name <= after {
		var entry struct{ Key string }
		more, err := s.Next(&s.element)
		s.ended = !more
		if s.ended {
			return err
		}
		if l.query.Has("keys") {
			err = json.Unmarshal(s.element, &entry.Key)
		} else {
			err = json.Unmarshal(s.element, &entry)
		}
		if err != nil {
			return consulapi.Unreadable(err)
		}
		if len(entry.Key) >= len(l.prefix) && l.view.StoreOf(entry.Key) == s.in {
			s.name = l.name(entry.Key)
		}
	}
	return nil
}

// send merges ringkv's list (ours) and Consul's list (theirs) in order, and responds with the elements whose names come
// after the given one.
func (l *mergedList) send(w http.ResponseWriter, after string, ours, theirs *side) error {
	out := consulapi.NewList(w, l.prefix, l.query)
	for {
		for _, s := range []*side{ours, theirs} {
			if err := l.advance(s, after); err != nil {
				return err
			}
		}
		first := theirs
		if theirs.ended || (!ours.ended && ours.name < theirs.name) {
			first = ours
		}
		if first.ended {
			return out.End()
		}
		element := first.element
		if l.separator != "" {
			element, _ = json.Marshal(first.name) // never fails for a string
		}
		if err := out.Add(element); err != nil {
			return err
		}
		after = first.name
	}
}
