package mirrors

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/core/cdc"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/gateway/handlers/apply"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

const maxValue = 128 << 10

// A gateway has the routes of mirrors, /apply/ and /kv/.
type gateway struct {
	*Checkpoints
	t      *testing.T
	store  *clustertest.Store
	router *httpapi.Router
	token  string // is sent with each request
}

// run calls test in fake time with a gateway of a new cluster.
func run(t *testing.T, test func(t *testing.T, g *gateway)) {
	synctest.Test(t, func(t *testing.T) { test(t, newGateway(t, clustertest.NewStore(t))) })
}

func newGateway(t *testing.T, store *clustertest.Store) *gateway {
	g := &gateway{Checkpoints: New(store), t: t, store: store, token: "root",
		router: httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))}
	g.router.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"root":     {"": consulacl.Write},
		"app":      {"app/": consulacl.Write, "app/secret": ""},
		"reader":   {"": consulacl.Read},
		"limited":  {"app/": consulacl.Read, "app/secret": ""},
		"reserved": {record.ReservedPrefix: consulacl.Write},
	}))
	httpapi.MountKV(g.router, authz.NewStore(store), httpapi.Limits{MaxValue: maxValue, MaxInflight: 8 << 20})
	Mount(g.router, Options{Checkpoints: g.Checkpoints, ClusterID: func() string { return "target" },
		Keys:    authz.NewReader(store),
		Changes: apply.Mount(g.router, authz.NewStore(store), nil)})
	ended := make(chan error)
	go func() { ended <- g.Run(t.Context()) }()
	t.Cleanup(func() { <-ended })
	return g
}

// expect sends a request, and checks the status and a part of the response.
func (g *gateway) expect(status int, says, method, path string, body []byte) []byte {
	g.t.Helper()
	r, w := httptest.NewRequest(method, path, strings.NewReader(string(body))), httptest.NewRecorder()
	r.Header.Set("X-Consul-Token", g.token)
	g.router.ServeHTTP(w, r)
	if w.Code != status || !strings.Contains(w.Body.String(), says) {
		g.t.Errorf("%s %.60s %.200s as %s = %d %.400s, want %d and %q", method, path, body, g.token, w.Code, w.Body,
			status, says)
	}
	return w.Body.Bytes()
}

// post sends a step, and returns its version.
func (g *gateway) post(status int, says, folder string, changes ...changeset.Change) record.Version {
	g.t.Helper()
	var result changeset.Result
	body := g.expect(status, says, "POST", stepPath+url.PathEscape(folder), changeset.Encode(changes))
	if err := json.Unmarshal(body, &result); err != nil {
		g.t.Fatal(err)
	}
	return result.Version
}

// save stores a checkpoint, and gives it its new version.
func (g *gateway) save(c *checkpoint.Checkpoint, changes ...changeset.Change) {
	g.t.Helper()
	c.Version = g.post(200, "", c.Folder, append(changes, changeOf(*c))...)
}

func (g *gateway) list() (list checkpoint.List) {
	g.t.Helper()
	if err := json.Unmarshal(g.expect(200, `"mirrors": [`, "GET", "/mirrors", nil), &list); err != nil {
		g.t.Fatal(err)
	}
	return list
}

func (g *gateway) expectFolders(want ...string) {
	g.t.Helper()
	var got []string
	for _, c := range g.list().Mirrors {
		got = append(got, c.Folder)
	}
	if !slices.Equal(got, want) {
		g.t.Errorf("the mirrors of %s are %q, want %q", g.token, got, want)
	}
}

func (g *gateway) held(key string) record.Record {
	g.t.Helper()
	rec, err := g.store.Coordinator.Get(context.Background(), key, coordinator.ReadOptions{})
	if err != nil {
		g.t.Fatal(err)
	}
	return rec
}

func first(folder string) checkpoint.Checkpoint {
	return checkpoint.Checkpoint{Format: checkpoint.Format, Folder: folder, Cluster: "source", From: folder}
}

