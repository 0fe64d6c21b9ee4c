//go:build unix

package webui_test

import (
	"testing"

	"ringkv/hashring/protocol/record"
)

// The page opens on the recent changes, where users undo them without knowing a key's name.
func TestRecentChanges(t *testing.T) {
	b := startBrowser(t)
	runAll(t, b, false, map[string]func(*operator){
		"a deleted key":          findsDeletedKey,
		"a transaction":          undoesTransaction,
		"100,000 changes":        seesChangeAfterImport,
		"a partial log":          seesPartialLog,
		"a recursive delete":     undoesRecursiveDelete,
		"a key twice in a burst": undoesWholeBurst,
		"a burst of 1,025 keys":  getsUndoCommand,
		"what a burst is":        groupsBursts,
		"workers":                seesChangeAmongHeartbeats,
		"reasons":                givesReasons,
	})
	runAll(t, b, true, map[string]func(*operator){"a token for a part": seesReadableChanges})
}

func findsDeletedKey(o *operator) {
	o.store.Fill("app/<img>")
	o.store.Remove("app/<img>")
	o.store.Seed(record.Record{Key: "heartbeat", Lock: &record.Lock{Session: "s", Index: 1}}) // ends the burst
	for range 25 {
		o.store.Fill("heartbeat")
	}
	o.onLoad(fastTimers + `Date.now = () => 0`)
	o.visit("")
	o.await(`all('.badge').join() === 'repeated,deleted,created' && !document.images.length`)
	o.click("[value=deleted]")
	o.await(`all('.badge').join() === 'deleted'`)
	o.click("summary")
	o.click("details .actions button")
	o.click(".save")
	o.shows("#timeline", "No deleted keys")
	o.hasValue("app/<img>", "app/<img>")
	o.store.Remove("heartbeat")
	o.run(`dispatchEvent(new Event('focus'))`)
	o.shows("summary", "heartbeat")
}

func undoesTransaction(o *operator) {
	o.store.Fill("app/changed", "app/deleted", "app/theirs")
	o.store.Seed(record.Record{Key: "app/leader", Lock: &record.Lock{Session: "s", Index: 1}})
	o.visit("")
	o.run(`fetch('list/app/').then((answer) => answer.json()).then(({ keys }) => fetch('apply/', { method: 'POST',
		body: JSON.stringify({ keys: [...keys, { key: 'app/new' }].map(({ key, version }) => ({ key, version,
			...(key === 'app/deleted' ? { delete: true } : { value: 'applied' }) })) }) }))`)
	o.click("#refresh")
	o.click(".transaction summary")
	o.click(".transaction .actions button")
	o.shows(".confirm", "leader a session holds its lock")
	o.store.Seed(record.Record{Key: "app/theirs", Value: []byte("later")})
	o.click(".save")
	o.shows(".confirm", "theirs it has changed again")
	o.hasValue("app/changed", "applied")
	o.click(".save")
	o.shows("#recent [role=status]", "Undid 3 changes.")
	for key, value := range map[string]string{"app/changed": "app/changed", "app/deleted": "app/deleted",
		"app/leader": "applied", "app/new": "", "app/theirs": "later"} {
		o.hasValue(key, value)
	}
}

func undoesRecursiveDelete(o *operator) {
	keys := numbered("app/", 35)
	o.store.Fill(keys...)
	o.visit("")
	o.run(`fetch('v1/kv/app/?recurse', { method: 'DELETE' })`)
	o.hasKeys()
	o.click("#refresh")
	o.await(`all('[data-verb=deleted] + .subject').join() === '35 keys in app/'`)
	o.click("summary")
	o.click(".transaction .actions button")
	o.click(".save")
	o.shows("#recent [role=status]", "Undid 35 changes.")
	o.hasKeys(keys...)
}

