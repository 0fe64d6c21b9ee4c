package consulapi

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"unicode"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/keyname"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/tier"
)

// FuzzSplitter takes names that are separated by commas.
func FuzzSplitter(f *testing.F) {
	f.Add("a,aa,aaa,aab,ab,b,,ä,äö,ö,a.,a.b,a b", uint8(1))
	rng := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		text := make([]rune, 300)
		for i := range text {
			text[i] = []rune("aab/. ä,,")[rng.IntN(9)]
		}
		f.Add(string(text), uint8(rng.IntN(12)))
	}
	f.Fuzz(func(t *testing.T, text string, limit uint8) {
		names := slices.Compact(slices.Sorted(strings.SplitSeq(text, ",")))
		s := splitter{prefix: "app/", limit: int(limit) + 1, wanted: func(string) bool { return true }}
		for i := range names {
			names[i] = "app/" + names[i]
			s.add(names[i])
		}
		var listed []string
		for _, p := range s.finish() {
			some := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !p.has(name) })
			if len(some) > s.limit || len(some) != len(p.wanted) || !strings.HasPrefix(p.name, s.prefix) {
				t.Errorf("the piece %+v has %q, and the limit is %d", p, some, s.limit)
			}
			listed = append(listed, some...)
		}
		if !slices.Equal(listed, names) {
			t.Errorf("the pieces have %q, want %q", listed, names)
		}
	})
}

// A release says what some versions of Consul do with odd names.
type release string

const (
	redirects     release = "1.14"
	cleansPaths   release = "1.22"
	validatesTxns release = "after 1.22.3"
)

// A folder is Consul's KV. It maps each key to the index of its creation, which is also its ModifyIndex.
type folder struct {
	release  release
	keys     map[string]uint64
	leftOut  string               // a key that lists of values don't have
	onList   func(names []string) // is called after each list of values, unless it is nil
	largest  int                  // the most values in one response
	requests int
}

func (f *folder) agent() Agent { return AgentFor(f, httptest.NewRequest(http.MethodGet, "/", nil)) }

func (f *folder) Send(r *http.Request) (*http.Response, error) {
	f.requests++
	w, query, name := httptest.NewRecorder(), r.URL.Query(), strings.TrimPrefix(r.URL.Path, "/v1/kv/")
	isTxn := r.URL.Path == TxnURL.Path
	if isTxn {
		var ops consul.TxnOps
		_ = json.NewDecoder(r.Body).Decode(&ops)
		name = ops[0].KV.Key
		if IsTree(ops[0].KV) {
			query.Set("recurse", "")
		}
	}
	if !isTxn && name != "" && f.release != redirects {
		name = httpapi.CleanPath(name)
	}
	switch isDenied := strings.HasPrefix(name, "secret/"); {
	case !isTxn && strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) }):
		w.WriteHeader(http.StatusBadRequest)
		return w.Result(), nil
	case f.release == redirects && httpapi.CleanPath(r.URL.Path) != r.URL.Path:
		w.WriteHeader(http.StatusMovedPermanently)
		return w.Result(), nil
	case !isTxn && isDenied:
		w.WriteHeader(http.StatusForbidden)
		return w.Result(), nil
	case isDenied && f.keys[name] != 0:
		_, _ = w.WriteString("{}")
		return w.Result(), nil
	case isTxn && f.release == validatesTxns && keyname.TxnMayRefuse(name):
		http.Error(w, "Invalid key in transaction", http.StatusBadRequest)
		return w.Result(), nil
	case !isTxn && f.release != redirects && keyname.ValidateAsConsul(name) != nil:
		http.Error(w, "invalid key name", http.StatusInternalServerError)
		return w.Result(), nil
	}
	var names []string
	var pairs []consul.KVPair
	for _, key := range slices.Sorted(maps.Keys(f.keys)) {
		if key == f.leftOut && query.Has("recurse") {
			continue
		}
		if key == name || ((query.Has("keys") || query.Has("recurse")) && strings.HasPrefix(key, name)) {
			names, pairs = append(names, key), append(pairs, consul.KVPair{Key: key, CreateIndex: f.keys[key], ModifyIndex: f.keys[key]})
		}
	}
	if !isTxn {
		w.Header().Set(IndexHeader, fmt.Sprint(slices.Max(slices.Collect(maps.Values(f.keys)))))
	}
	if f.onList != nil && query.Has("recurse") {
		defer f.onList(names)
	}
	if isTxn {
		var result consul.TxnResponse
		for i := range pairs {
			result.Results = append(result.Results, &consul.TxnResult{KV: &pairs[i]})
		}
		if len(pairs) == 0 && !query.Has("recurse") {
			w.WriteHeader(http.StatusConflict)
			result.Errors = consul.TxnErrors{{What: fmt.Sprintf("key %q doesn't exist", name)}}
		}
		_ = json.NewEncoder(w).Encode(result)
	} else if len(names) == 0 {
		w.WriteHeader(http.StatusNotFound)
	} else if query.Has("keys") {
		_ = json.NewEncoder(w).Encode(names)
	} else {
		f.largest = max(f.largest, len(pairs))
		_ = json.NewEncoder(w).Encode(pairs)
	}
	return w.Result(), nil
}