func changeOf(c checkpoint.Checkpoint) changeset.Change {
	value, _ := json.Marshal(c)
	return changeset.Change{Key: checkpoint.Key(c.Folder), Version: c.Version, Value: value}
}

func put(key string) changeset.Change { return changeset.Change{Key: key, Value: []byte("v")} }

func TestAStepStoresKeysAndCheckpointOrNothing(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.expectFolders()
		c := first("app/")
		c.Digest, c.Exclude = 1<<64-1, []string{"private/"}
		g.save(&c, put("app/a"))
		want, _ := json.Marshal(checkpoint.List{Cluster: "target", MaxBytes: maxValue, Mirrors: []checkpoint.Checkpoint{c}})
		if got, _ := json.Marshal(g.list()); string(got) != string(want) || g.held("app/a").Known() != c.Version {
			t.Errorf("the list is %s, want %s, with the version of app/a", got, want)
		}

		g.post(412, `"changed":[{"key":"app/a"`, "app/", changeOf(c), put("app/a"), put("app/b"))
		fenced := c
		c.Promoted = true
		g.save(&c)
		g.post(412, checkpoint.Key("app/"), "app/", changeOf(fenced), put("app/b"))
		g.post(412, checkpoint.Key("app/"), "app/", changeOf(fenced))
		if now := g.list().Mirrors[0]; now.Version != c.Version || !now.Promoted || g.held("app/b").Exists() {
			t.Errorf("a refused step has changed app/b or the checkpoint, which is %+v", now)
		}
	})
}

// A namesReader lists no values, as a coordinator may.
type namesReader struct{ kv.Reader }

func (r namesReader) List(ctx context.Context, prefix, after string, limit int, _ coordinator.ReadOptions) (
	coordinator.Page, error,
) {
	return r.Reader.List(ctx, prefix, after, limit, coordinator.ReadOptions{})
}

func TestCheckpointsAreReadIfAListLacksTheirValues(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.keys = namesReader{g.store}
		g.save(new(first("app/")))
		g.expectFolders("app/")
	})
}

func TestRights(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		all, app, web := first(""), first("app/"), first("web/")
		g.save(&all, put("top"))
		g.save(&web)
		g.token = "app"
		g.save(&app, put("app/a"))
		g.expectFolders("app/")
		g.post(403, `"key":"app/secret"`, "app/", changeOf(app), put("app/secret"))
		g.post(400, "isn't in the folder", "app/", changeOf(app), put("web/a"))
		g.post(403, "", "web/", changeOf(web))
		g.post(403, "", "", changeOf(all), put("app/b"))
		g.post(400, "isn't in the folder", "app/", changeOf(app), changeOf(web))
		forged := changeOf(web)
		forged.Key, forged.Version = checkpoint.Key("app/"), app.Version
		g.post(400, "is another one", "app/", forged)
		for _, g.token = range []string{"reader", "reserved", "unknown"} {
			g.post(403, "", "app/", changeOf(app))
		}
		g.expect(403, "", "GET", "/mirrors", nil)

		g.token = "root"
		const protected = "are the checkpoints of mirrors"
		g.post(403, protected, "", changeOf(all), changeOf(web))
		g.post(403, "", "", changeOf(all), put(record.FoldersKey))
		g.expect(403, protected, "POST", "/apply/", changeset.Encode([]changeset.Change{changeOf(all)}))
		g.expect(403, "no token may read or write them", "PUT", "/kv/"+checkpoint.Key("app/"), changeOf(app).Value)
		g.expect(403, "no token may read or write them", "DELETE", "/kv/"+checkpoint.Key("app/"), nil)
		g.token = "reader"
		g.expectFolders("", "app/", "web/")
	})
}

