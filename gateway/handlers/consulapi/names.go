package consulapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"unicode/utf8"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/keyname"
)

// This file reads keys and prefixes of any name, from any version of Consul. It takes the first request that can have the
// name, and that Consul doesn't reject:
//
//	a path             app/a      its response is streamed
//	a transaction      app//a     in a path, Consul would redirect this name, or read app/a
//	a shorter prefix   app/../a   versions after 1.22.3 reject this name in a transaction, too

// FitsPath reports whether a key or prefix means itself in a path. Since 1.22, Consul may still reject it.
func FitsPath(name string) bool {
	_, isUnprintable := keyname.Unprintable(name)
	return !isUnprintable && httpapi.CleanPath(keysPath+name) == keysPath+name
}

const keysPath = "/v1/kv/"

// KeyURL returns the path of a key. Unless the name passes FitsPath, Consul may take it for another. Such a name is
// escaped, so that it reaches Consul as a client has sent it.
func KeyURL(key string) url.URL {
	u := url.URL{Path: keysPath + key}
	if httpapi.CleanPath(u.Path) != u.Path {
		u.RawPath = keysPath + strings.ReplaceAll(url.PathEscape(key), ".", "%2E")
	}
	return u
}

// ErrHidden says that Consul has a key, but hides it from the token.
var ErrHidden = errors.New("the token can't read the key in Consul")

// Get reads one key consistently. It returns nil if Consul doesn't have the key.
func (a Agent) Get(ctx context.Context, key string) (*consul.KVPair, error) {
	list, _, err := a.listExactly(ctx, piece{name: key, isKey: true}, "recurse")
	if err != nil {
		return nil, err
	}
	return findKey(list, key)
}

// getByTxn is Get, but prefers a transaction, whose names no router or proxy can change.
func (a Agent) getByTxn(ctx context.Context, key string) (*consul.KVPair, error) {
	list, err := a.listByTxn(ctx, piece{name: key, isKey: true}, "recurse")
	if RefusesName(err) {
		return a.Get(ctx, key)
	} else if err != nil {
		return nil, err
	}
	return findKey(list, key)
}

// findKey returns one key of a list, and closes the list.
func findKey(list *Listing, key string) (found *consul.KVPair, _ error) {
	defer list.Close()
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
func (a Agent) listPiece(ctx context.Context, p piece, kind string) (*Listing, piece, error) {
	if known, _, isCut := strings.Cut(p.name, string(utf8.RuneError)); isCut {
		p = piece{name: known}
	}
	return a.listExactly(ctx, p, kind)
}

// listExactly requests a piece. kind is the parameter for a prefix: keys or recurse. listed is what the response has: the
// piece, or a shorter prefix if Consul takes the piece's name in no request.
func (a Agent) listExactly(ctx context.Context, p piece, kind string) (list *Listing, listed piece, err error) {
	if FitsPath(p.name) {
		query := url.Values{"consistent": {""}, kind: {""}}
		if p.isKey && p.name != "" {
			query.Del(kind)
		}
		list, err = a.List(ctx, p.name, query)
		// Unlike a GET, a transaction tells a key that is hidden from the token from one that doesn't exist.
		mayBeHidden := p.isKey && err != nil && httpapi.ProblemOf(err).Outcome == httpapi.Forbidden
		if !mayBeHidden && !RefusesName(err) {
			return list, p, err
		}
	}
	list, err = a.listByTxn(ctx, p, kind)
	if accepted := keyname.TxnAcceptedPrefix(p.name); RefusesName(err) && accepted != p.name {
		return a.listExactly(ctx, piece{name: accepted}, kind)
	}
	return list, p, err
}

// listByTxn reads a piece by a transaction, and returns it as the list of that kind. A transaction has no index, so that
// of the list is the highest one of its keys.
func (a Agent) listByTxn(ctx context.Context, p piece, kind string) (*Listing, error) {
	op := &consul.KVTxnOp{Verb: consul.KVGetTree, Key: p.name}
	if p.isKey {
		op.Verb = consul.KVGet
	}
	result, err := a.sendTxn(ctx, url.Values{"consistent": {""}}, op)
	if refused, ok := errors.AsType[*Rollback](err); ok && strings.HasSuffix(refused.What, "doesn't exist") {
		return NewListing(http.StatusNotFound, http.Header{}, http.NoBody), nil
	} else if err != nil {
		return nil, err
	}
	pairs, names, index := []*consul.KVPair{}, []string{}, uint64(0)
	for _, r := range result.Results {
		if r.KV != nil {
			pairs, names, index = append(pairs, r.KV), append(names, r.KV.Key), max(index, r.KV.ModifyIndex)
		}
	}
	// Consul doesn't tell every token that it has filtered a response, but the get of an absent key would have failed.
	isFiltered := result.ResultsFilteredByACLs || (p.isKey && len(pairs) == 0)
	header := http.Header{IndexHeader: {strconv.FormatUint(index, 10)}, FilteredHeader: {strconv.FormatBool(isFiltered)}}
	var body []byte
	if kind == "keys" {
		body, err = json.Marshal(names)
	} else {
		body, err = json.Marshal(pairs)
	}
	return NewListing(http.StatusOK, header, io.NopCloser(bytes.NewReader(body))), err
}
