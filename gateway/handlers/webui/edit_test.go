//go:build unix

package webui_test

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/protocol/record"
)

// Before each write, users see which lines it changes, and what it does to a lock.
func TestReview(t *testing.T) {
	runAll(t, startBrowser(t), false, map[string]func(*operator){
		"three lines of 70":   editsYAML,
		"a key with flags":    keepsFlags,
		"a locked key":        meetsLock,
		"a colleague's edit":  overwritesKnowingly,
		"a final newline":     seesFinalNewline,
		"a TTL and a rollout": learnsConsequencesForKey,
		"TTLs and no undo":    learnsConsequencesForFolder,
	})
}

func editsYAML(o *operator) {
	before := strings.Join(numbered("  setting: ", 70), "\n") + "\n"
	after := strings.NewReplacer("0002", "two", "0035", "<b>", "0066", "many").Replace(before)
	marks := func(within, words string) {
		o.t.Helper()
		o.await(fmt.Sprintf(`all('%[1]s mark').join() === %[2]q && all('%[1]s .fold').length === 2 &&
			Array.from(document.querySelectorAll('%[1]s :is(del, ins)'), (row) => row.dataset.old + row.dataset.new)
				.join() === '3,3,36,36,67,67'`, within, words))
	}
	const forward, backward = "0002,two,0035,<b>,0066,many", "two,0002,<b>,0035,many,0066"
	o.store.Seed(record.Record{Key: "app/a.yaml", Value: []byte(before)})
	o.must(o.tab.LookAt(o.ctx, 1280, 900, "light"))
	o.visit("?key=app/a.yaml")
	o.click("#value .actions button")
	o.fill("textarea", after)
	o.check(`$('textarea').clientHeight > 600 && document.documentElement.scrollHeight === 900`)
	o.await(`all('.numbers div').at(-1) === '71'`)
	o.click(".review")
	marks("#edit", forward)
	o.click(".save")
	o.shows("#byline", "Changed ")
	o.click("summary")
	marks("#changes", forward)

	o.click("#path a")
	o.click("#recent summary")
	marks("#recent", forward)
	o.click("#recent .actions button")
	marks(".confirm", backward)
	o.click(".save")
	o.shows("#recent [role=status]", "Undid the change of app/a.yaml.")
	o.hasValue("app/a.yaml", before)
}

func keepsFlags(o *operator) {
	want := record.Record{Key: "x", Type: "text/x", Flags: math.MaxUint64 - 1, Expires: time.Now().Unix() + 3600}
	o.store.Fill("x")
	o.visit("?key=x")
	for _, meanwhile := range []func(){func() { o.store.Seed(want) }, func() { o.store.Remove("x") }} {
		o.click("#value .actions button")
		o.write("mine ")
		meanwhile()
		o.save()
		o.shows("#edit [role=alert]", "Nothing was written")
		o.click(".save")
		o.shows("#value pre", "mine")
		if got := o.store.Held("x"); got.Flags != want.Flags || got.Type != want.Type || got.Expires == 0 {
			o.t.Errorf("the key is %+v, want the metadata of %+v", got, want)
		}
	}
	o.hasValue("x", "mine mine x")
}

func overwritesKnowingly(o *operator) {
	o.store.Fill("x")
	o.visit("?key=x")
	o.activate("Edit")
	o.write("mine ")
	o.seed("x", "theirs")
	o.save()
	o.shows(".save", "Overwrite their change")
	o.activate("Keep editing")
	o.click(".review")
	o.shows("#edit [role=alert]", "Somebody else has changed")
	o.hasValue("x", "theirs")
	o.activate("Overwrite their change")
	o.shows("#value pre", "mine x")
}

func seesFinalNewline(o *operator) {
	o.seed("priority", "42")
	o.visit("?key=priority")
	o.activate("Edit")
	o.fill("textarea", "42\n")
	o.click(".review")
	o.shows("#edit [role=alert]", "gains a final newline")
	o.activate("Save anyway")
	o.shows("#value .actions", "3 B, ends with a newline")
}

func meetsLock(o *operator) {
	o.onLoad(`window.canned = { 'v1/session/info/s': [{ Name: '<b>patroni', Node: 'db-1' }] }`)
	const holder = "locked by <b>patroni on db-1, session s."
	o.store.Seed(record.Record{Key: "leader", Value: []byte("a"), Lock: &record.Lock{Session: "s", Index: 1}})
	o.visit("?key=leader")
	o.shows(".locked", holder)
	o.click("#value .actions button")
	o.shows("#edit", holder+" The session keeps the lock")
	o.write("b")
	o.save()
	o.shows("#byline", "Changed ")
	o.click("summary")
	o.click("details .actions button")
	o.shows(".confirm", holder+" The session keeps the lock")
	o.click(".save")
	o.await(`all('pre')[0] === 'a'`)
	if got := o.store.Held("leader").Holder(); got != "s" {
		o.t.Errorf("after an edit and an undo, the holder is %q", got)
	}

	o.click("#delete")
	o.shows("#confirm", holder+" Deleting the key ends the lock")
	o.shows("#confirm", "No restore brings the lock back.")
	o.click(".save")
	o.click("details.delete .actions button")
	o.shows(".confirm", "No restore brings that lock back.")
}

func (o *operator) hasValue(key, want string) {
	o.t.Helper()
	if got := string(o.store.Held(key).Value); got != want {
		o.t.Errorf("%s is %q, want %q", key, got, want)
	}
}