func TestAWalk(t *testing.T) {
	for name, c := range map[string]struct {
		more          []string
		meanwhile     func(keys map[string]uint64)
		sawLaterWrite bool
	}{
		"plain names":                      {more: []string{"app/", "app/0", "app/0/"}},
		"names that Consul may refuse":     {more: []string{"app/0/1 ", "app/0/../a", "app/0/.."}},
		"names that no path may have":      {more: []string{"app/", "app/0/\u00a0a", "app/0/1\tb"}},
		"a name that isn't valid UTF-8":    {more: []string{"app/0/\xff"}},
		"a write of a key that is ahead":   {meanwhile: func(keys map[string]uint64) { keys["app/0/999"] = 2 }, sawLaterWrite: true},
		"a deletion of one":                {meanwhile: func(keys map[string]uint64) { delete(keys, "app/0/999") }, sawLaterWrite: true},
		"a write of a key that's unwanted": {meanwhile: func(keys map[string]uint64) { keys["app/0/9-pinned"] = 2 }},
	} {
		t.Run(name, func(t *testing.T) {
			f := &folder{release: validatesTxns, keys: map[string]uint64{"app/0/9-pinned": 1, "apple": 1}}
			for i := range 2 * PieceKeys {
				f.keys[fmt.Sprint("app/0/", i)] = 1
			}
			for _, key := range c.more {
				f.keys[key] = 1
			}
			wanted := func(key string) bool { return strings.HasPrefix(key, "app/") && !strings.HasSuffix(key, "pinned") }
			agent := f.agent()
			walk, err := agent.Walk(t.Context(), "app/", wanted)
			if err != nil {
				t.Fatal(err)
			}
			defer walk.Close()
			if c.meanwhile != nil {
				c.meanwhile(f.keys)
			}
			var got, want []string
			for p, err := walk.Next(t.Context()); p != nil || err != nil; p, err = walk.Next(t.Context()) {
				if err != nil {
					t.Fatal(err)
				}
				got = append(got, p.Key)
			}
			for _, key := range slices.Sorted(maps.Keys(f.keys)) {
				if wanted(key) {
					want = append(want, strings.ToValidUTF8(key, "\uFFFD"))
				}
			}
			if !slices.Equal(got, want) || walk.SawLaterWrite != c.sawLaterWrite {
				t.Errorf("the walk has %d keys, want %d. SawLaterWrite is %t", len(got), len(want), walk.SawLaterWrite)
			}
			if isPlain := c.more == nil || c.more[0] == "app/"; isPlain && (f.largest > PieceKeys || f.requests > 30) {
				t.Errorf("%d requests have listed up to %d values", f.requests, f.largest)
			}
			if names := walkNames(t, agent, wanted); !slices.Equal(names, want) {
				t.Errorf("without values, the walk has %d keys, want %d", len(names), len(want))
			}
			for _, key := range c.more {
				if p, err := agent.Get(t.Context(), key); p == nil || p.Key != strings.ToValidUTF8(key, "\uFFFD") {
					t.Errorf("Get(%q) = %v, %v", key, p, err)
				}
			}
		})
	}
}

