package consulapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"unicode"
	"unicode/utf8"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/txnname"
)

// This file reads a large folder from Consul in pieces. Consul has no pagination, and builds each list in memory, at
// several times the size of its values. So one request gets the names, and each further one lists a prefix of some names:
//
//	names    app/a1  app/a2  app/a3 │ app/b │ app/b1  app/b2 │ app/b3 …
//	pieces   app/a                    app/b    (if all keys with the prefix app/b are too many, that key is read alone)

// PieceKeys is the most keys that one request of a Walk lists with their values, unless keys are added meanwhile.
const PieceKeys = 1000

// A piece is one request of a Walk.
type piece struct {
	name   string
	isKey  bool // name is a key, and not a prefix
	wanted int  // the number of wanted keys that the list of names had in this piece
}

func (p piece) has(key string) bool {
	return key == p.name || !p.isKey && strings.HasPrefix(key, p.name)
}

// A Walk reads keys with their values, in order. It returns every wanted key that has existed unchanged since the walk
// began, and may miss those that were created since.
type Walk struct {
	// Names is the number of keys with the prefix when the walk began, and Keys that of the wanted ones.
	Names, Keys int
	// Index is Consul's index of the prefix when the walk began. The walk shows all writes up to it.
	Index uint64
	// IsFiltered says that Consul has hidden keys from the token, in the responses so far.
	IsFiltered bool
	// SawLaterWrite says that the walk has shown a write after Index. Otherwise, its keys so far are a snapshot.
	SawLaterWrite bool

	agent  Agent
	prefix string
	wanted func(key string) bool
	pieces []piece  // the pieces that haven't been read to their end
	list   *Listing // the response for pieces[0]; nil if that hasn't been requested
	found  int      // the wanted keys in list so far
}

// Walk begins a consistent read of the wanted keys that begin with prefix. The caller must close the result.
func (a Agent) Walk(ctx context.Context, prefix string, wanted func(key string) bool) (*Walk, error) {
	w := &Walk{agent: a, prefix: prefix, wanted: wanted}
	names, err := a.listPiece(ctx, piece{name: prefix}, "keys")
	if err != nil {
		return nil, err
	}
	defer names.Close()
	w.Index, w.IsFiltered = names.Index(), names.IsFiltered()
	s := splitter{prefix: prefix, limit: PieceKeys, wanted: wanted}
	for more := true; more; {
		var name string
		if more, err = names.Next(&name); err != nil {
			return nil, err
		} else if more && strings.HasPrefix(name, prefix) {
			s.add(name)
			w.Names++
		}
	}
	w.pieces = s.finish()
	for _, p := range w.pieces {
		w.Keys += p.wanted
	}
	return w, nil
}

// Next returns the next key, or nil after the last one.
func (w *Walk) Next(ctx context.Context) (*consul.KVPair, error) {
	for len(w.pieces) > 0 {
		p := w.pieces[0]
		isWhole := p.name == w.prefix && !p.isKey // one list is a snapshot, whatever was written since the names
		if w.list == nil {
			list, err := w.agent.listPiece(ctx, p, "recurse")
			if err != nil {
				return nil, err
			}
			w.list, w.found, w.IsFiltered = list, 0, w.IsFiltered || list.IsFiltered()
			if isWhole {
				w.Index = list.Index()
			}
		}
		pair := new(consul.KVPair)
		more, err := w.list.Next(pair)
		switch {
		case err != nil:
			return nil, err
		case !more:
			w.SawLaterWrite = w.SawLaterWrite || !isWhole && w.found != p.wanted
			w.Close()
			w.pieces = w.pieces[1:]
		case p.has(pair.Key) && w.wanted(pair.Key):
			w.found++
			w.SawLaterWrite = w.SawLaterWrite || !isWhole && pair.ModifyIndex > w.Index
			return pair, nil
		}
	}
	return nil, nil
}