func TestACheckpointNamesNoKeyThatTheClientMayNotRead(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		c := first("app/")
		c.From = "source/"
		for _, want := range []struct{ reached, token, shown string }{
			{"source/secret", "app", ""},
			{"source/secret", "reader", "source/secret"},
			{"source/public", "app", "source/public"},
		} {
			g.token, c.ComparedUpTo = "root", []byte(want.reached)
			c.Cursor = "2-" + cdc.Position{After: want.reached}.String()
			g.save(&c)
			g.token = want.token
			got := g.list().Mirrors[0]
			if string(got.ComparedUpTo) != want.shown || (got.Cursor == c.Cursor) != (want.shown != "") {
				t.Errorf("%s sees %q and the cursor %q of %s, want %q", want.token, got.ComparedUpTo, got.Cursor, want.reached,
					want.shown)
			}
		}
	})
}

func TestOnlyWritersGetTheDigestOfACopy(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		c := first("app/")
		c.Keys, c.Digest = 1, 42
		g.save(&c)
		for token, want := range map[string]uint64{"app": c.Digest, "reader": 0} {
			g.token = token
			if got := g.list().Mirrors[0].Digest; got != want {
				t.Errorf("%s gets the digest %d, want %d", token, got, want)
			}
		}
	})
}

func TestAReaderSeesOnlyTheExcludedPrefixesThatItMayRead(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		c := first("app/")
		c.Exclude = []string{"cache/", "secret/acme/"}
		g.save(&c)
		for token, want := range map[string][]string{"app": c.Exclude, "reader": c.Exclude, "limited": {"cache/"}} {
			g.token = token
			got := g.list().Mirrors[0]
			if !slices.Equal(got.Exclude, want) || got.ExcludeFiltered != (token == "limited") {
				t.Errorf("%s sees %q, with ExcludeFiltered = %t, want %q", token, got.Exclude, got.ExcludeFiltered, want)
			}
		}
	})
}

func TestBadSteps(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		good := changeOf(first("app/"))
		withValue := func(value string) changeset.Change { return changeset.Change{Key: good.Key, Value: []byte(value)} }
		g.post(400, "use /apply/", "app/", put("app/a"))
		g.post(400, "use /apply/", "app/")
		g.post(400, "slash", "app", changeOf(first("app")))
		g.post(400, "UTF-8", "\xff/", changeOf(first("\xff/")))
		g.post(414, "", strings.Repeat("a/", 513), changeOf(first(strings.Repeat("a/", 513))))
		g.post(400, "not valid", "app/", withValue("nonsense"))
		g.post(400, "format", "app/", withValue(`{"folder":"app/"}`))
		g.post(400, "exclude fewer", "app/", withValue(string(good.Value)+strings.Repeat(" ", maxCheckpointBytes)))
		g.post(400, "has a value", "app/", changeset.Change{Key: good.Key, Delete: true})
		g.post(400, "has a value", "app/", changeset.Change{Key: good.Key, Check: true})
		g.post(400, "expiry", "app/", changeset.Change{Key: good.Key, Value: good.Value, Expires: 1 << 40})
		for _, bad := range []changeset.Change{{}, {Check: true}, {Check: true, Value: []byte{}},
			{Delete: true, Value: []byte{}}, {Delete: true, Expires: 1}, {Value: []byte{}, Type: new("a\nb")}} {
			bad.Key = "app/a"
			g.post(400, `"key":"app/a"`, "app/", good, bad)
		}
		g.post(413, "-max-value", "app/", good, changeset.Change{Key: "app/a", Value: make([]byte, maxValue-100)})
		g.expect(200, "", "POST", stepPath+"app/?dry-run", changeset.Encode([]changeset.Change{good}))
		g.expectFolders()
		g.expectMetric(nil)
	})
}

func TestAStepHas1023Keys(t *testing.T) {
	tier.CI(t)
	run(t, func(t *testing.T, g *gateway) {
		changes := []changeset.Change{changeOf(first("app/"))}
		for i := range changeset.MaxKeys {
			changes = append(changes, put(fmt.Sprint("app/", i)))
		}
		g.post(413, "1024 keys", "app/", changes...)
		g.post(200, "", "app/", changes[:changeset.MaxKeys]...)
	})
}

