package list

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/limits/limitstest"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

func newRouter(t *testing.T, store kv.Reader) *httpapi.Router {
	r := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	r.Limits = limitstest.Expect(t)
	httpapi.MountKV(r, authz.NewStore(nil), httpapi.Limits{MaxValue: 1 << 20, MaxInflight: 64 << 20})
	Mount(r, authz.NewReader(store))
	t.Cleanup(func() {
		if used := r.Values().Budget().Used(); used != 0 {
			t.Errorf("%d bytes of the memory budget were not given back", used)
		}
	})
	return r
}

func get(h http.Handler, target string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, target, nil))
	return w
}

type response struct {
	Keys     []struct{ Key string }
	Folders  []string
	Next     string
	Filtered bool
}

// names returns the keys and folders of a page in one order.
func (r response) names() []string {
	names := slices.Clone(r.Folders)
	for _, k := range r.Keys {
		names = append(names, k.Key)
	}
	slices.Sort(names)
	return names
}

// walk follows next to the end of a list. target has a query.
func walk(t *testing.T, h http.Handler, target string) (names []string, pages []response) {
	t.Helper()
	for after := ""; ; {
		w := get(h, target+"&after="+url.QueryEscape(after))
		var page response
		if err := json.Unmarshal(w.Body.Bytes(), &page); err != nil || w.Code != http.StatusOK {
			t.Fatalf("%s after %q = %d %.300s", target, after, w.Code, w.Body)
		}
		names, pages = append(names, page.names()...), append(pages, page)
		if page.Next == "" {
			return names, pages
		}
		if page.Next <= after || page.Next != names[len(names)-1] {
			t.Fatalf("%s after %q: next is %q, which is not the page's last name", target, after, page.Next)
		}
		after = page.Next
	}
}

func numbered(format string, n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprintf(format, i))
	}
	return keys
}

func TestResponses(t *testing.T) {
	store := clustertest.NewStore(t)
	store.Seed(
		record.Record{Key: "app/limit", Value: []byte("40")},
		record.Record{Key: "app/db/host", Value: []byte("db1")},
		record.Record{Key: "apple"},
		record.Record{Key: "all/", Value: []byte("\xff\x00"), Type: "image/png", Flags: 1<<64 - 1, Expires: 1 << 40,
			Lock: &record.Lock{Session: "s1"}},
		record.Record{Key: "odd/./\"\x1b<", Value: []byte("a\n")},
		record.Record{Key: "gone/a"},
		record.Record{Key: record.BackupKey},
	)
	store.Remove("gone/a")
	h := newRouter(t, store)
	const limit, host = `{"key":"app/limit",V,"size":2}`, `{"key":"app/db/host",V,"size":3}`
	version := regexp.MustCompile(`"version":"[0-9a-f]{16}-[0-9a-f]{16}"`)
	for target, want := range map[string]string{
		"app/":                 `[` + limit + `],"folders":["app/db/"]`,
		"app":                  `[` + limit + `],"folders":["app/db/"]`,
		"app/?limit=2":         `[` + limit + `],"folders":["app/db/"]`,
		"app/?limit=99999999":  `[` + limit + `],"folders":["app/db/"]`,
		"app/?limit=1":         `[],"folders":["app/db/"],"next":"app/db/"`,
		"app/?after=app/db/":   `[` + limit + `],"folders":[]`,
		"app/?after=a":         `[` + limit + `],"folders":["app/db/"]`,
		"app/?after=b":         `[],"folders":[]`,
		"app/?recursive":       `[` + host + `,` + limit + `],"folders":[]`,
		"app/db/?values":       `[{"key":"app/db/host",V,"size":3,"value":"db1"}],"folders":[]`,
		"app/db/?values=false": `[` + host + `],"folders":[]`,
		"gone/":                `[],"folders":[]`,
		"":                     `[{"key":"apple",V,"size":0}],"folders":["all/","app/","odd/"]`,
		".ringkv/":             `[{"key":".ringkv/backup",V,"size":0}],"folders":[]`,
		"?key=odd/./&values":   `[{"key":"odd/./\"\u001b<",V,"size":2,"value":"a\n"}],"folders":[]`,
		"all/?values": `[{"key":"all/",V,"size":2,"type":"image/png","flags":18446744073709551615,` +
			`"expires":1099511627776,"session":"s1","value":"/wA=","encoding":"base64"}],"folders":[]`,
	} {
		got := version.ReplaceAllString(get(h, route+target).Body.String(), "V")
		if want = `{"success":true,"keys":` + want + "}"; got != want {
			t.Errorf("/list/%s\n got %s\nwant %s", target, got, want)
		}
	}
	if body := get(h, "/list/app/").Body.String(); !strings.Contains(body, store.Held("app/limit").Known().String()) {
		t.Errorf("%s lacks the key's version", body)
	}
}

