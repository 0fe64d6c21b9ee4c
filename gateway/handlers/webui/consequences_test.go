//go:build unix

package webui_test

import (
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// Each confirmation for one key says what becomes of its TTL, and of a rollout.
func learnsConsequencesForKey(o *operator) {
	o.onLoad(`window.canned = { rollouts: [{ folder: 'app/', service: 'web', began: 0, machines: 1, waves: [1] }] }`)
	const rollout = "aborts that rollout"
	o.seed("app/a", "permanent")
	o.store.Seed(record.Record{Key: "app/a", Value: []byte("temporary"), Expires: time.Now().Unix() + 3600})
	o.visit("?key=app/a")
	o.shows("#rollouts", "rolling out")
	o.click("#delete")
	o.shows("#confirm", "when its TTL ends")
	o.shows("#confirm", rollout)
	o.press("Enter") // cancels

	o.click("#value .actions button")
	o.write("still ")
	o.click(".review")
	o.shows("#edit", "The key keeps its TTL")
	o.shows("#edit", rollout)
	o.check(`!$('#edit').innerText.includes('no history')`)
	o.click(".save")
	o.await(`all('summary').length === 3`)

	o.click("details:last-child summary")
	o.click("details[open] .actions button")
	o.shows(".confirm", "The key loses its TTL")
	o.shows(".confirm", rollout)
	o.click(".save")
	o.await(`all('summary').length === 4`)
	o.click("summary")
	o.click("details[open] .actions button")
	o.shows(".confirm", "The key will expire at")
	o.press("Enter")

	// Two hours pass, by the gateway's clock.
	o.run(`{ const now = Date.now; Date.now = () => now() + 7200_000; }
		const get = Headers.prototype.get;
		Headers.prototype.get = function (name) {
			return name === 'Date' ? new Date(Date.now()).toUTCString() : get.call(this, name);
		}`)
	o.click("details[open] .actions button")
	o.shows(".confirm", "its TTL has ended")
	o.check(`!$('.confirm .save')`)
}

// The confirmations for many keys name each key and its TTL, and say if there is no undo.
func learnsConsequencesForFolder(o *operator) {
	inAnHour := time.Now().Unix() + 3600
	keys := numbered("app/", 120)
	o.store.Seed(record.Record{Key: "app/gains", Expires: inAnHour}, record.Record{Key: "app/loses"})
	o.store.Fill("app/ends-burst")
	o.store.Remove("app/ends-burst")
	o.store.Seed(record.Record{Key: "app/gains"}, record.Record{Key: "app/loses", Expires: inAnHour})
	o.visit("?folder=app/")
	o.click("summary")
	o.click(".transaction .actions button")
	o.shows(".confirm", "gains gets its previous value, will expire at")
	o.shows(".confirm", "loses gets its previous value, loses its TTL")
	o.check(`!$('.confirm .consequence')`)

	o.store.Fill(keys...)
	o.click("#delete-folder")
	o.shows("dialog", "You can undo it")
	o.shows("dialog", "1 key has a TTL")
	o.await(`all('dialog li').length === 122 && all('dialog li').at(-1).startsWith('loses expires')`)
	o.store.Seed(record.Record{Key: keys[0], Value: []byte(keys[0]), Lock: &record.Lock{Session: "s", Index: 1}})
	o.capacity.Store(&asof.Capacity{Flag: "-history-size", LimitBytes: 1 << 10, DiskBytes: 1 << 30})
	o.click("dialog .save")
	o.shows("dialog", "deleted nothing, since 1 key changed")
	o.shows("dialog", "This can't be undone, since the history of")
	o.check(`!$('dialog').innerText.includes('You can undo')`)

	o.store.Fill("app/later")
	o.click("dialog .save")
	o.shows(".toast", "Deleted 121 keys")
	o.hasKeys(keys[0], "app/later")
}
