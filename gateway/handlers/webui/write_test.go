//go:build unix

package webui_test

import (
	"fmt"
	"strings"
	"testing"
)

// Users create and delete keys, and never overwrite or delete a value that they haven't seen.
func TestCreateAndDelete(t *testing.T) {
	b := startBrowser(t)
	for name, test := range map[string]func(*user){
		"create, delete and restore":   createsAndDeletes,
		"the key exists already":       createConflicts,
		"the key changes meanwhile":    deleteConflicts,
		"the writes need a token":      writesWithToken,
		"awkward names reach the key":  usesAwkwardNames,
		"invalid names get the reason": usesInvalidNames,
		"the page shifts in a click":   clicksOnAShiftingPage,
	} {
		t.Run(name, func(t *testing.T) { test(newUser(t, b)) })
	}
}

func createsAndDeletes(u *user) {
	u.put("app/x", "stays")
	u.open("app/x")
	u.await(`all('#folder li').join() === 'x'`)
	u.click("#new")
	u.must(u.tab.Type(u.ctx, "y")) // after app/
	u.press("Tab")
	u.must(u.tab.Type(u.ctx, "one\ntwo"))
	u.press("Tab", "Enter")
	u.await(`all('#value pre').join() === 'one\ntwo' && all('#folder li').join() === 'x,y'`)
	u.holds("app/y", "one\ntwo")

	u.click("#delete")
	u.await(`all('#confirm').join().includes('Delete app/y? You can restore its value under History')`)
	u.press("Enter") // cancels
	u.await(`all('#confirm').length === 0`)
	u.holds("app/y", "one\ntwo")
	u.confirmDelete()
	u.awaitText("Deleted.")
	u.await(`all('#folder li').join() === 'x'`)
	u.holds("app/y", "")

	u.click("details[open] .actions button")
	u.click("details[open] .save")
	u.await(`all('#folder li').join() === 'x,y'`)
	u.holds("app/y", "one\ntwo")
}

func createConflicts(u *user) {
	u.open("app/x")
	u.click("#value .button")
	u.fill("#text", "mine")
	u.put("app/x", "a colleague's")
	for range 2 { // unlike in the editor, a second attempt overwrites nothing either
		u.must(u.tab.Run(u.ctx, `document.querySelector('#create [role=alert]').replaceChildren()`, nil))
		u.click("#create .save")
		u.awaitText("Nothing was written: app/x already exists")
		u.holds("app/x", "a colleague's")
	}
	u.fill("#name", "app/y")
	u.click("#create .save")
	u.awaitText("Created.")
	u.holds("app/y", "mine")
}

func deleteConflicts(u *user) {
	const first, second = "aaa", "bbb"
	u.put("app/x", first)
	u.open("app/x")
	u.click("#delete")
	u.put("app/x", second)
	u.click("#confirm .save")
	u.awaitText("Nothing was deleted")
	u.await(`all('#value pre')[0].startsWith('bbb')`)
	u.holds("app/x", second)

	u.click("#delete")
	u.delete("app/x")
	u.click("#confirm .save")
	u.awaitText("This key doesn't exist")
	u.awaitText("Nothing was deleted")
}

func writesWithToken(u *user) {
	u.deny(true)
	u.create("app/x", "mine")
	u.awaitText("Nothing was written: this needs another token")
	u.fill("#secret", "a-token")
	u.press("Enter")
	u.deny(false)
	u.click("#create .save") // the form has kept its input
	u.awaitText("Created.")

	u.deny(true)
	u.confirmDelete()
	u.awaitText("Nothing was written: this needs another token")
	u.await(`document.querySelector('#token').checkVisibility()`)
	u.holds("app/x", "mine")
}

func usesAwkwardNames(u *user) {
	for key, isDoubtful := range map[string]bool{
		"a b+c / 100% ?x=1&y#z": true, `%2e%2e/a%2Fb\..\c/...`: true, "<img src=x onerror=window.hacked=1>é": false,
	} {
		u.create(key, "value")
		if isDoubtful {
			u.click("#create [role=alert] button")
		}
		u.awaitText("Created.")
		u.holds(key, "value")
		u.confirmDelete()
		u.awaitText("Deleted.")
		u.await(`!window.hacked && document.images.length === 0`)
		u.holds(key, "")
	}

	// Other clients can create a key with spaces at its ends, or with a leading slash.
	u.put(" b ", "goes")
	u.open("%20b%20")
	u.await(`all('#value h2')[0] === '␣b␣' && all('#folder li').includes('␣b␣')`)
	u.confirmDelete()
	u.awaitText("Deleted.")
	u.holds(" b ", "")

	u.put("/a", "goes")
	u.put("a", "stays")
	u.open("/a")
	u.confirmDelete()
	u.awaitText("Deleted.")
	u.holds("/a", "")
	u.holds("a", "stays")
}

func usesInvalidNames(u *user) {
	u.open("")
	u.click("#new")
	u.fill("#text", "value")
	for _, c := range []struct{ key, reason string }{
		{"/a", "leading slash"},
		{"a/../b", "dot segment"},
		{"a//b", "two slashes"},
		{"..", "dot segment"},
		{"a/", "is a folder"},
		{"app/new ", "ends with a space"},
		{" app/new", "begins with a space"},
		{"a\u0085b", "control character"},
		{strings.Repeat("a", 1025), "1024 bytes"},
	} {
		u.fill("#name", c.key)
		u.click("#create .save")
		u.awaitText(c.reason)
		u.awaitText("Nothing was written")
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.lines) > 0 {
		u.t.Errorf("keys were written: %v", u.lines)
	}
}

// All tests rest on this: a click reaches its element, though late responses can move that.
func clicksOnAShiftingPage(u *user) {
	u.open("")
	u.await(`all('#folder li').join() === 'No keys here.'`)
	u.run(`addEventListener('pointerdown', () => { document.body.style.paddingTop = '200px'; }, { once: true })`)
	u.click("#new")
	u.await(`all('#create').length === 1`)
}

// create submits the form for a new key.
func (u *user) create(key, value string) {
	u.t.Helper()
	u.must(u.tab.Go(u.ctx, u.home+"/?new="))
	u.fill("#name", key)
	u.fill("#text", value)
	u.click("#create .save")
}

// save reviews the editor's text, and saves it.
func (u *user) save() {
	u.t.Helper()
	u.click(".review")
	u.click("#edit .save")
}

func (u *user) confirmDelete() {
	u.t.Helper()
	u.click("#delete")
	u.click("#confirm .save")
}

// fill replaces the text of an input field.
func (u *user) fill(selector, text string) {
	u.t.Helper()
	u.click(selector)
	u.must(u.tab.Run(u.ctx, `document.activeElement.select()`, nil))
	u.must(u.tab.Type(u.ctx, text))
}

// awaitText waits until the section for the key contains text.
func (u *user) awaitText(text string) {
	u.t.Helper()
	u.await(fmt.Sprintf(`all('#value').join().includes(%q)`, text))
}