func TestBadRequests(t *testing.T) {
	h := newRouter(t, clustertest.NewStore(t))
	for target, want := range map[string]string{
		"?recurse":                `no parameter \"recurse\": /list/ takes recursive`,
		"a/?key=b":                `no parameter \"key\"`,
		"?limit=0":                "limit is a number",
		"?limit=x":                "limit is a number",
		"?limit=1&limit=2":        "more than once",
		"?values=maybe":           "values is true or false",
		"?after=%ff":              "after is the name",
		"?after=%zz":              "query is not valid",
		"%ff/":                    "UTF-8",
		"a/../":                   "path segment",
		strings.Repeat("a", 1024): "at most 1024 bytes",
	} {
		if w := get(h, route+target); w.Code/100 != 4 || !strings.Contains(w.Body.String(), want) {
			t.Errorf("/list/%.40s = %d %s, want an error with %s", target, w.Code, w.Body, want)
		}
	}
}

// Whatever the limit and the token, the pages add up to the names that the token may see, each once.
func TestPagesAgreeWithModel(t *testing.T) {
	tier.CI(t)
	random := rand.New(rand.NewPCG(1, 2))
	keys := slices.Concat(numbered("a/big/%04d", 1100), numbered("b/%04d", 1100), []string{"a/", "a/c/a", "a/c/z", "a/d/a"})
	for range 60 {
		key := make([]byte, 1+random.IntN(5))
		for i := range key {
			key[i] = "ac/.0"[random.IntN(5)]
		}
		keys = append(keys, string(key))
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)
	store := clustertest.NewStore(t)
	store.Fill(keys...)
	rules := map[string]acltest.Rules{
		"all":  {"": consulacl.Read},
		"some": {"a": consulacl.Read, "a/c/a": "", "a/d/": "", "b/1099": consulacl.Read, "c/": consulacl.Read},
	}
	mayRead := func(token, key string) bool {
		for n := len(key); n >= 0; n-- {
			if p, found := rules[token][key[:n]]; found {
				return p == consulacl.Read
			}
		}
		return token == ""
	}
	open, secured := newRouter(t, store), newRouter(t, store)
	secured.Access = acltest.Start(t, "none", acltest.NewConsul(rules))
	for token, h := range map[string]http.Handler{"": open, "all": secured, "some": secured} {
		for _, folder := range []string{"", "a/"} {
			for recursive, limits := range map[bool][]int{false: {1, 3, 1000}, true: {700, 10_000}} {
				var want []string
				for _, key := range keys {
					if rest, ok := strings.CutPrefix(key, folder); ok && mayRead(token, key) {
						if sub, _, nested := strings.Cut(rest, "/"); nested && !recursive {
							key = folder + sub + "/"
						}
						want = append(want, key)
					}
				}
				want = slices.Compact(want)
				for _, limit := range limits {
					target := fmt.Sprintf("/list/%s?token=%s&recursive=%v&limit=%d", folder, token, recursive, limit)
					got, pages := walk(t, h, target)
					if !slices.Equal(got, want) {
						t.Errorf("%s has %d names, want %d:\n%.400s\n%.400s", target, len(got), len(want),
							fmt.Sprint(got), fmt.Sprint(want))
					}
					if slices.ContainsFunc(pages, func(p response) bool { return len(p.names()) > limit }) {
						t.Errorf("%s has a page beyond its limit", target)
					}
					if slices.ContainsFunc(pages, func(p response) bool { return p.Filtered }) != (token == "some") {
						t.Errorf("%s is wrong about being filtered", target)
					}
				}
			}
		}
	}
}

// Otherwise a client could find a denied name by bisection, in a few dozen requests.
func TestFilteredSaysNothingOfWhereDeniedKeysAre(t *testing.T) {
	store := clustertest.NewStore(t)
	store.Fill("app/a", "app/hidden/m", "app/z", "other/m")
	h := newRouter(t, store)
	h.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"t": {"app/": consulacl.Read, "app/hidden/": ""}}))
	for folder, denied := range map[string]string{"other/": "other/", "app/": "app/hidden/"} {
		target := route + folder + "?token=t&recursive&after=" + denied
		if before, behind := get(h, target+"l").Body.String(), get(h, target+"n").Body.String(); before != behind {
			t.Errorf("/list/%s before a denied key: %s\nbehind it: %s", folder, before, behind)
		}
	}
	if _, pages := walk(t, h, route+"app/?token=t&recursive&limit=1"); !pages[0].Filtered {
		t.Errorf("no page reports the denied key between two pages: %+v", pages)
	}
}

func TestClientsWithoutValidToken(t *testing.T) {
	store := clustertest.NewStore(t)
	store.Fill("public/a", "secret/a")
	h := newRouter(t, store)
	h.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"anonymous": {"public/": consulacl.Read}}))
	for target, want := range map[string]string{
		"":            `{"success":true,"keys":[],"folders":["public/"]}`,
		"secret/":     "this needs a Consul token",
		"absent/":     "this needs a Consul token",
		"?token=typo": "doesn't know this token",
	} {
		if w := get(h, route+target); !strings.Contains(w.Body.String(), want) {
			t.Errorf("/list/%s = %d %s, want %s", target, w.Code, w.Body, want)
		}
	}
}

