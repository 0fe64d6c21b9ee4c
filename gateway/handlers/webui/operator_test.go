//go:build unix

package webui_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/core/historyquery"
	"ringkv/gateway/handlers/apply"
	"ringkv/gateway/handlers/canary"
	"ringkv/gateway/handlers/consulkv"
	"ringkv/gateway/handlers/history"
	"ringkv/gateway/handlers/list"
	"ringkv/gateway/handlers/preflight"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/integration/harness/browser"
	"ringkv/integration/harness/clustertest"
)

// observed records the page's requests and uncaught errors. A request whose URL matches window.held waits until
// release() is called, or until it is cancelled. window.canned has the responses of routes that no test mounts.
const observed = `{
	const send = window.fetch;
	const { promise: released, resolve: release } = Promise.withResolvers();
	Object.assign(window, { requests: [], errors: [], cancelled: 0, release, $: (s) => document.querySelector(s) });
	addEventListener('error', (event) => errors.push(event.message));
	addEventListener('unhandledrejection', (event) => errors.push(String(event.reason)));
	window.fetch = async (url, options) => {
		requests.push(url);
		if (window.held?.test(url)) {
			await new Promise((resolve) => {
				released.then(resolve);
				options?.signal?.addEventListener('abort', () => resolve(cancelled++));
			});
		}
		return window.canned?.[url] ? Response.json(canned[url]) : send(url, options);
	};
}`

// An operator is a user of the real routes, on real coordinators and replicas.
type operator struct {
	*user
	store    *clustertest.Store
	router   *httpapi.Router
	capacity *atomic.Pointer[asof.Capacity] // what each node reports about its history
}

// newOperator returns an operator who needs no token, unless withACLs is set. The tokens are then "reader" and
// "writer", which have that right to app/, except for app/secret, and "driver", which may write all of it.
func newOperator(t *testing.T, b *browser.Browser, withACLs bool) *operator {
	t.Helper()
	s, r := clustertest.NewStore(t), httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	if withACLs {
		r.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{"": {},
			"reader": {"app/": consulacl.Read, "app/secret": ""}, "writer": {"app/": consulacl.Write, "app/secret": ""},
			"driver": {"app/": consulacl.Write}}))
	}
	httpapi.MountKV(r, authz.NewStore(s), httpapi.Limits{MaxValue: 8 << 20, MaxInflight: 64 << 20})
	consulkv.Mount(r, authz.NewConsulStore(s), authz.NewWatcher(nil, nil), consulkv.Options{})
	list.Mount(r, authz.NewReader(s))
	nodes := &historyquery.Nodes{View: s.Cluster.View, Ask: s.Cluster.Past, Timeout: time.Minute, Random: rand.Float64,
		MaxSkew: time.Nanosecond}
	folders := apply.Mount(r, authz.NewStore(s), nil)
	history.Mount(r, authz.NewStore(s), &history.Transactions{Outcome: s.Outcome, Source: nodes}, history.Options{
		Folders: folders})
	began := time.Now() // no lease ends
	canary.New(s, nil, func() time.Time { return began }).Mount(r, folders, nil, catalog{}, slog.New(slog.DiscardHandler))
	capacity := new(atomic.Pointer[asof.Capacity])
	capacity.Store(&asof.Capacity{LimitBytes: 1 << 30, DiskBytes: 1 << 30})
	ask := func(context.Context, placement.Member, time.Time) (asof.Capacity, error) {
		return *capacity.Load(), nil
	}
	preflight.History{View: s.Cluster.View, Capacity: ask}.Mount(r)
	o := &operator{userOf(t, b, r), s, r, capacity}
	o.onLoad(observed)
	return o
}

// runAll runs tests with an operator each, and fails those in which a script of the page has thrown an error.
func runAll(t *testing.T, b *browser.Browser, withACLs bool, tests map[string]func(*operator)) {
	t.Helper()
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			o := newOperator(t, b, withACLs)
			test(o)
			o.check(`errors.length === 0`)
		})
	}
}

// onLoad runs a script before those of the page, whenever it is loaded.
func (u *user) onLoad(script string) {
	u.t.Helper()
	u.must(u.tab.Do(u.ctx, "Page.enable", nil, nil))
	u.must(u.tab.Do(u.ctx, "Page.addScriptToEvaluateOnNewDocument", browser.Object{"source": script}, nil))
}

// visit opens the page with a query, and waits until its scripts have run. It also waits for the cluster's status: no
// test mounts that route, and the banner that says so moves all that is below it.
func (o *operator) visit(query string) {
	o.t.Helper()
	o.must(o.tab.Go(o.ctx, o.home+"/"+query))
	o.await(`document.body.dataset.view !== undefined && !$('#cluster.pending')`)
}

// check fails unless a condition holds now.
func (o *operator) check(condition string) {
	o.t.Helper()
	o.run(fmt.Sprintf(`if (!(%s)) throw new Error('not true; errors of the page: ' + errors)`, condition))
}

func (o *operator) write(text string) {
	o.t.Helper()
	o.must(o.tab.Type(o.ctx, text))
}

// activate presses Tab until the control with a text has the focus, and then Enter. In a list, it uses the arrow keys.
func (o *operator) activate(text string) {
	o.t.Helper()
	o.await(fmt.Sprintf(`all('a, button:not([aria-disabled])').includes(%q)`, text))
	for range 40 {
		var focused string
		o.must(o.tab.Run(o.ctx, `document.activeElement.innerText`, &focused))
		if focused == text {
			o.press("Enter")
			return
		}
		var key string
		o.must(o.tab.Run(o.ctx, fmt.Sprintf(`{
			const rows = [...document.activeElement.closest('.list ul')?.querySelectorAll('a, button') ?? []];
			const [at, wanted] = [rows.indexOf(document.activeElement), rows.findIndex((row) => row.innerText === %q)];
			at < 0 || wanted < 0 ? 'Tab' : wanted > at ? 'ArrowDown' : 'ArrowUp';
		}`, text), &key))
		o.press(key)
	}
	o.must(fmt.Errorf("the keyboard doesn't reach %q", text))
}

// shows waits until the first element that a selector finds contains a text.
func (o *operator) shows(selector, text string) {
	o.t.Helper()
	o.await(fmt.Sprintf(`all(%q)[0]?.includes(%q)`, selector, text))
}

func (o *operator) useToken(token string) {
	o.t.Helper()
	o.run(`document.querySelector('#change-token').focus()`)
	o.press("Enter")
	o.write(token)
	o.press("Enter")
}

func (o *operator) hasKeys(want ...string) {
	o.t.Helper()
	if got := o.store.Keys(); !slices.Equal(got, want) {
		o.t.Fatalf("the keys are %q, want %q", got, want)
	}
}

// numbered returns n names that begin with prefix.
func numbered(prefix string, n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprintf("%s%04d", prefix, i))
	}
	return keys
}
