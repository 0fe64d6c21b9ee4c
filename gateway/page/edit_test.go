//go:build unix

package page_test

import (
	"math"
	"testing"
	"time"

	"ringkv/gateway/record"
	"ringkv/integration/tier"
)

// An edit keeps a key's flags and lock, and each write says what it does to that lock.
func TestFlagsAndLocks(t *testing.T) {
	tier.Long(t)
	runAll(t, startBrowser(t), false, map[string]func(*operator){
		"a key with flags": keepsFlags,
		"a locked key":     meetsLock,
	})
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