// A meter counts what a list reads. It can drop keys from the pages, as migration.Owned does.
type meter struct {
	kv.Reader
	drop            string // a prefix, or empty for none
	scans, listed   int
	scansOfSnapshot int
}

func (m *meter) List(ctx context.Context, prefix, after string, limit int, opt coordinator.ReadOptions) (
	coordinator.Page, error,
) {
	page, err := m.Reader.List(ctx, prefix, after, limit, opt)
	m.scans, m.listed = m.scans+1, m.listed+len(page.Keys)
	if opt.Snapshot != nil && len(page.Keys) > 0 {
		m.scansOfSnapshot++
	}
	page.Keys = slices.DeleteFunc(page.Keys, func(k coordinator.Listed) bool {
		return m.drop != "" && strings.HasPrefix(k.Key, m.drop)
	})
	return page, err
}

// inConsul is an httpapi.Owners for which Consul has one prefix.
type inConsul struct {
	prefix string
}

func (inConsul) View(context.Context) (*ownership.View, error) {
	return ownership.NewView(ownership.EmptyTable(), ownership.Flags{}), nil
}

func (o inConsul) InConsul(context.Context, string) ([]string, error) { return []string{o.prefix}, nil }

func TestWorkOfAPage(t *testing.T) {
	store := clustertest.NewStore(t)
	store.Fill(slices.Concat(numbered("a/%04d", 1100), numbered("b/%04d", 1100), numbered("c/%04d", 1100))...)
	t.Run("subfolders are skipped", func(t *testing.T) {
		m := &meter{Reader: store}
		if names, _ := walk(t, newRouter(t, m), "/list/?"); len(names) != 3 || m.scans != 2 || m.listed > kv.PageSize+2 {
			t.Errorf("%v took %d scans of %d keys", names, m.scans, m.listed)
		}
	})
	t.Run("a flat folder takes no read for each key", func(t *testing.T) {
		store.Before(func(op clustertest.Op, key string) error {
			if op == clustertest.Get {
				t.Errorf("%s was read by itself", key)
			}
			return nil
		})
		defer store.Before(func(clustertest.Op, string) error { return nil })
		if _, pages := walk(t, newRouter(t, store), "/list/a/?"); len(pages) != 2 || len(pages[0].Keys) != defaultLimit {
			t.Errorf("got %d pages, the first with %d keys", len(pages), len(pages[0].Keys))
		}
	})
	t.Run("an old copy doesn't hide its subfolder", func(t *testing.T) {
		h := newRouter(t, &meter{Reader: store, drop: "b/0"})
		h.Owners = inConsul{"b/0"}
		if names, _ := walk(t, h, "/list/?"); !slices.Equal(names, []string{"a/", "b/", "c/"}) {
			t.Errorf("got %v", names)
		}
		if got := get(h, "/list/").Header().Get(httpapi.InConsulHeader); got != "b/0" {
			t.Errorf("%s is %q", httpapi.InConsulHeader, got)
		}
	})
	t.Run("a page ends in a long run of keys that don't show", func(t *testing.T) {
		m := &meter{Reader: store, drop: "b/"}
		h := newRouter(t, m)
		if body := get(h, "/list/?recursive&limit=5&after=a/1098").Body.String(); m.scansOfSnapshot != maxScans ||
			!strings.HasSuffix(body, `"next":"a/1099"}`) {
			t.Errorf("%s took %d scans of a snapshot", body, m.scansOfSnapshot)
		}
		if body := get(h, "/list/?recursive&limit=20&after=a/1099").Body.String(); !strings.Contains(body, "c/0000") {
			t.Errorf("the next page is %s", body)
		}
	})
}

func TestLargeValuesEndAPage(t *testing.T) {
	tier.CI(t)
	store, value := clustertest.NewStore(t), bytes.Repeat([]byte{'v'}, 1<<20)
	var want []string
	for _, key := range numbered("%02d", maxRead>>20+1) {
		store.Seed(record.Record{Key: key, Value: value}, record.Record{Key: key + "/a"})
		want = append(want, key, key+"/")
	}
	expect := func(target string, keys int) {
		t.Helper()
		names, pages := walk(t, newRouter(t, store), target)
		if first := len(pages[0].Keys); !slices.Equal(names, want) || first != keys {
			t.Errorf("%s has %d keys on its first page, want %d. All names: %v", target, first, keys, names)
		}
	}
	expect("/list/?values", maxBody>>20)
	expect("/list/?", len(want)/2)
	store.OmitValues() // no sizes come along, so the values are read
	expect("/list/?", maxRead>>20)
}

func TestErrorOfTheStore(t *testing.T) {
	store := clustertest.NewStore(t)
	store.Fill("a", "b")
	store.OmitValues()
	store.Before(func(op clustertest.Op, key string) error {
		if op == clustertest.Get && key == "b" {
			return coordinator.ErrQuorumUnavailable
		}
		return nil
	})
	if w := get(newRouter(t, store), "/list/"); w.Code != http.StatusServiceUnavailable {
		t.Errorf("got %d %s, want no part of a list", w.Code, w.Body)
	}
}
