//go:build unix

package webui_test

import (
	"fmt"
	"net/url"
)

// compareWith enters a name in the form of a comparison, whose text is selected.
func (o *operator) compareWith(key string) {
	o.t.Helper()
	o.await(`document.activeElement.id === 'other'`)
	o.write(key)
	o.press("Enter")
}

// By keyboard alone.
func comparesEnvironments(o *operator) {
	const staging, production = "shop/staging/data", "shop/<img src=x> &#?%+/data"
	o.seed(staging, "port: 1\nhost: one\n")
	o.seed(production, "port: 1\nhost: two\n")
	o.seed("copy", "port: 1\nhost: one\n")
	o.seed("binary", "\x00\xff")
	o.onLoad(`confirm = () => { throw new Error('a name is no unsaved change'); }`)
	o.visit("?key=" + staging)
	o.activate("Compare")
	o.compareWith(production)
	isCompared := fmt.Sprintf(`all('.side a').join() === %q && all('mark').join() === 'one,two' && !document.images.length`,
		staging+","+production)
	o.await(isCompared)
	o.activate("Swap")
	o.await(`all('mark').join() === 'two,one'`)
	o.run(`history.back()`)
	o.await(isCompared)
	o.run(`history.back()`)
	o.shows("#value pre", "host: one")

	o.visit("?" + url.Values{"key": {staging}, "compare": {production}}.Encode())
	o.await(isCompared)
	o.press("Tab")
	for _, c := range []struct{ other, want string }{
		{"copy", "The values are equal."},
		{"copy ", "The key copy␣ doesn't exist."},
		{staging, "This is the same key."},
		{"shop/staging", "shop/staging is a folder."},
		{"binary", "Only the first bytes of a binary value are compared."},
		{"a/../copy", "Can't read a/../copy: a key must not have a path segment"},
	} {
		o.compareWith(c.other)
		o.shows("#comparison", c.want)
	}
	o.press("Escape")
	o.shows("#value pre", "host: one")
}

func comparesWithToken(o *operator) {
	o.store.Fill("app/a", "app/secret")
	o.visit("?key=app/a&compare=app/secret")
	o.shows("#comparison", "Can't read app/a")
	o.useToken("reader")
	o.await(`all('#comparison [role=alert]').length === 1 && !$('.diff')`)
	o.shows("#comparison", "Can't read app/secret")
}
