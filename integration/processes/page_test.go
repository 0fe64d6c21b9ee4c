//go:build integration && linux

package processes

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"strings"
	"testing"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/browser"
	"ringkv/integration/harness/tier"
)

// An operator looks at the page of a gateway while a node dies, and edits a key that a colleague
// edits, too. What users have stored is shown as text, whatever it is.
func TestPage(t *testing.T) {
	tier.Verify(t)
	tier.Need(t, tier.Installed(browser.Program, browser.Program))
	t.Setenv("RINGKV_LABEL", "Staging")
	c := newGuarded(t, "loopback", Options{Nodes: 4})
	gateway := c.Address(t, "g1")
	const key, odd = "app/<b>greeting", "app/<img src=x onerror=window.hacked=1>"
	c.put(t, key, "<script>hello</script>")
	c.put(t, odd, "<img src=x onerror=window.hacked=1>\u202e\a")
	b, err := browser.Start(t.TempDir(), "--host-resolver-rules=MAP kv.example.com 127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := b.Close(); err != nil {
			t.Error(err)
		}
	})

	home := openTab(t, b, "http://"+gateway+"/?view=cluster")
	home.await(`all('#summary') === 'All keys have three copies. One node may fail.'`)
	home.await(`all('#label') === 'Staging' && document.title === 'Cluster – ringkv Staging'`)
	home.await(`all('tbody').match(/up/g).length === 4`)
	home.await(`all('#consul') === 'Consul UI'`)
	_, port, _ := strings.Cut(c.Address(t, "n1"), ":") // the node advertises another host than loopback
	home.await(fmt.Sprintf(`all('[data-node=n1] .address').endsWith(':%s')`, port))

	t.Run("look up and edit a key", func(t *testing.T) {
		tab := openTab(t, b, "http://"+gateway+"/")
		tab.await(`all('#folder').includes('app/')`)
		tab.click("#key")
		tab.typeText(key)
		tab.press("Enter")
		tab.await(`all('#replicas').match(/n[1-4]/g).length === 3`)
		tab.await(`all('pre') === '<script>hello</script>'`)
		tab.click("#value .actions button")
		tab.typeText("mine")
		c.put(t, key, "a colleague's")
		tab.press("Tab")
		tab.press("Enter")
		tab.click(".save")
		tab.await(`all('del') === 'a colleague\'s'`)
		c.holds(t, key, "a colleague's")
		tab.click(".save")
		tab.await(`all('pre') === 'mine<script>hello</script>'`)
		c.holds(t, key, "mine<script>hello</script>")
		tab.click("#to-cluster")
		tab.await(`all('#busiest').includes('app/<b>greeting') && all('#load').includes('at 1 gateway,')`)
	})
	t.Run("restore a deleted key", func(t *testing.T) {
		c.put(t, "app/gone", "wanted")
		if r := c.client.Delete(t.Context(), gateway, "app/gone"); r.Status != 200 {
			t.Fatal(r)
		}
		tab := openTab(t, b, "http://"+gateway+"/")
		tab.click("details.delete summary")
		tab.click("details[open] .actions button")
		tab.click("details[open] .save")
		tab.await(`all('#recent [role=status]') === 'Restored app/gone.'`)
		c.holds(t, "app/gone", "wanted")
	})
	t.Run("undo consul kv delete -recurse", func(t *testing.T) {
		const keys = 35
		for i := range keys {
			c.put(t, fmt.Sprint("app/routers/", i), "wanted")
		}
		consul, err := subprocess.FindConsul()
		if err != nil {
			t.Fatal(err)
		}
		if out, err := exec.CommandContext(t.Context(), consul, "kv", "delete", "-http-addr", gateway,
			"-token", c.Consul.Grant(appRules).SecretID, "-recurse", "app/routers/").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		tab := openTab(t, b, "http://"+gateway+"/")
		tab.await(`all('.badge') === 'deleted' && all('.subject') === '35 keys in app/routers/'`)
		tab.click("summary")
		tab.click("details[open] .actions button")
		tab.click("details[open] .save")
		tab.await(`all('#recent [role=status]') === 'Undid 35 changes.'`)
		for i := range keys {
			c.holds(t, fmt.Sprint("app/routers/", i), "wanted")
		}
	})
	t.Run("with a token, behind a proxy, below a path", func(t *testing.T) {
		tab := openTab(t, b, proxyTo(t, gateway)+"/team/kv/?key="+url.QueryEscape(key))
		tab.await(`all('#value').includes('needs a Consul token')`)
		tab.await(`all('#folder').includes('without a token')`)
		tab.click("#secret")
		tab.typeText(c.Consul.Grant(appRules).SecretID)
		tab.press("Enter")
		tab.await(`all('#folder').includes('greeting')`)
		tab.await(`all('pre').includes('hello')`)
		tab.click("#value .actions button")
		tab.typeText("proxied ")
		tab.click(".review")
		tab.click(".save")
		tab.await(`all('pre').startsWith('proxied')`)

		c.put(t, key, "followed")
		c.put(t, "app/theirs", "")
		tab.await(`all('pre') === 'followed' && all('#folder').includes('theirs')`)

		tab.click("#new")
		tab.typeText("new 100%?") // after app/
		tab.click("#text")
		tab.typeText("created")
		tab.click("#create .save")
		tab.await(`all('pre') === 'created' && all('#folder').includes('new 100%?')`)
		tab.click("#delete")
		tab.await(`all('#confirm .save') === 'Delete in Staging'`)
		tab.click("#confirm .save")
		tab.await(`all('#value [role=status]').startsWith('Deleted.') &&
			all('#folder').includes('greeting') && !all('#folder').includes('new 100%?')`)
	})
	t.Run("on a phone, in the dark", func(t *testing.T) {
		tab := openTab(t, b, "about:blank")
		if err := tab.page.Look(tab.ctx, 360, "dark"); err != nil {
			t.Fatal(err)
		}
		tab.visit("http://" + gateway + "/?key=" + url.QueryEscape(odd))
		tab.await(`all('pre') === '<img src=x onerror=window.hacked=1>‹202E›␇'`)
		tab.await(`all('#folder').includes('<b>greeting')`)
		tab.await(`document.documentElement.scrollWidth === 360 && !window.hacked`)
		tab.await(`getComputedStyle(document.body).backgroundColor.match(/\d+/g).every((c) => c < 50)`)
	})
	t.Run("a node dies, and the gateway restarts", func(t *testing.T) {
		c.Kill(t, "n2")
		home.await(`all('#summary').includes('only two copies')`)
		home.await(`all('tbody tr').includes('down') && all('tbody tr').includes('n2')`)
		home.await(`all('#todo').includes('n2 has been down')`)
		c.Kill(t, "g1")
		home.await(`all('#silent').includes('unreachable since')`)
		c.Start(t, "g1")
		home.await(`document.querySelector('#silent').hidden`)
	})
}

