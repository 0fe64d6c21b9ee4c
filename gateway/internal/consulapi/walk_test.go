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

	"ringkv/gateway/internal/txnname"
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
			if len(some) > s.limit || len(some) != p.wanted || !strings.HasPrefix(p.name, s.prefix) {
				t.Errorf("the piece %+v has %q, and the limit is %d", p, some, s.limit)
			}
			listed = append(listed, some...)
		}
		if !slices.Equal(listed, names) {
			t.Errorf("the pieces have %q, want %q", listed, names)
		}
	})
}

// A folder is Consul's KV with the optional validation of names. It maps each key to its ModifyIndex.
type folder struct {
	keys     map[string]uint64
	largest  int // the most values in one response
	requests int
}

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
	switch isDenied := strings.HasPrefix(name, "secret/"); {
	case !isTxn && strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) }):
		w.WriteHeader(http.StatusBadRequest)
		return w.Result(), nil
	case !isTxn && isDenied:
		w.WriteHeader(http.StatusForbidden)
		return w.Result(), nil
	case isDenied && f.keys[name] != 0:
		w.Header().Set(FilteredHeader, "true")
		_, _ = w.WriteString("{}")
		return w.Result(), nil
	case txnname.MayBeRefused(name):
		http.Error(w, "invalid key name", http.StatusInternalServerError)
		return w.Result(), nil
	}
	var names []string
	var pairs []consul.KVPair
	for _, key := range slices.Sorted(maps.Keys(f.keys)) {
		if key == name || (query.Has("keys") || query.Has("recurse")) && strings.HasPrefix(key, name) {
			names, pairs = append(names, key), append(pairs, consul.KVPair{Key: key, ModifyIndex: f.keys[key]})
		}
	}
	w.Header().Set(IndexHeader, fmt.Sprint(slices.Max(slices.Collect(maps.Values(f.keys)))))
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
			f := &folder{keys: map[string]uint64{"app/0/9-pinned": 1, "apple": 1}}
			for i := range 2 * PieceKeys {
				f.keys[fmt.Sprint("app/0/", i)] = 1
			}
			for _, key := range c.more {
				f.keys[key] = 1
			}
			wanted := func(key string) bool { return strings.HasPrefix(key, "app/") && !strings.HasSuffix(key, "pinned") }
			agent := AgentFor(f, httptest.NewRequest(http.MethodGet, "/", nil))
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
			for _, key := range c.more {
				if p, err := agent.Get(t.Context(), key); p == nil || p.Key != strings.ToValidUTF8(key, "\uFFFD") {
					t.Errorf("Get(%q) = %v, %v", key, p, err)
				}
			}
		})
	}
}

func TestGetTellsAnAbsentKeyFromAHiddenOne(t *testing.T) {
	f := &folder{keys: map[string]uint64{"secret/a": 1, "app/a": 1}}
	agent := AgentFor(f, httptest.NewRequest(http.MethodGet, "/", nil))
	for key, want := range map[string]error{"secret/a": ErrHidden, "secret/b": nil, "app/\tb": nil, "app/\uFFFD": nil} {
		if p, err := agent.Get(t.Context(), key); p != nil || err != want || f.largest > 0 {
			t.Errorf("Get(%q) = %v, %v after a list of %d values, want the error %v", key, p, err, f.largest, want)
		}
	}
}
