package consulkv

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

// withRights returns the routes over f for clients of a Consul. The token "app" may write app/.
func withRights(t *testing.T, f *clustertest.Store) (*httpapi.Router, *acltest.Consul) {
	t.Helper()
	consul := acltest.NewConsul(map[string]acltest.Rules{
		"app": {"app/": consulacl.Write, "app/secret": ""}})
	r := newRouter(t, f, Options{})
	r.Access = acltest.Start(t, "none", consul)
	return r, consul
}

// Whoever loses its token while it waits learns nothing more.
func TestATokenIsDeletedWhileItsClientWaits(t *testing.T) {
	for _, path := range []string{"app/a?token=app", "app/?recurse&token=app"} {
		synctest.Test(t, func(t *testing.T) {
			f := clustertest.NewStore(t)
			f.Fill("app/a")
			r, consul := withRights(t, f)
			c := newPipeClient(t, r)
			for _, deleted := range []bool{false, true} {
				before := c.do("GET", path, "")
				woken := make(chan answer)
				go func() { woken <- c.do("GET", path+"&index="+before.index, "") }()
				time.Sleep(time.Minute)
				if deleted {
					consul.Forget("app")
				}
				f.Fill("app/a")
				got := <-woken
				if got.took != time.Minute || (got.status == 200) == deleted ||
					(deleted && got.body != "ACL not found") {
					t.Errorf("GET %s, token deleted: %v: %+v", path, deleted, got)
				}
			}
		})
	}
}

// A client that may see few keys of many gets full pages of them, and no other name. It waits for
// changes like everybody.
func TestAListOfWhichLittleMayBeRead(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		f := clustertest.NewStore(t)
		var keys, visible []string
		for i := range 5000 {
			keys = append(keys, fmt.Sprintf("other/%04d", i))
			if i%500 == 0 {
				visible = append(visible, fmt.Sprintf("app/%04d", i))
			}
		}
		f.Fill(append(keys, visible...)...)
		r, _ := withRights(t, f)
		for _, query := range []string{"?keys&token=app&per_page=3", "?keys&token=app&per_page=10",
			"?keys&token=app", "?recurse&token=app&per_page=4"} {
			got := strings.TrimSpace(strings.Join(pages(t, r, query), " ")) // the last page may be empty
			if got != strings.Join(visible, " ") {
				t.Errorf("GET %s = %v, want %v", query, got, visible)
			}
		}
		w := do(r, "GET", "?keys&separator=/&token=app", "")
		if got := w.Body.String(); got != `["app/"]` {
			t.Errorf("the folders are %s, want app/", got)
		}
		c := newPipeClient(t, r)
		before := c.do("GET", "other/?recurse&token=app", "")
		again := c.do("GET", "other/?recurse&token=app&wait=1m&index="+before.index, "")
		if before.status != 404 || again.status != 404 || again.took < time.Minute {
			t.Errorf("a list of hidden keys = %+v, then %+v, want a wait", before, again)
		}
	})
}

// Either all keys are deleted, or none.
func TestDeletingKeysOfWhichOneMayNotBeWritten(t *testing.T) {
	tier.CI(t)
	f := clustertest.NewStore(t)
	var keys []string
	for i := range 3000 {
		keys = append(keys, fmt.Sprintf("app/%04d", i))
	}
	f.Fill(append(keys, "app/secret")...)
	r, _ := withRights(t, f)
	w := do(r, "DELETE", "app/?recurse&token=app", "")
	if left := f.Keys(); w.Code != 403 || len(left) != 3001 ||
		strings.Contains(w.Body.String(), "secret") {
		t.Errorf("DELETE = %d %s, and %d keys are left, want 403 and all", w.Code, w.Body, len(left))
	}
	if w = do(r, "DELETE", "app/0?recurse&token=app", ""); w.Code != 200 {
		t.Errorf("DELETE = %d %s, want 200", w.Code, w.Body)
	}
	if left := f.Keys(); len(left) != 2001 {
		t.Errorf("%d keys are left, want 2001", len(left))
	}
}

func TestNoErrorRepeatsTheToken(t *testing.T) {
	r, _ := withRights(t, clustertest.NewStore(t))
	w := do(r, "PUT", "app/a?cas=1&acquire=x&token=app", "")
	if got := w.Body.String(); w.Code != 400 || got != "Conflicting flags: acquire=x&cas=1\n" {
		t.Errorf("PUT = %d %q, want both flags and no token", w.Code, got)
	}
}

// If anything in a response depended on where its cursor lies among denied keys, a client could spell out their names.
func TestACursorAmongDeniedKeysChangesNothing(t *testing.T) {
	f := clustertest.NewStore(t)
	// One read of the nodes ends among these keys, or at the denied ones behind them.
	f.Fill(slices.Concat(numbered("app/t%04d", kv.PageSize-2), numbered("app/u/secret%d", 3),
		[]string{"app/secret/a", "app/secret/b/c", "app/secret1", "app/u/z", "app/z"})...)
	f.Seed(record.Record{Key: "app/secret2", Value: []byte("v"), Lock: &record.Lock{Session: "s"}},
		record.Record{Key: "app/secret3", Deleted: true, Lock: &record.Lock{}})
	r := newRouter(t, f, Options{})
	r.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"app": {"app/": consulacl.Read, "app/secret": "", "app/u/secret": ""}}))
	for _, list := range []string{"keys&per_page=1", "recurse&per_page=1", "keys&separator=/&per_page=1", "keys&per_page=999"} {
		var first string
		for _, cursor := range []string{"app/s", "app/secret/a", "app/secret0", "app/secret1", "app/secret2", "app/secret3"} {
			w := do(r, "GET", "app/?token=app&"+list+"&next_token="+base64.RawURLEncoding.EncodeToString([]byte(cursor)), "")
			got := fmt.Sprint(w.Code, w.Header(), w.Body)
			if first = cmp.Or(first, got); got != first || !strings.Contains(got, "app/t0000") {
				t.Errorf("?%s after %s:\n%.400s\nafter app/s:\n%.400s", list, cursor, got, first)
			}
		}
	}
}
