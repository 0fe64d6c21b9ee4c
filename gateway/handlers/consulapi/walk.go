package consulapi

import (
	"context"
	"hash/maphash"
	"strings"
	"unicode"
	"unicode/utf8"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
)

// This file reads a large folder from Consul in pieces. Consul has no pagination, and builds each list in memory, at
// several times the size of its values. So one request gets the names, and each further one lists a prefix of some names:
//
//	names    app/a1  app/a2  app/a3 │ app/b │ app/b1  app/b2 │ app/b3 …
//	pieces   app/a                    app/b    (if all keys with the prefix app/b are too many, that key is read alone)
//
// A walk remembers a hash of each name. If the pieces don't have all of them, it checks that the others were deleted.

// PieceKeys is the most keys that one request of a Walk lists with their values, unless keys are added meanwhile.
const PieceKeys = 1000

// A piece is one request of a Walk.
type piece struct {
	name   string
	isKey  bool       // name is a key, and not a prefix
	wanted []nameHash // the wanted keys that the list of names had in this piece
}

// A nameHash stands for the name of a key, since a folder may have millions.
type nameHash uint64

var nameSeed = maphash.MakeSeed()

func hashName(key string) nameHash { return nameHash(maphash.String(nameSeed, key)) }

func (p piece) has(key string) bool {
	return key == p.name || (!p.isKey && strings.HasPrefix(key, p.name))
}

// A Walk reads keys with their values, in order. It returns every wanted key that has existed since the walk began, or
// ends with an error. It may miss the keys that were created since.
type Walk struct {
	// Names is the number of keys with the prefix when the walk began, and Keys that of the wanted ones.
	Names, Keys int
	// Index is Consul's index of the prefix when the walk began. The walk shows all writes up to it.
	Index uint64
	// IsFiltered says that Consul has hidden keys from the token, in the responses so far.
	IsFiltered bool
	// SawLaterWrite says that the walk has shown a write after Index. Otherwise, its keys so far are a snapshot.
	SawLaterWrite bool

	agent      Agent
	prefix     string
	wanted     func(key string) bool
	namesIndex uint64  // Consul's index of the list of names
	pieces     []piece // the pieces that haven't been requested

	skipsValues bool

	list    *Listing              // the response that is being read, or nil
	listed  piece                 // what list has, which may be more than one piece
	from    string                // the first name of the pieces in list
	missing map[nameHash]struct{} // the wanted keys of the requested pieces that no response has had

	hasOnlyNames bool // list has names in place of pairs
}

// Walk begins a consistent read of the wanted keys that begin with prefix. The caller must close the result.
func (a Agent) Walk(ctx context.Context, prefix string, wanted func(key string) bool) (*Walk, error) {
	w := &Walk{agent: a, prefix: prefix, wanted: wanted, missing: map[nameHash]struct{}{}}
	s := splitter{prefix: prefix, limit: PieceKeys, wanted: wanted}
	index, err := w.listNames(ctx, func(name string) {
		s.add(name)
		w.Names++
	})
	if err != nil {
		return nil, err
	}
	w.Index, w.namesIndex, w.pieces = index, index, s.finish()
	for _, p := range w.pieces {
		w.Keys += len(p.wanted)
	}
	return w, nil
}

// listNames calls do for the name of each key with the walk's prefix, and returns the index of that list.
func (w *Walk) listNames(ctx context.Context, do func(name string)) (uint64, error) {
	index, isFiltered, err := w.agent.EachName(ctx, w.prefix, do)
	w.IsFiltered = w.IsFiltered || isFiltered
	return index, err
}

// EachName calls do for the name of each key with a prefix, in order. It returns the index of that list, and whether Consul
// has hidden keys from the token.
func (a Agent) EachName(ctx context.Context, prefix string, do func(name string)) (index uint64, isFiltered bool, _ error) {
	names, _, err := a.listPiece(ctx, piece{name: prefix}, "keys")
	if err != nil {
		return 0, false, err
	}
	defer names.Close()
	for {
		var name string
		if more, err := names.Next(&name); !more {
			return names.Index(), names.IsFiltered(), err
		}
		if strings.HasPrefix(name, prefix) {
			do(name)
		}
	}
}

// SkipValues makes Next return only the Key of each pair, which costs Consul far less. Call it before the first Next.
func (w *Walk) SkipValues() { w.skipsValues = true }

// Next returns the next key, or nil after the last one.
func (w *Walk) Next(ctx context.Context) (*consul.KVPair, error) {
	for w.list != nil || len(w.pieces) > 0 {
		if w.list == nil {
			if err := w.request(ctx); err != nil {
				return nil, err
			}
		}
		pair := new(consul.KVPair)
		var more bool
		var err error
		if w.hasOnlyNames {
			more, err = w.list.Next(&pair.Key)
		} else {
			more, err = w.list.Next(pair)
		}
		if err != nil {
			return nil, err
		}
		if !more {
			w.SawLaterWrite = w.SawLaterWrite || (!w.isWhole() && len(w.missing) > 0)
			w.Close()
			continue
		}
		if pair.Key < w.from || !w.listed.has(pair.Key) || !strings.HasPrefix(pair.Key, w.prefix) {
			continue
		}
		delete(w.missing, hashName(pair.Key))
		if w.wanted(pair.Key) {
			w.SawLaterWrite = w.SawLaterWrite || (!w.isWhole() && pair.ModifyIndex > w.Index)
			return pair, nil
		}
	}
	return nil, w.checkMissing(ctx)
}