func (c *Cluster) put(t *testing.T, key, value string) {
	t.Helper()
	if r := c.client.Put(t.Context(), c.Address(t, "g1"), key, value); r.Status != 200 {
		t.Fatalf("PUT %s = %v", key, r)
	}
}

func (c *Cluster) holds(t *testing.T, key, value string) {
	t.Helper()
	if r := c.client.Get(t.Context(), c.Address(t, "g1"), key); r.Value != value {
		t.Errorf("GET %s = %v, want %q", key, r, value)
	}
}

// proxyTo starts a proxy that has a name of its own, and a gateway below /team/kv/.
func proxyTo(t *testing.T, gateway string) string {
	t.Helper()
	proxy := httptest.NewServer(http.StripPrefix("/team/kv", &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: gateway})
			r.SetXForwarded()
		},
	}))
	t.Cleanup(proxy.Close)
	return strings.Replace(proxy.URL, "127.0.0.1", "kv.example.com", 1)
}

// A tab wraps a browser page, and fails the test on any error.
type tab struct {
	t    *testing.T
	ctx  context.Context
	page *browser.Page
}

func openTab(t *testing.T, b *browser.Browser, address string) *tab {
	t.Helper()
	page, err := b.Open(t.Context(), address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = page.Close() }) // it would keep polling; fails if the browser has ended
	return &tab{t, t.Context(), page}
}

func (tab *tab) must(err error) {
	tab.t.Helper()
	if err != nil {
		tab.t.Fatal(err)
	}
}

func (tab *tab) visit(address string) { tab.t.Helper(); tab.must(tab.page.Go(tab.ctx, address)) }
func (tab *tab) typeText(text string) { tab.t.Helper(); tab.must(tab.page.Type(tab.ctx, text)) }
func (tab *tab) press(key string)     { tab.t.Helper(); tab.must(tab.page.Press(tab.ctx, key)) }

// click clicks on an element, once it is there.
func (tab *tab) click(selector string) {
	tab.t.Helper()
	tab.await(fmt.Sprintf(`document.querySelector(%q)`, selector) + " !== null")
	tab.must(tab.page.Click(tab.ctx, selector))
}

// await waits until a condition holds. In it, all(selector) is the text of an element.
func (tab *tab) await(condition string) {
	tab.t.Helper()
	ctx, cancel := context.WithTimeout(tab.ctx, patience)
	defer cancel()
	const all = `const all = (selector) => document.querySelector(selector)?.innerText.trim() ?? '';`
	script := fmt.Sprintf(`(() => { %s return %s; })()`, all, condition)
	if err := tab.page.Wait(ctx, script); err != nil {
		var shows string
		_ = tab.page.Run(tab.ctx, `document.body.innerText`, &shows) // for the message
		tab.t.Fatalf("%v; the page shows:\n%s", err, shows)
	}
}