func undoesWholeBurst(o *operator) {
	o.store.Fill("a", "b", "c")
	o.store.Remove("c") // ends the burst
	o.seed("b", "second")
	o.seed("a", "second")
	o.seed("b", "third")
	o.visit("")
	o.click("summary")
	o.click(".transaction .actions button")
	o.click(".save")
	o.shows("#recent [role=status]", "Undid 3 changes.")
	o.hasValue("a", "a")
	o.hasValue("b", "b")
}

func getsUndoCommand(o *operator) {
	o.store.Fill(numbered("a b/", 1025)...)
	o.visit("")
	o.shows(".subject", "1,025 keys")
	o.click("summary")
	o.await(`/^ringkv undo -gateway \S+ -change \S+\.\.\S+ 'a b\/'$/.test(all('.command')[0]) &&
		!all('button').includes('Undo all')`)
}

// A change is written as its author, + or - for a write or a deletion, its key, and its time in milliseconds.
func groupsBursts(o *operator) {
	o.visit("")
	o.run(`import('./page/bursts.js').then(({ burstsOf }) => {
		for (const want of [
			'A+d2998 | A+a0 A-b999 A+c1998', // a pause
			'A-a0 A-b2 | B+x1',              // another author in between
			'A+b2 A+c3 | B+b1 | A+a0',       // another author's write of the same key
			'A-a2 A-b3 | A+a0 A+b1',         // written, and deleted at once
			'A+c2 A-a2 | A+a0 A+b1',         // a transaction
			'A+a2 A+b3 | A-a0 A-b1',         // a deletion, and its undo
			'A+a1 | A+a0',                   // a heartbeat
			'A+h2400 A-b2500 A-c2501 | A+h1800 | A+h1200 | A+h0 A+a1 A+h600', // a heartbeat between two changes
			'A+a0 A+b600 A+a1200 A+b1800',   // a script that writes its keys twice
		]) {
			const changes = [...want.matchAll(/(.)([+-])(.)(\d+)/g)].map(([text, client, sign, key, ms]) => ({
				text, key, by: { client }, hasValue: sign === '+', change: sign === '+' ? 'put' : 'delete',
				time: new Date(Number(ms)).toISOString(), version: ms.padStart(16, '0') + '-' + ms }));
			const got = burstsOf(changes).map((burst) => burst.map(({ text }) => text).join(' ')).join(' | ');
			if (got !== want) throw new Error(got + ', want ' + want);
		}
	})`)
}

// workersLog plays the log of 40 workers with their own addresses, each of which writes its key every period milliseconds.
// Two deployments with different reasons have followed each other 40 seconds ago.
const workersLog = `{
	const send = fetch, now = Date.now(), changes = [];
	const add = (key, ago, client, reason) => changes.push({ key, time: new Date(now - ago), change: 'put', size: 1,
		version: (now - ago).toString(16).padStart(16, '0') + '-' + '0'.repeat(16), by: { client, gateway: 'g' }, reason });
	['app/a', 'app/b', 'app/c'].forEach((key, i) => add(key, 40000 - i, 'ci', i < 2 ? '<img> first' : 'second'));
	for (let worker = 10; worker < 50; worker++) {
		for (let ago = 3600000; ago > 0; ago -= period) add('workers/' + worker, ago + worker * 7, '10.0.0.' + worker);
	}
	window.fetch = async (url, options) => {
		if (!url.startsWith('log/?changed')) return send(url, options);
		const since = new URL(url, location).searchParams.get('since') ?? new Date(0).toISOString();
		return new Response(changes.filter(({ time }) => time > new Date(since)).map((c) => JSON.stringify(c) + '\n').join(''),
			{ headers: { 'Ringkv-Since': since } });
	};
}`

func seesChangeAmongHeartbeats(o *operator) {
	o.onLoad("window.period = Number(localStorage.period ?? 10000);" + workersLog)
	for range 2 {
		o.visit("")
		o.await(`/^40 keys in workers\/, [\d,]+ changes,app\/c,2 keys in app\/$/.test(all('.subject').join())`)
		o.await(`all('.reason').join() === 'second,<img> first' && !document.images.length`)
		o.shows(".heartbeats", "by 40 clients")
		o.click(".heartbeats summary")
		o.await(`all('.heartbeats .entries .subject').length === 20`)
		o.run(`localStorage.period = 30000`) // the last minute alone doesn't show that these repeat
	}
}