// walkNames returns the keys of a walk over app/ that skips the values.
func walkNames(t *testing.T, a Agent, wanted func(string) bool) (names []string) {
	t.Helper()
	walk, err := a.Walk(t.Context(), "app/", wanted)
	if err != nil {
		t.Fatal(err)
	}
	defer walk.Close()
	walk.SkipValues()
	for p, err := walk.Next(t.Context()); p != nil || err != nil; p, err = walk.Next(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, p.Key)
	}
	return names
}

// walkAll returns a walk over all keys with a prefix, and the keys that it has had until its end.
func walkAll(t *testing.T, a Agent, prefix string) (walk *Walk, keys []string, err error) {
	t.Helper()
	if walk, err = a.Walk(t.Context(), prefix, func(string) bool { return true }); err != nil {
		t.Fatal(err)
	}
	defer walk.Close()
	for {
		p, err := walk.Next(t.Context())
		if p == nil {
			return walk, keys, err
		}
		keys = append(keys, p.Key)
	}
}

// oddPrefixes mean something else in a path, or are rejected there.
var oddPrefixes = []string{"app//", "app/./", "app/../", "app/http://host/", "/", "//", "./", "../", " app/", "app/a ", "app/a%20b/",
	"app/%2E%2E/", "app/%2F", "app/100%/", "app/?raw#", "app/\t/"}

// keysBelow returns more keys than a piece has, sorted.
func keysBelow(prefix string) []string {
	keys := []string{prefix}
	for i := range PieceKeys + 100 {
		keys = append(keys, fmt.Sprintf("%sk%04d", prefix, i))
	}
	return keys
}

// checkOddNames reads keysBelow(odd) from a Consul whose only other key is app/plain.
func checkOddNames(t *testing.T, a Agent, odd string) {
	t.Helper()
	below := keysBelow(odd)
	for prefix, want := range map[string][]string{odd: below, "": slices.Sorted(slices.Values(append(below, "app/plain")))} {
		walk, got, err := walkAll(t, a, prefix)
		if err != nil || !slices.Equal(got, want) || walk.SawLaterWrite || walk.Index == 0 {
			t.Errorf("with keys in %q, the walk over %q has %d of %d keys, the index %d, SawLaterWrite %t, and the error %v",
				odd, prefix, len(got), len(want), walk.Index, walk.SawLaterWrite, err)
		}
	}
	for _, key := range below[:2] {
		if p, err := a.Get(t.Context(), key); p == nil || p.Key != key {
			t.Errorf("Get(%q) = %v, %v", key, p, err)
		}
	}
}

func TestNoNameIsSpecial(t *testing.T) {
	tier.CI(t)
	for _, r := range []release{redirects, cleansPaths, validatesTxns} {
		t.Run(string(r), func(t *testing.T) {
			for _, odd := range oddPrefixes {
				f := &folder{release: r, keys: map[string]uint64{"app/plain": 1}}
				for _, key := range keysBelow(odd) {
					f.keys[key] = 1
				}
				checkOddNames(t, f.agent(), odd)
			}
		})
	}
}

// A realAgent sends requests to a Consul, and follows no redirect.
type realAgent string

func (addr realAgent) Send(r *http.Request) (*http.Response, error) {
	r.URL.Scheme, r.URL.Host = "http", string(addr)
	return http.DefaultTransport.RoundTrip(r)
}