// Close ends the request that is under way.
func (w *Walk) Close() {
	if w.list != nil {
		w.list.Close()
		w.list = nil
	}
}

// ErrHidden says that Consul has a key, but hides it from the token.
var ErrHidden = errors.New("the token can't read the key in Consul")

// Get reads one key consistently. It returns nil if Consul doesn't have the key.
func (a Agent) Get(ctx context.Context, key string) (*consul.KVPair, error) {
	list, err := a.listExactly(ctx, piece{name: key, isKey: true}, "recurse")
	if err != nil {
		return nil, err
	}
	defer list.Close()
	var found *consul.KVPair
	for {
		pair := new(consul.KVPair)
		switch more, err := list.Next(pair); {
		case err == nil && !more && found == nil && list.IsFiltered():
			return nil, ErrHidden
		case !more:
			return found, err
		case pair.Key == string([]rune(key)): // as in Consul's JSON, each invalid byte becomes U+FFFD
			found = pair
		}
	}
}

// listPiece is listExactly for a name from a list. Consul's JSON has U+FFFD in place of each byte that isn't valid UTF-8, so
// such a name is known only up to that rune.
func (a Agent) listPiece(ctx context.Context, p piece, kind string) (*Listing, error) {
	if known, _, isCut := strings.Cut(p.name, string(utf8.RuneError)); isCut {
		p = piece{name: known}
	}
	return a.listExactly(ctx, p, kind)
}

// listExactly requests a piece. kind is the parameter for a prefix: keys or recurse. If Consul takes the piece's name in no
// request, the response is that for a shorter prefix, and the caller has to leave out the other keys.
func (a Agent) listExactly(ctx context.Context, p piece, kind string) (list *Listing, err error) {
	query := url.Values{"consistent": {""}, kind: {""}}
	if p.isKey && p.name != "" {
		query.Del(kind)
	}
	// Consul rejects a path with such a character, but stores the key if a transaction writes it.
	isUnprintable := strings.ContainsFunc(p.name, func(r rune) bool { return !unicode.IsPrint(r) })
	if !isUnprintable {
		list, err = a.List(ctx, p.name, query)
	}
	// Unlike a GET, a transaction tells a key that is hidden from the token from one that doesn't exist.
	if isUnprintable || p.isKey && err != nil && httpapi.ProblemOf(err).Outcome == httpapi.Forbidden {
		list, err = a.listByTxn(ctx, p, kind)
	}
	if accepted := txnname.AcceptedPrefix(p.name); RefusesName(err) && accepted != p.name {
		return a.listExactly(ctx, piece{name: accepted}, kind)
	}
	return list, err
}

// listByTxn reads a piece by a transaction, and returns it as the list of that kind.
func (a Agent) listByTxn(ctx context.Context, p piece, kind string) (*Listing, error) {
	op := &consul.KVTxnOp{Verb: consul.KVGetTree, Key: p.name}
	if p.isKey {
		op.Verb = consul.KVGet
	}
	result, header, err := a.sendTxn(ctx, url.Values{"consistent": {""}}, op)
	if refused, ok := errors.AsType[*Rollback](err); ok && strings.HasSuffix(refused.What, "doesn't exist") {
		return NewListing(http.StatusNotFound, http.Header{}, http.NoBody), nil
	} else if err != nil {
		return nil, err
	}
	pairs, names := []*consul.KVPair{}, []string{}
	for _, r := range result.Results {
		if r.KV != nil {
			pairs, names = append(pairs, r.KV), append(names, r.KV.Key)
		}
	}
	body, err := json.Marshal(pairs)
	if kind == "keys" {
		body, err = json.Marshal(names)
	}
	return NewListing(http.StatusOK, header, io.NopCloser(bytes.NewReader(body))), err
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
			p.wanted++
		}
		s.last, s.pending = s.pending[0], s.pending[1:]
	}
	if p.wanted > 0 {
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