func TestKeysArriveAsTheSourceHasThem(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		const form = "application/x-www-form-urlencoded" // /apply/ drops this type
		c, expires := first(""), time.Now().Add(time.Hour).Unix()
		names := []string{"a/../b", "/", "a\x00\n", " a ", "100%", strings.Repeat("k", httpapi.MaxKey)}
		var changes []changeset.Change
		for _, name := range names {
			changes = append(changes, changeset.Change{Key: name, Value: []byte{}, Type: new(form), Expires: expires})
		}
		g.save(&c, append(changes, changeset.Change{Key: "flags", Value: []byte{0xff}, Flags: new(uint64(7))})...)
		for _, name := range names {
			if rec := g.held(name); !rec.Exists() || rec.Type != form || rec.Expires != expires {
				t.Errorf("%q is %+v, want its type and expiry time", name, rec)
			}
		}
		if rec := g.held("flags"); rec.Flags != 7 || string(rec.Value) != "\xff" {
			t.Errorf("the key is %+v, want its value and flags", rec)
		}
		g.post(412, `"expired":true`, "", changeOf(c), changeset.Change{Key: "late", Value: []byte{}, Expires: 1})

		g.save(&c, changeset.Change{Key: "/", Version: c.Version, Value: []byte{}},
			changeset.Change{Key: "a/../b", Version: c.Version, Delete: true})
		if rec := g.held("/"); rec.Type != "" || rec.Expires != 0 || g.held("a/../b").Exists() {
			t.Errorf("a/../b is still there, or / has kept its type or expiry time: %+v", rec)
		}
	})
}

func TestMirrorsAreBounded(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		for i := range maxMirrors - 1 {
			c := changeOf(first(fmt.Sprint(i, "/")))
			if _, err := g.store.Put(t.Context(), record.Record{Key: c.Key, Value: c.Value}); err != nil {
				t.Fatal(err)
			}
		}
		last, further := first("last/"), first("further/")
		g.save(&last)
		g.post(409, "ringkv promote", further.Folder, changeOf(further))
		g.save(&last)
		last.Promoted = true
		g.save(&last)
		g.save(&further)
	})
}

func TestTheListSaysThatItHidesActiveMirrors(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		web := first("web/")
		for _, web.Promoted = range []bool{false, true} {
			g.token = "root"
			g.save(&web)
			if g.list().Filtered {
				t.Error("the list is filtered for a token that may read all")
			}
			g.token = "app"
			if got := g.list().Filtered; got == web.Promoted {
				t.Errorf("filtered is %v while the hidden mirror has promoted = %v", got, web.Promoted)
			}
		}
	})
}

func TestAStepCreatesNoKeyThatSomebodyElseHasDeleted(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		c := first("app/")
		g.save(&c, put("app/early"), put("app/late"), put("app/own"), put("app/ttl"), put("app/unverified"))
		if v := g.held("app/own").Known(); !v.IsMirrored() || v != c.Version {
			t.Errorf("the step has the version %v, and its key %v", c.Version, v)
		}
		g.expect(200, "", "DELETE", "/kv/app/early", nil)
		g.expect(200, "", "DELETE", "/kv/app/unverified", nil)
		g.save(&c, put("app/unverified")) // an earlier release sets no Verified

		c.Verified = c.Version
		g.save(&c, changeset.Change{Key: "app/own", Version: g.held("app/own").Known(), Delete: true})
		g.expect(200, "", "DELETE", "/kv/app/late", nil)
		g.expect(200, "", "DELETE", "/kv/app/ttl", nil)
		g.post(412, g.held("app/late").Known().String(), "app/", put("app/late"), changeOf(c))
		if g.held("app/late").Exists() {
			t.Error("the step has overwritten the deletion")
		}
		expiring := put("app/ttl")
		expiring.Expires = time.Now().Add(time.Hour).Unix()
		g.save(&c, put("app/early"), put("app/own"), put("app/new"), expiring)
	})
}
