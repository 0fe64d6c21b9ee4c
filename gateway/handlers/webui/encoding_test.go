//go:build unix

package webui_test

import (
	"fmt"
	"strings"
)

// Values in Latin-1 and UTF-16 are text, and keep their bytes.
func readsOtherEncodings(o *operator) {
	const key, filler = "app/a.properties", "x=1\n"
	before := "name=caf\xe9\n" + strings.Repeat(filler, 100) + "port=1\n"
	o.seed(key, before)
	o.seed(key, strings.NewReplacer("\xe9", "\xe8", "port=1", "port=2").Replace(before))
	o.visit("")
	for _, text := range []string{"CAFÈ", `caf\xe8`} {
		o.fill("#key", text)
		o.click("#grep")
		o.shows("#found small", `name=caf\xe8`)
	}
	o.click("#found [data-key]")
	o.await(`all('pre mark').join('') === 'caf\\xe8' && !all('button').includes('Edit')`)
	o.shows("#value", "ringkv edit -gateway "+o.home+" "+key)

	o.run(`{ const create = URL.createObjectURL; URL.createObjectURL = (file) => create(window.file = file); }
		HTMLAnchorElement.prototype.click = () => file.arrayBuffer().then((bytes) => { window.saved = new Uint8Array(bytes); })`)
	o.activate("Download")
	o.await(fmt.Sprintf(`window.saved?.length === %d && saved[8] === 0xe8`, len(before)))

	o.click("#changes summary")
	o.await(`all('.head b').join() === '+2,−2' && all('.diff .bytes').join() === '\\xe9,\\xe8'`)
	o.click("#changes .actions button")
	o.click(".confirm .save")
	o.shows("#value pre", `caf\xe9`)
	o.hasValue(key, before)

	// The first part of a large value ends within a character.
	o.seed(key, "\xe9"+strings.Repeat("é", 40<<10))
	o.visit("?key=" + key)
	o.activate("Show more than 64.0 KiB")
	o.await(`all('pre')[0] === '\\xe9' + 'é'.repeat(40 << 10)`)

	o.seed(key, "\xff\xfe"+strings.Repeat("\xe9\x00", 40<<10))
	o.visit("?key=" + key)
	o.activate("Show more than 64.0 KiB")
	o.await(`all('pre')[0] === 'é'.repeat(40 << 10) && !all('button').includes('Edit')`)
	o.shows("#value .actions", "UTF-16LE")

	o.seed(key, "a\r\nb\n")
	o.visit("?key=" + key)
	o.activate("Edit")
	o.shows("#value [role=status]", "mixed line endings. Use ringkv edit -gateway "+o.home+" "+key)
}
