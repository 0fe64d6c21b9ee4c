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

	"ringkv/gateway/consulkv"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/consulapi"
	"ringkv/gateway/watch"
	"ringkv/gateway/wire"
	"ringkv/hashring/poll"
)

// A mergedList serves ?keys or ?recurse for a prefix that has keys in both stores. That is common:
// consul-template lists app for the folder app/, and apple may be in the other store.
//
// It streams both lists, and takes each key from the store that owns it. Its index is a hash of both
// lists' indexes, so a blocking query waits on both.
type mergedList struct {
	*attempt
	r      *http.Request
	prefix string
	local  httpapi.Handler
	began  time.Time // when the request arrived; it may have waited in Consul before a switch

	query     url.Values // the client's
	separator string
}

// metaHeaders are those of Consul's response that a merged list passes on.
var metaHeaders = []string{"X-Consul-Knownleader", "X-Consul-Lastcontact", "X-Consul-Query-Backend"}

func (l *mergedList) serve(w http.ResponseWriter) error {
	l.query = l.r.URL.Query()
	l.separator = consulkv.SeparatorOf(l.query)
	after, err := base64.RawURLEncoding.DecodeString(l.query.Get("next_token"))
	if err != nil {
		return httpapi.BadRequest.WithDetail(
			"next_token is what X-Consul-NextToken said with the page before")
	}
	if index := indexOf(l.query); 1 < index && index < consulkv.FirstIndex { // perhaps the highest ModifyIndex
		wait, _ := consulapi.Wait(l.query) // consulkv has refused an invalid one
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
			defer ours.close()
			defer theirs.close()
			h := w.Header()
			for _, name := range metaHeaders {
				h[name] = theirs.header[name]
			}
			if h.Set(indexHeader, strconv.FormatUint(index, 10)); ours.filtered() || theirs.filtered() {
				h.Set(filteredHeader, "true")
			}
			if unordered := ours.header.Get(consulkv.UnorderedHeader); unordered != "" {
				h.Set(consulkv.UnorderedHeader, unordered)
			}
			return l.send(w, string(after), &side{listing: ours, in: inRingkv},
				&side{listing: theirs, in: inConsul})
		}
		ours.close()
		theirs.close()
		if err := l.wait(ours.index(), theirs.index()); err != nil {
			return err
		}
	}
}

// subquery returns the query for the list of one store, which doesn't block.
func (l *mergedList) subquery() url.Values {
	query := maps.Clone(l.query)
	// Stale lists could come from servers with different indexes, and end each wait at once.
	for name := range strings.FieldsSeq("index pretty per_page next_token stale max_stale cached") {
		query.Del(name)
	}
	// A store may name a subfolder for old copies alone. Only its keys tell whether it shows.
	inSubfolder := func(folder string) bool { return l.name(folder) != folder }
	if slices.ContainsFunc(l.layout.below(l.prefix), inSubfolder) {
		query.Del("separator")
		query.Del("seperator")
	}
	return query
}

// name returns what the response shows for a key: the key, or its subfolder.
func (l *mergedList) name(key string) string {
	name, _ := wire.Subfolder(key, l.prefix, l.separator)
	return name
}

// open begins both lists.
func (l *mergedList) open() (ours, theirs *listing, err error) {
	query := l.subquery()
	if theirs, err = l.m.agentFor(l.r).list(l.ctx, l.prefix, query); err != nil {
		return nil, nil, err
	}
	if ours, err = listLocally(l.ctx, l.local, l.r, query); err != nil {
		theirs.close()
		return nil, nil, err
	}
	return ours, theirs, nil
}

func (l *mergedList) index(ours, theirs *listing) uint64 {
	hash := xxhash.Sum64String(fmt.Sprint(ours.index(), theirs.index(), l.turn))
	return consulkv.ListIndex(indexOf(l.query), watch.Summary{Keys: 1, Hash: uint32(hash)})
}

// wait returns when one of the lists has another index, or the client's time is up. If a store refuses
// to wait, that is an error: a client that got its list again at once would ask again at once.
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
	inConsul.Go(func() { end(l.m.waitInConsul(ctx, l.r, span{l.prefix, true}, theirs)) })
	query := l.subquery()
	query.Set("index", strconv.FormatUint(ours, 10))
	list, err := listLocally(ctx, l.local, l.r, query)
	if end(err); err == nil {
		list.close()
	}
	inConsul.Wait()
	return result
}

// A side is the list of one store, positioned at an element that this store owns.
type side struct {
	*listing
	in      store
	ended   bool
	name    string
	element json.RawMessage
}

// advance moves s to its first element whose name comes after the given one.
func (l *mergedList) advance(s *side, after string) error {
	for !s.ended && s.name <= after {
		var entry struct{ Key string }
		more, err := s.next(&s.element)
		if s.ended = !more; s.ended {
			return err
		}
		if l.query.Has("keys") {
			err = json.Unmarshal(s.element, &entry.Key)
		} else {
			err = json.Unmarshal(s.element, &entry)
		}
		if err != nil {
			return unreadable(err)
		}
		if len(entry.Key) >= len(l.prefix) && l.m.owns(l.layout, s.in, entry.Key) {
			s.name = l.name(entry.Key)
		}
	}
	return nil
}

// send responds with the elements of both sides whose names come after the given one, in order.
func (l *mergedList) send(w http.ResponseWriter, after string, ours, theirs *side) error {
	out := consulapi.NewList(w, l.prefix, l.query)
	for {
		for _, s := range []*side{ours, theirs} {
			if err := l.advance(s, after); err != nil {
				return err
			}
		}
		first := theirs
		if theirs.ended || !ours.ended && ours.name < theirs.name {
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
