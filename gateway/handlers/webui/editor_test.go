//go:build unix

package webui_test

import (
	"fmt"
	"strings"
	"testing"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/browser"
)

// The editor keeps the indentation and the reader's place, and names the line of broken syntax before it is stored.
func TestEditor(t *testing.T) {
	b := startBrowser(t)
	runAll(t, b, false, map[string]func(*operator){
		"indentation":                       keepsIndentation,
		"broken YAML":                       breaksYAML,
		"a broken new key":                  createsBrokenJSON,
		"a repair, a conflict and comments": repairsValues,
		"the check fails":                   savesUnchecked,
		"line 136 of 249":                   func(o *operator) { keepsPlace(o, 136, 249, "\n") },
		"line 7000 of 9000 CRLF":            func(o *operator) { keepsPlace(o, 7000, 9000, "\r\n") },
	})
	runAll(t, b, true, map[string]func(*operator){"the check needs a token": checksWithNewToken})
}

const shop = "server:\n  port: 8080\n  host: one\n"

func (o *operator) seed(key, value string) {
	o.store.Seed(record.Record{Key: key, Value: []byte(value)})
}

// addLine opens the editor on shop, and presses Enter behind the port.
func (o *operator) addLine() {
	o.t.Helper()
	o.activate("Edit")
	o.run(fmt.Sprintf(`$('textarea').setSelectionRange(%d, %[1]d)`, strings.Index(shop, "\n  host")))
	o.press("Enter")
}

func (o *operator) pressShiftTab() {
	o.t.Helper()
	o.must(o.tab.Do(o.ctx, "Input.dispatchKeyEvent", browser.Object{"type": "keyDown", "key": "Tab",
		"windowsVirtualKeyCode": 9, "modifiers": 8}, nil))
}

func keepsIndentation(o *operator) {
	o.seed("app/data", shop)
	o.visit("?key=app/data")
	o.addLine()
	o.write("ssl:")
	o.press("Enter", "Tab")
	o.write("enabled: true")
	o.run(`$('textarea').select()`)
	o.press("Tab")
	o.check(`$('textarea').value.startsWith('  server:\n    port')`)
	o.run(`document.execCommand('undo')`)
	o.press("Escape", "Tab", "Enter")
	o.activate("Save")
	o.awaitText("Saved.")
	o.hasValue("app/data", "server:\n  port: 8080\n  ssl:\n    enabled: true\n  host: one\n")
}

func breaksYAML(o *operator) {
	o.seed("app/data", shop)
	o.visit("?key=app/data")
	o.addLine()
	o.pressShiftTab()
	o.write("ssl: true")
	o.shows(".mistake", "Not valid YAML, at line 4")
	o.shows(".faulty", "4")
	o.click(".review")
	o.shows("#edit [role=alert]", "app/data is not valid YAML, at line 4")
	o.press("Enter") // keeps editing
	o.check(`document.activeElement.value.slice($('textarea').selectionStart) === '  host: one\n'`)
	o.press("Tab")
	o.check(`document.activeElement.value.endsWith('\n    host: one\n')`)
	o.hasValue("app/data", shop)
	o.click(".review")
	o.activate("Save anyway")
	o.shows("#value pre", "\nssl: true")
}

func createsBrokenJSON(o *operator) {
	o.create("a.json", "{\n\"<img>\": 1,\n\"<img>\": 2}")
	o.shows("#create [role=alert]", `a.json is not valid JSON, at line 3: "<img>" repeats`)
	o.fill("#text", "{")
	o.activate("Create anyway") // the warning was about another text
	o.shows("#create [role=alert]", "at line 1")
	o.hasKeys()
	o.click("#create [role=alert] button")
	o.awaitText("Created.")
	o.hasValue("a.json", "{")
}

// The page has the gateway's verdict, whatever the name and the old value are.
func repairsValues(o *operator) {
	const broken, halfRepaired = "db:\n  pool: 20\n    user: shop\n", "db:\n  pool: 20\n   user: shop\n"
	for _, c := range []struct{ key, old, value, warning string }{
		{"a.yml", broken, halfRepaired, "a.yml is not valid YAML, at line 3"},
		{"a.properties", "a=1\n", "a=1\n<<<<<<< HEAD\nb=1\n=======\nb=2\n>>>>>>> main\n", "at line 2: a merge conflict"},
		{"a.json", `{"a": 1} // one`, "{\n  // two\n  \"a\": 2\n}", ""},
	} {
		o.seed(c.key, c.old)
		o.visit("?key=" + c.key)
		o.click("#value .actions button")
		o.fill("textarea", c.value)
		o.click(".review")
		if c.warning == "" {
			o.activate("Save")
		} else {
			o.shows("#edit [role=alert]", c.warning)
			o.hasValue(c.key, c.old)
			o.activate("Save anyway")
		}
		o.await(`!$('textarea')`) // until then, the browser would ask before it leaves the page
		o.hasValue(c.key, c.value)
	}
	o.create("app/data", broken)
	o.shows("#create [role=alert]", "app/data is not valid YAML, at line 3")
}

func savesUnchecked(o *operator) {
	o.seed("app/data", shop)
	o.visit("?key=app/data")
	o.run(`{ const send = fetch; fetch = (url, options) => send(url.replace('syntax/', 'unknown/'), options); }`)
	o.addLine()
	o.click(".review")
	o.shows("#edit [role=alert]", "The syntax couldn't be checked")
	o.activate("Save anyway")
	o.awaitText("Saved.")
}

func checksWithNewToken(o *operator) {
	o.seed("app/data", shop)
	o.visit("?key=app/data")
	o.useToken("reader")
	o.addLine()
	o.write("port: 1")
	o.click(".review")
	o.shows("#edit [role=alert]", "key:write")
	o.useToken("writer")
	o.click(".save")
	o.shows("#edit [role=alert]", "at line 3")
	o.hasValue("app/data", shop)
}

func keepsPlace(o *operator, line, length int, lineEnd string) {
	lines := numbered("- größe: ", length)
	lines[line-1] = "- host:\u00a0Needle"
	o.seed("app/data", strings.Join(lines, lineEnd))
	o.visit("")
	boxShowsLine := fmt.Sprintf(`Math.abs(($('pre').scrollTop + $('pre').clientHeight / 2) / $('pre').scrollHeight *
		%d - %d) < 3`, length, line)
	editorShowsLine := fmt.Sprintf(`$('textarea').checkVisibility() && all('.numbers div').includes('%d')`, line)
	o.fill("#key", "needle")
	o.click("#grep")
	o.click("#found [data-key]")
	o.await(`all('pre mark').join() === 'Needle' && ` + boxShowsLine)
	o.click("#value .actions button")
	o.await(editorShowsLine)
	o.write("thread")
	o.click(".review")
	o.activate("Keep editing")
	o.await(editorShowsLine)
	o.save()
	o.await(`all('pre')[0].includes('host:‹00A0›thread') && ` + boxShowsLine)
	o.click("#value .actions button") // without a match
	o.await(editorShowsLine)
}