func agentWithToken(c *consultest.Agent, token string) Agent {
	return AgentFor(realAgent(c.Addr), httptest.NewRequest(http.MethodGet, "/?token="+token, nil))
}

func TestOddNamesInARealConsul(t *testing.T) {
	c := consultest.StartACL(t)
	root := agentWithToken(c, consultest.Root)
	store := func(keys ...string) error {
		for some := range slices.Chunk(keys, MaxTxnOps) {
			var ops []*consul.KVTxnOp
			for _, key := range some {
				ops = append(ops, &consul.KVTxnOp{Verb: consul.KVSet, Key: key})
			}
			if _, err := root.Txn(t.Context(), ops...); err != nil {
				return err
			}
		}
		return nil
	}
	for _, odd := range []string{"app/../", "/", "app/a%20b/", "app//"} {
		if _, err := c.Client.KV().DeleteTree("", nil); err != nil {
			t.Fatal(err)
		}
		if err := store(append(keysBelow(odd), "app/plain")...); err == nil {
			checkOddNames(t, root, odd)
		} else if !RefusesName(err) {
			t.Fatal(err)
		}
	}
	limited := agentWithToken(c, c.Grant(`key_prefix "app/" { policy = "read" } key "app//k0001" { policy = "deny" }`).SecretID)
	if walk, _, err := walkAll(t, limited, "app//"); err != nil || !walk.IsFiltered {
		t.Errorf("a walk by transactions doesn't tell that a key is hidden: %v", err)
	}
	if p, err := limited.Get(t.Context(), "app//k0001"); err != ErrHidden {
		t.Errorf("Get of a hidden key = %v, %v", p, err)
	}
}

func TestAWalkAccountsForEveryName(t *testing.T) {
	const key = "app/k0007"
	for name, c := range map[string]struct {
		leftOut           string
		before, afterList func(keys map[string]uint64) // before the first piece, and after the list that should have key
	}{
		"a key is left out":                     {leftOut: key},
		"a key is left out, and another is new": {leftOut: key, before: func(keys map[string]uint64) { keys[key+"a"] = 2 }},
		"a key is deleted":                      {before: func(keys map[string]uint64) { delete(keys, key) }},
		"a key is deleted, and created again": {before: func(keys map[string]uint64) { delete(keys, key) },
			afterList: func(keys map[string]uint64) { keys[key] = 2 }},
	} {
		for _, size := range []int{10, PieceKeys + 100} {
			f := &folder{release: cleansPaths, keys: map[string]uint64{}, leftOut: c.leftOut}
			for _, key := range keysBelow("app/")[:size] {
				f.keys[key] = 1
			}
			f.onList = func(names []string) {
				if c.afterList != nil && slices.Contains(names, "app/k0006") {
					c.afterList(f.keys)
				}
			}
			walk, err := f.agent().Walk(t.Context(), "app/", func(string) bool { return true })
			if err != nil {
				t.Fatal(err)
			}
			if c.before != nil {
				c.before(f.keys)
			}
			for p := new(consul.KVPair); p != nil; {
				p, err = walk.Next(t.Context())
			}
			if isLost := c.leftOut != ""; (err != nil) != isLost || (isLost && !strings.Contains(err.Error(), key)) {
				t.Errorf("%s: the walk over %d keys ends with %v", name, size, err)
			}
		}
	}
}

func TestGetTellsAnAbsentKeyFromAHiddenOne(t *testing.T) {
	f := &folder{release: validatesTxns, keys: map[string]uint64{"secret/a": 1, "app/a": 1}}
	agent := f.agent()
	for key, want := range map[string]error{"secret/a": ErrHidden, "secret/b": nil, "app/\tb": nil, "app/\uFFFD": nil} {
		if p, err := agent.Get(t.Context(), key); p != nil || err != want || f.largest > 0 {
			t.Errorf("Get(%q) = %v, %v after a list of %d values, want the error %v", key, p, err, f.largest, want)
		}
	}
}
