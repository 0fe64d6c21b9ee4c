//go:build unix

package webui_test

import (
	"fmt"
	"testing"
)

// Users of the keyboard always know where they are, and can get out again.
func TestKeyboard(t *testing.T) {
	b := startBrowser(t)
	runAll(t, b, false, map[string]func(*operator){
		"titles":                readsTitles,
		"Escape":                cancelsWithEscape,
		"a long list":           tabsPastList,
		"a link that goes away": keepsFocusOnPage,
		"a pause":               pausesUpdates,
		"the shortcut":          turnsShortcutOff,
	})
	runAll(t, b, true, map[string]func(*operator){"a rejected write": keepsFocusAfterRejection})
}

func (o *operator) hasFocusOn(text string) {
	o.t.Helper()
	o.await(fmt.Sprintf(`document.activeElement.innerText === %q`, text))
}

func readsTitles(o *operator) {
	o.onLoad(`window.canned = { cluster: { state: 'well', summary: 'One node may fail.', todo: [], nodes: [] } }`)
	for query, title := range map[string]string{"": "All keys", "?folder=app": "app/", "?key=a%E2%80%AEb": "a‹202E›b",
		"?key=a&compare=b": "a compared with b", "?view=cluster": "Cluster"} {
		o.visit(query)
		o.check(fmt.Sprintf(`document.title === %q`, title+" – ringkv"))
	}
	o.visit("?new=app/x")
	o.check(`document.title === 'New key – ringkv'`)
	o.press("Enter")
	o.await(`document.title === 'app/x – ringkv'`)
}

func cancelsWithEscape(o *operator) {
	o.store.Fill("app/a", "app/b")
	escapes := func(start, panel string) {
		o.t.Helper()
		o.activate(start)
		o.await(fmt.Sprintf(`$(%q)?.checkVisibility()`, panel))
		o.press("Escape")
		o.await(fmt.Sprintf(`!$(%q)?.checkVisibility()`, panel))
	}
	o.visit("?folder=app/")
	o.click("summary")
	for start, panel := range map[string]string{"Undo all": ".confirm", "Delete folder": "dialog", "Token": "#token"} {
		escapes(start, panel)
		o.hasFocusOn(start)
	}
	o.visit("?key=app/a")
	o.click("summary")
	for _, start := range []string{"Undo", "Delete"} {
		escapes(start, ".confirm")
		o.hasFocusOn(start)
	}
	o.run(`window.held = /^kv/; requests = []`)
	o.activate("Delete")
	o.click("#confirm .save")
	o.await(`requests.some((url) => held.test(url))`)
	o.press("Escape") // it can't stop the request
	o.check(`$('#confirm') !== null`)
	o.visit("?key=app/a")
	o.activate("Edit")
	o.write("unsaved ")
	escapes("Review changes", "#edit .save")
	o.run(`$('#token').hidden = false`)
	o.press("Escape") // in the editor, this only lets Tab leave
	o.check(`document.activeElement.value === 'unsaved app/a' && !$('#token').hidden`)
	o.hasKeys("app/a", "app/b")
}

func tabsPastList(o *operator) {
	o.store.Fill(numbered("app/", 202)...)
	o.visit("?folder=app/")
	o.shows("#folder", "Show more")
	o.run(`$('#new').focus()`)
	o.press("Tab", "ArrowDown")
	o.hasFocusOn("0001")
	o.press("Tab")
	o.hasFocusOn("all")
	o.run(`$('#new').focus()`)
	o.press("Tab")
	o.hasFocusOn("0001")
	o.press("End", "Enter")
	o.hasFocusOn("0200")
	o.press("Home")
	o.hasFocusOn("0000")
}

func keepsFocusOnPage(o *operator) {
	o.visit("?new=app/")
	o.activate("Cancel")
	o.await(`document.activeElement.matches('#keys *')`)
}

func pausesUpdates(o *operator) {
	o.seed("app/a", "first")
	o.onLoad(troubled + fastTimers)
	o.visit("?key=app/a")
	o.shows("#value pre", "first")
	o.activate("Pause updates")
	const severalPolls = `requests.filter((url) => url === 'rollouts').length > 5`
	o.run(`requests = []`)
	o.await(severalPolls) // polls that were under way have ended
	o.seed("app/a", "second")
	o.startRollout([]string{"app/b"}, 1)
	o.run(`requests = []`)
	o.await(severalPolls)
	o.check(`requests.every((url) => url === 'rollouts') && $('#rollouts').innerText === ''`)
	o.activate("Resume updates")
	o.shows("#value pre", "second")
	o.shows("#rollouts", "rolling out")
}

func turnsShortcutOff(o *operator) {
	o.visit("")
	o.click("#shortcut")
	o.visit("?folder=app/")
	o.press("/")
	o.check(`document.activeElement !== $('#key')`)
}

func keepsFocusAfterRejection(o *operator) {
	o.seed("app/a", "old")
	o.visit("?key=app/a")
	o.useToken("reader")
	o.shows("#change-token", "Token in use")
	o.activate("Edit")
	o.write("new ")
	o.activate("Review changes")
	o.await(`$('#edit .save') !== null`)
	o.run(`window.held = /^kv/; $('#edit .save').focus(); requests = []`)
	o.press("Enter", "Enter", "Escape") // neither the second Enter nor Escape acts during the request
	o.await(`requests.some((url) => held.test(url))`)
	o.run(`release()`)
	o.shows("#edit [role=alert]", "Nothing was written") // the warning before it names the missing permission, too
	o.check(`document.activeElement === $('#edit .save') && requests.filter((url) => url === 'kv/app/a').length === 1`)
	o.click("#secret")
	o.write("writer")
	o.press("Enter", "Enter") // the form returns the focus to the button
	o.shows("#value pre", "new old")
}