func givesReasons(o *operator) {
	o.store.Fill("app/k")
	o.onLoad(`{
		const send = fetch;
		window.reasons = []; // of the requests that have been answered
		window.fetch = async (url, options) => {
			const response = await send(url, options);
			reasons.push(options?.headers?.get?.('Ringkv-Reason'));
			return response;
		};
	}`)
	confirmWith := func(reason string) {
		o.await(`$('[name=reason]')?.checkVisibility()`)
		o.run(`$('[name=reason]').value = '` + reason + `'`)
		o.click(".save")
		o.await(`reasons.includes(encodeURIComponent('` + reason + `'))`)
	}
	o.open("app/k")
	o.click("#delete")
	confirmWith("Zoë: 100% unused")
	o.hasValue("app/k", "")
	o.click("#changes [open] .actions button")
	confirmWith("needed after all")
	o.hasValue("app/k", "app/k")
}

// importedLog plays the log of 100,000 keys that were written 50 minutes ago. The last key by name was written 20
// minutes ago. window.sent counts the lines that the page has taken.
const importedLog = `{
	const send = fetch, now = Date.now();
	const line = (key, minutes, n) => JSON.stringify({ key, time: new Date(now - minutes * 60000), change: 'put', size: 1,
		version: n.toString(16).padStart(16, '0') + '-' + '0'.repeat(16) }) + '\n';
	function* chunks(minutes) {
		for (let n = 1; n <= 100000 && minutes > 50; sent += 500) {
			yield Array.from({ length: 500 }, () => line('imported/' + n, 50, n++)).join('');
		}
		if (minutes > 20) yield line('wanted', 20, 200000);
	}
	window.sent = 0;
	window.fetch = async (url, options) => {
		if (!url.startsWith('log/?changed')) return send(url, options);
		const since = new URL(url, location).searchParams.get('since'), log = chunks((now - Date.parse(since)) / 60000);
		return new Response(new ReadableStream({ pull(stream) {
			const { done, value } = log.next();
			done ? stream.close() : stream.enqueue(new TextEncoder().encode(value));
		} }), { headers: { 'Ringkv-Since': since } });
	};
}`

func seesChangeAfterImport(o *operator) {
	o.onLoad(importedLog)
	o.visit("")
	o.shows("#timeline", "too many changes to list them all before")
	o.await(`all('.subject')[0] === 'wanted' && /^at least [\d,]+ keys in imported/.test(all('.subject')[1])`)
	o.click(".transaction summary")
	o.shows(".transaction", "read only a part")
	o.shows(".command", "Z imported/")
	o.check(`sent < 40000`)
}

func seesReadableChanges(o *operator) {
	o.store.Fill("app/a", "app/db/gone", "app/db/host", "app/secret", "web/a")
	o.store.Remove("app/db/gone")
	o.visit("")
	o.shows("#timeline", "need another token")
	o.useToken("reader")
	o.click(".transaction summary")
	o.await(`all('.subject').join() === 'app/db/gone,3 keys in app/,a,db/gone,db/host'`)
	o.shows("#timeline", "need another token")
	o.check(`$('#token').hidden`)
}

// partialLog has the gateway say of each log without a start that a node may have earlier changes.
const partialLog = `{
	const send = fetch;
	window.fetch = async (url, options) => {
		const answer = await send(url, options);
		if (!url.startsWith('log/') || url.includes('since=')) return answer;
		return new Response(answer.body, { status: answer.status, headers: [...answer.headers, ['Ringkv-Partial', 'true']] });
	};
}`

func seesPartialLog(o *operator) {
	o.store.Fill("app/a")
	o.onLoad(partialLog)
	o.visit("")
	o.shows("#timeline", "No other changes since")
	o.shows("#timeline", "may have earlier changes")
	o.open("app/a")
	o.shows("#changes", "may have earlier changes")
}
