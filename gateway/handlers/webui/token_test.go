//go:build unix

package webui_test

import "testing"

func TestTokenIsRememberedOnlyOnRequest(t *testing.T) {
	b := startBrowser(t)
	first := newOperator(t, b, true)
	first.seed("app/a", "the value")
	newTab := func() *operator {
		tab, err := b.Open(first.ctx, first.home+"/?key=app/a")
		first.must(err)
		t.Cleanup(func() { first.must(tab.Close()) })
		return &operator{user: &user{t: t, ctx: first.ctx, tab: tab}}
	}
	const refused = `needs a Consul token with key:read on this key: enter one under "Token"`
	const nothingStored = `localStorage.length + sessionStorage.length === 0`
	first.visit("?key=app/a")
	first.useToken("reader")
	first.awaitText("the value")
	second := newTab()
	second.awaitText(refused)
	second.await(nothingStored)

	first.click("#change-token")
	first.click("#remember")
	first.activate("Use token")
	third := newTab()
	third.awaitText("the value")
	third.useToken("writer") // without the request
	third.await(`Object.values(localStorage).join() === 'reader'`)

	third.click("#change-token")
	third.click("#forget-token")
	for _, tab := range []*operator{first, second, third} {
		tab.awaitText(refused)
		tab.await(nothingStored)
	}
}

func TestAReaderSeesChangesWithoutTheirValues(t *testing.T) {
	o := newOperator(t, startBrowser(t), true)
	o.seed("app/a", "old secret")
	o.seed("app/a", "the value")
	o.visit("?key=app/a")
	o.useToken("reader")
	o.shows("#changes", "changed")
	o.click("#changes summary")
	o.shows("#changes", "The values aren't shown: key:read shows only the current value")
	o.check(`$('#token').hidden && !$('#changes details[open] button') && errors.length === 0`)

	o.click("#change-token")
	o.useToken("writer")
	o.visit("?key=app/a")
	o.click("#changes summary")
	o.shows("#changes", "old secret")
}