// request asks for the next piece. If the response is that for a shorter prefix, it also serves the later pieces with
// that prefix.
func (w *Walk) request(ctx context.Context) (err error) {
	w.from = w.pieces[0].name
	kind := "recurse"
	w.hasOnlyNames = w.skipsValues && !w.pieces[0].isKey // a single key can be read only with its value
	if w.hasOnlyNames {
		kind = "keys"
	}
	if w.list, w.listed, err = w.agent.listPiece(ctx, w.pieces[0], kind); err != nil {
		return err
	}
	for len(w.pieces) > 0 && w.listed.has(w.pieces[0].name) {
		for _, hash := range w.pieces[0].wanted {
			w.missing[hash] = struct{}{}
		}
		w.from, w.pieces = min(w.from, w.pieces[0].name), w.pieces[1:] // U+FFFD can put names out of order
	}
	w.IsFiltered = w.IsFiltered || w.list.IsFiltered()
	if w.isWhole() {
		w.Index = w.list.Index()
	}
	return nil
}

// isWhole reports whether one response has all keys. It is a snapshot then, whatever was written since the list of names.
func (w *Walk) isWhole() bool { return w.from == w.prefix && !w.listed.isKey }

// checkMissing returns an error unless all keys that the pieces didn't have were deleted during the walk. It lists the
// names again, because whatever has made a piece short would do the same to another request for that piece.
func (w *Walk) checkMissing(ctx context.Context) error {
	if len(w.missing) == 0 {
		return nil
	}
	var present []string
	index, err := w.listNames(ctx, func(name string) {
		if _, isMissing := w.missing[hashName(name)]; isMissing {
			present = append(present, name)
		}
	})
	if err != nil {
		return err
	}
	for _, key := range present {
		if index == w.namesIndex { // nothing has changed
			return leftOutError(key)
		}
		pair, err := w.agent.getByTxn(ctx, key)
		if err != nil {
			return err
		}
		if pair != nil && pair.CreateIndex <= w.namesIndex {
			return leftOutError(key)
		}
	}
	clear(w.missing)
	return nil
}

func leftOutError(key string) error {
	return httpapi.NotReadyf("Consul has the key %s, but has left it out of a list of values: if a proxy stands between "+
		"the gateway and the agent, set the gateway's CONSUL_HTTP_ADDR to the agent", httpapi.QuoteName(key, httpapi.LongName))
}

// Close ends the request that is under way.
func (w *Walk) Close() {
	if w.list != nil {
		w.list.Close()
		w.list = nil
	}
}

// A splitter turns sorted names into pieces of at most limit keys each. It holds only limit + 1 names at a time.
type splitter struct {
	prefix string
	limit  int
	wanted func(key string) bool

	pending []string // the names that aren't in a piece yet
	last    string   // the last name that is in a piece
	pieces  []piece
}

func (s *splitter) add(name string) {
	s.pending = append(s.pending, name)
	if len(s.pending) > s.limit {
		s.cut()
	}
}

// finish returns the pieces that have wanted keys.
func (s *splitter) finish() []piece {
	for len(s.pending) > 0 {
		s.cut()
	}
	return s.pieces
}

// cut makes a piece of the first pending names. Its prefix is the shortest one of the first name that matches neither the
// name before, nor the name beyond the limit.
func (s *splitter) cut() {
	first, length := s.pending[0], len(s.prefix)
	if s.last != "" {
		length = sharedBytes(first, s.last) + 1
	}
	if len(s.pending) > s.limit {
		length = max(length, sharedBytes(first, s.pending[s.limit])+1)
	}
	for length > len(s.prefix) && length < len(first) && !mayEndPrefix(first, length) {
		length++
	}
	p := piece{name: first, isKey: true}
	if length <= len(first) {
		p = piece{name: first[:length]}
	}
	for len(s.pending) > 0 && p.has(s.pending[0]) {
		if s.wanted(s.pending[0]) {
			p.wanted = append(p.wanted, hashName(s.pending[0]))
		}
		s.last, s.pending = s.pending[0], s.pending[1:]
	}
	if len(p.wanted) > 0 {
		s.pieces = append(s.pieces, p)
	}
}

// mayEndPrefix reports whether name[:length] ends with a whole character, and one with which Consul's optional validation
// of keys lets any name end.
func mayEndPrefix(name string, length int) bool {
	last, _ := utf8.DecodeLastRuneInString(name[:length])
	return utf8.RuneStart(name[length]) && last != '.' && !unicode.IsSpace(last)
}

// sharedBytes returns the length of the longest common prefix of a and b.
func sharedBytes(a, b string) (n int) {
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}
