//go:build unix

package webui_test

import (
	"fmt"
	"testing"

	"ringkv/gateway/formats/changeset"
	"ringkv/hashring/protocol/record"
)

// Users delete a folder and undo that with the keyboard alone, and lose no write that they haven't seen.
func TestDeleteFolder(t *testing.T) {
	b := startBrowser(t)
	runAll(t, b, false, map[string]func(*operator){
		"and undo, with a wrong clock": deletesAndUndoes,
		"while others write":           deletesWhileOthersWrite,
		"with too many keys":           deletesTooMany,
	})
	runAll(t, b, true, map[string]func(*operator){"with a token for it": deletesWithToken})
}

func deletesAndUndoes(o *operator) {
	o.onLoad(`Date.now = () => 0`)
	records := []record.Record{{Key: "app/.lock"}, {Key: "app/<b>", Value: []byte("old"), Type: "text/x", Flags: 7},
		{Key: "app/db/.lock"}, {Key: "app/db/x.lock"}, {Key: "app/leader", Lock: &record.Lock{Session: "s", Index: 1}}}
	o.store.Seed(records...)
	o.store.Fill("apple")
	o.visit("?folder=app")
	o.activate("Delete folder")
	o.shows("dialog", "This deletes 2 keys")
	for _, r := range records {
		row := r.Key[len("app/"):]
		if why := changeset.Spared(o.store.Held(r.Key), record.Record{Deleted: true}); why != "" {
			row += " " + why
		}
		if r.Lock != nil {
			row += ": session s"
		}
		o.await(fmt.Sprintf(`all('dialog li').includes(%q)`, row))
	}
	o.press("Enter") // cancels
	o.await(`!$('dialog') && document.activeElement.id === 'delete-folder'`)

	o.press("Enter")
	o.activate("Delete 2 keys")
	o.shows(".toast", "Deleted 2 keys in app/. Kept 3 keys")
	o.await(`all('#folder li').join() === '.lock,db/,leader'`)
	o.hasKeys("app/.lock", "app/db/.lock", "app/leader", "apple")
	o.press("Tab", "Enter")
	o.shows(".toast", "Restored 2 keys")
	o.await(`all('#folder li').join() === '.lock,<b>,db/,leader'`)
	o.hasKeys("app/.lock", "app/<b>", "app/db/.lock", "app/db/x.lock", "app/leader", "apple")
	if got := o.store.Held("app/<b>"); string(got.Value) != "old" || got.Type != "text/x" || got.Flags != 7 {
		o.t.Errorf("the restored key is %+v", got)
	}
}

func deletesWhileOthersWrite(o *operator) {
	o.store.Fill("app/a", "app/b")
	o.visit("?folder=app/")
	o.activate("Delete folder")
	o.shows("dialog", "This deletes 2 keys")
	o.store.Seed(record.Record{Key: "app/b", Value: []byte("second")}, record.Record{Key: "app/c"})
	o.activate("Delete 2 keys")
	o.shows("dialog", "deleted nothing, since 1 key changed")
	o.hasKeys("app/a", "app/b", "app/c")
	o.activate("Delete 3 keys")
	o.shows(".toast", "Deleted 3 keys")

	o.store.Seed(record.Record{Key: "app/a", Value: []byte("theirs")})
	o.activate("Undo")
	o.shows(".toast", "restored nothing: 1 key exists again")
	o.hasKeys("app/a")
	o.activate("Restore the other 2 keys")
	o.shows(".toast", "Restored 2 keys")
	if a, b := o.store.Held("app/a").Value, o.store.Held("app/b").Value; string(a) != "theirs" || string(b) != "second" {
		o.t.Errorf("the values are %q and %q", a, b)
	}
}

func deletesTooMany(o *operator) {
	keys := numbered("it's/", changeset.MaxKeys+1)
	o.store.Fill(keys...)
	o.visit("?folder=it's/")
	o.activate("Delete folder")
	o.shows("dialog", "This folder has 1,025 keys")
	o.await(`all('dialog pre')[0] === "ringkv rm -r -gateway " + location.origin + " 'it'\\''s/'" &&
		all('dialog button').join() === 'Cancel'`)
	o.press("Escape")
	o.store.Remove(keys[0])
	o.await(`!$('dialog')`)
	o.activate("Delete folder")
	o.shows("dialog .save", "Delete 1,024 keys") // the gateway has accepted the dry run
}

func deletesWithToken(o *operator) {
	o.store.Fill("app/a", "app/secret", "web/a")
	o.visit("?folder=app/")
	o.useToken("reader")
	o.activate("Delete folder")
	o.shows("dialog", "key:write")
	o.await(`all('dialog button').join() === 'Cancel'`)
	o.press("Escape")
	o.await(`!$('dialog')`)

	o.useToken("writer")
	o.activate("Delete folder")
	o.shows("dialog", "Keys that this token may not read stay")
	o.activate("Delete 1 key")
	o.shows(".toast", "Deleted 1 key")
	o.hasKeys("app/secret", "web/a")
	o.activate("Undo")
	o.shows(".toast", "Restored 1 key")
	o.hasKeys("app/a", "app/secret", "web/a")
}
