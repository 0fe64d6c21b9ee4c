//go:build unix

package webui_test

import (
	"testing"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

// Users find keys by name and by value with the keyboard alone, and learn what a search has left out.
func TestSearch(t *testing.T) {
	b := startBrowser(t)
	runAll(t, b, false, map[string]func(*operator){
		"names, and an edit of JSON": searchesNamesAndEdits,
		"values":                     searchesValues,
		"a pasted text":              searchesPastedText,
		"limits":                     reachesLimits,
		"other encodings":            readsOtherEncodings,
		"another key to compare":     comparesEnvironments,
	})
	runAll(t, b, true, map[string]func(*operator){
		"a token for one folder":     searchesWithToken,
		"a forbidden key to compare": comparesWithToken,
	})
}

func searchesNamesAndEdits(o *operator) {
	o.store.Fill("a/app/db/limits", "app/db/limits", "app/other", "web/<img src=x onerror=hacked=1>.LIMITS")
	o.store.Seed(record.Record{Key: "app/limits.json", Value: []byte(`{"max": 1}`)})
	o.visit("")
	o.press("/")
	o.write("limits")
	o.shows(".progress", "4 matches in 5 names")
	o.await(`all('#found [data-key]')[3] === 'web/<img src=x onerror=hacked=1>.LIMITS' && !document.images.length`)
	o.write(".")
	o.shows(".progress", "1 match in 5 names")
	o.check(`requests.filter((url) => url.includes('per_page=5000')).length === 1`)
	o.press("ArrowDown", "Enter")

	o.activate("Edit")
	o.write("[")
	o.activate("Review changes")
	o.shows("#value [role=alert]", "app/limits.json is not valid JSON, at line 1")
	o.press("Enter") // keeps editing
	o.await(`document.activeElement.value === '[{"max": 1}'`)
	o.check(`!requests.includes('kv/app/limits.json')`)
	o.activate("Review changes")
	o.activate("Save anyway")
	o.shows("#value", "Saved.")
	if got := string(o.store.Held("app/limits.json").Value); got != `[{"max": 1}` {
		o.t.Errorf("the value is %q", got)
	}
	o.activate("Edit") // it is still broken, so the page asks again
	o.write("[")
	o.activate("Review changes")
	o.activate("Save anyway")
	o.shows("#value pre", "[[")

	o.press("/")
	o.write("app/db/limits") // Enter prefers this very name to the first match
	o.press("Enter")
	o.await(`all('#value pre')[0] === 'app/db/limits'`)
	o.press("/", "Escape")
	o.await(`$('#found').hidden && all('#folder li').join() === 'a/,app/,web/'`)

	o.visit("?folder=app/") // a name without a match may have a history, in this folder
	o.press("/")
	o.write("gone")
	o.press("Enter")
	o.await(`all('#value h2')[0] === 'app/gone'`)

	o.store.Fill("old/a")
	o.store.Remove("old/a")
	o.visit("") // with a final slash, it is a folder
	o.press("/")
	o.write("old/")
	o.await(`$('#found a[href^="?folder=old"]')?.textContent === 'Look up the folder old/'`)
	o.press("Enter")
	o.await(`new URLSearchParams(location.search).get('folder') === 'old/' && all('.badge')[0] === 'deleted'`)
}

func searchesValues(o *operator) {
	o.store.Seed(record.Record{Key: "app/a", Value: []byte("one\n  host=DB1 <b>\nthree")},
		record.Record{Key: "app/db1", Value: []byte("db2")},
		record.Record{Key: "app/logo", Value: []byte("\x75\xbd\x7f\xff\x00")}, // its base64 begins with db1
		record.Record{Key: "web/b", Value: []byte("db1")})
	o.visit("?folder=app/")
	o.run(`held = /^list/`)
	o.press("/")
	o.write("db1")
	o.shows(".progress", "1 match in 3 names")
	o.activate("Search values")
	o.await(`requests.some((url) => held.test(url))`)
	o.activate("Stop")
	o.shows(".progress", "0 matches in the first 0 values")
	o.check(`cancelled === 1`)

	o.run(`release()`)
	o.store.Before(func(clustertest.Op, string) error { return coordinator.ErrQuorumUnavailable })
	o.activate("Continue")
	o.shows(".progress", "before the search failed")
	o.store.Before(nil)
	o.activate("Try again")
	o.shows(".progress", "1 match in 2 values")
	o.await(`all('#found small').join() === 'host=DB1 <b>' && all('.remark')[0] === 'Skipped 1 binary value.'`)
	o.activate("Search all folders")
	o.shows(".progress", "2 matches in 3 values")
	o.press("ArrowDown", "ArrowDown", "Enter")
	o.await(`all('#value h2')[0] === 'web/b' && all('#found [aria-current]').length === 1`)
}

func searchesPastedText(o *operator) {
	o.store.Seed(record.Record{Key: "app/db/host", Value: []byte("at db1.internal")})
	o.visit("")
	o.fill("#key", "\u200bat\u00a0db1.internal ")
	o.click("#grep")
	o.shows(".progress", "1 match in 1 value")
	o.fill("#key", "/app/db/host")
	o.shows("#found", "Leave out the leading slash")
	o.fill("#key", " app/db/host ")
	o.press("Enter")
	o.shows("#value pre", "db1.internal")
}

func reachesLimits(o *operator) {
	o.store.Fill(numbered("app/", 250)...)
	o.visit("")
	o.press("/")
	o.write("app")
	o.shows(".progress", "200 matches in the first 200 names")
	o.activate("Continue")
	o.shows(".progress", "250 matches in 250 names")
	o.await(`new Set(all('#found [data-key]')).size === 250`)

	// With ten keys a page, the limit on pages is reached.
	o.run(`{ const send = fetch; fetch = (url, options) => send(url.replace('values=', '$&&limit=10'), options); }`)
	o.fill("#key", "0249")
	o.activate("Search values")
	o.shows(".progress", "0 matches in the first 200 values")
	o.activate("Continue")
	o.shows(".progress", "1 match in 250 values")
}

func searchesWithToken(o *operator) {
	o.store.Fill("app/host", "app/secret-host", "web/host")
	o.visit("")
	o.press("/")
	o.write("host")
	o.shows("#found", "need another token")
	o.useToken("reader")
	o.fill("#key", "host")
	o.shows(".progress", "1 match in 1 readable name")
	o.activate("Search values")
	o.shows(".progress", "1 match in 1 readable value")
	o.shows("#found", "need another token")
	o.check(`!/secret-|web\//.test(document.body.textContent) && $('#token').hidden`)
}
