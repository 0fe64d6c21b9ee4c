//go:build unix

package webui_test

import (
	"fmt"
	"strings"
	"testing"

	"ringkv/hashring/protocol/record"
)

// The views show what a link names at once, and stay in place while responses arrive.
func TestViews(t *testing.T) {
	runAll(t, startBrowser(t), false, map[string]func(*operator){
		"a link to a key on a desktop":   func(o *operator) { opensOnValue(o, 1280) },
		"a link to a key on a phone":     func(o *operator) { opensOnValue(o, 390) },
		"a folder opened as a key":       opensFolderAsKey,
		"a key that stands for a folder": hidesFolderKey,
		"the cluster":                    seesCluster,
		"a slow node":                    seesASlowNode,
		"an open cluster":                seesAnOpenCluster,
		"a deletion":                     seesADeletion,
		"a tab in the background":        returnsToCluster,
		"a rollout shows its waves":      seesARollout,
		"a mirror shows its lag":         seesMirrors,
	})
}

// troubled has the responses of a cluster with a long status, and with HTML in its names.
const troubled = `window.canned = {
	cluster: { state: 'short', summary: 'Some keys have only two copies. '.repeat(8), todo: [{ trouble: 'a', do: 'b' }],
		nodes: [{ id: 'n1', zone: '', state: 'down', address: '10.0.0.1:5000', reason: '<img> is full', slots: 1,
			memory_free_bytes: 3 << 20 }] },
	top: { seconds: 10, gateways: 12, silent: ['g3: <img>'], requests_per_second: 1840, folders: [],
		keys: [{ key: 'app/<img>', reads_per_second: 1210, writes_per_second: 0, bytes_per_second: 2048, client: 'c' }],
		clients: [{ address: '10.0.4.7', user_agent: '<img>\u202e', token: 'web', requests_per_second: 1190 }] },
};`

func seesASlowNode(o *operator) {
	o.onLoad(`window.canned = { cluster: { state: 'well', summary: 'One node may fail.', todo: [], nodes: [],
		slow: [{ kind: 'node', name: '<img>', cause: 'disk' }] } };`)
	o.visit("")
	o.shows("#summary", "One node may fail. Node <img> is slow.")
	o.check(`document.title.startsWith('⚠') && $('#summary').matches('.slow')`)
}

func seesAnOpenCluster(o *operator) {
	o.onLoad(`window.canned = { cluster: { state: 'well', summary: 'One node may fail.', todo: [], nodes: [],
		open: [{ cause: 'no_trust', programs: ['node n4'] }] } };`)
	o.visit("")
	o.shows("#summary", "One node may fail. The cluster is open to clients without a token.")
	o.check(`document.title.startsWith('⚠') && $('#summary').matches('.slow')`)
}

func seesADeletion(o *operator) {
	o.onLoad(`window.canned = { cluster: { state: 'well', summary: 'One node may fail.', todo: [], nodes: [],
		deletions: [{ prefix: '<img>/', progress: 0.999 }, { prefix: null, progress: 0 }] } };`)
	o.visit("?view=cluster")
	o.shows("#deletions", "deletion of <img>/: 99 % done.")
	o.shows("#deletions", "a folder that your token may not read: 0 % done.")
	o.check(`!document.title.startsWith('⚠')`)
}

func opensOnValue(o *operator, width int) {
	key := "app/" + strings.Repeat("a-long-name/", 80) + "x"
	o.store.Seed(record.Record{Key: key, Value: []byte("one\ntwo\nthree")})
	o.must(o.tab.LookAt(o.ctx, width, 660, "light"))
	o.onLoad(troubled + `window.held = /^(cluster|ring|log|v1|ui)/`)
	o.visit("?key=" + key)
	o.shows("#value pre", "three")
	o.check(fmt.Sprintf(`$('pre').getBoundingClientRect().bottom <= 660 && scrollY === 0 &&
		document.documentElement.scrollWidth <= %d`, width))
	o.run(`window.places = () => JSON.stringify(['#key', '#new', 'pre', '#delete', '#changes h3'].map(
		(selector) => $(selector).getBoundingClientRect()));
		window.before = places();
		release()`)
	o.await(`all('#summary')[0].startsWith('Some') && all('#byline')[0] !== '' && all('summary').length === 1 &&
		all('#folder li').join() === 'x'`)
	o.run(`$('#token').hidden = false`)
	o.check(`places() === before`)
}

func opensFolderAsKey(o *operator) {
	o.store.Fill("app/db/host")
	for _, name := range []string{"app/", "app"} {
		o.visit("?key=" + name)
		o.shows("#value", "This is a folder.")
		o.activate("Open the folder")
		o.await(`location.search === '?folder=app%2F' && all('#folder li').join() === 'db/'`)
	}
}

func seesCluster(o *operator) {
	o.store.Fill("app/x")
	o.onLoad(troubled + fastTimers)
	o.visit("?key=app/x")
	o.activate("Edit")
	o.write("unsaved ")
	const noLoadIsRead = `pauses.filter((ms) => ms === 5000).length > 2 && !requests.includes('top')`
	o.await(noLoadIsRead)
	o.activate("Cluster")
	o.await(`/10.0.0.1:5000\s+<img> is full.*3.0 MiB$/s.test(all('#nodes')[0])`)
	o.shows("#load", "1,840 requests per second at 12 gateways, in the last 10 seconds.")
	o.await(`/app\/<img>\s+1,210\s+0\s.*1 gateway didn't respond: g3: <img>/s.test(all('#busiest')[0])`)
	o.activate("clients")
	o.await(`/10.0.4.7\s+<img>‹202E›\s.*1,190/s.test(all('#busiest')[0]) && document.images.length === 0`)
	o.run(`Object.assign(canned.top, { restricted: true, clients: [] })`)
	o.shows("#busiest", "needs a token that may read all keys")
	o.activate("Keys")
	o.await(`$('textarea').checkVisibility() && $('textarea').value === 'unsaved app/x'`)
	o.run(`requests = []; pauses = []`)
	o.await(noLoadIsRead)
}

func seesMirrors(o *operator) {
	o.onLoad(`const before = (seconds) => new Date(Date.now() - seconds * 1000).toISOString();
		window.canned = { mirrors: { mirrors: [
			{ folder: '', source_cluster: 'one', time: before(0) },
			{ folder: '<img>/', source_cluster: '<b>', time: before(630) },
			{ folder: 'new/', source_cluster: 'one', source_folder: 'old/', keys: 3 },
			{ folder: 'promoted/', source_cluster: 'one', time: before(630), promoted: true }] } }`)
	o.visit("")
	o.await(`$('#mirrors').children.length === 3`)
	for i, line := range []string{
		`^;This cluster mirrors the cluster one\. It has all writes until \d+ seconds? ago\.$`,
		`^incomplete;<img>/ mirrors the cluster <b>\. It has all writes until 1\d minutes ago\.$`,
		`^incomplete;new/ mirrors the cluster one\. Its first copy has 3 keys so far\. Its keys come from old/\.$`,
	} {
		o.await(fmt.Sprintf(`((p) => RegExp(%q).test(p.className + ';' + p.textContent))($('#mirrors').children[%d])`, line, i))
	}
	o.run(`canned.mirrors.mirrors = []; document.dispatchEvent(new Event('visibilitychange'))`)
	o.await(`$('#mirrors').children.length === 0`)
}

func seesARollout(o *operator) {
	o.onLoad(`window.canned = { rollouts: [{ folder: 'a b/', service: '<img>', began: '2027-01-01T12:00:00Z',
		machines: 6, waves: [1, 2, 3], reached: 3, held: 1 }] }`)
	o.visit("")
	for _, text := range []string{"A change of a b/ is rolling out to <img> since", "3 of 6 machines have it.",
		"1 machine: passed", "2 machines: running", "3 machines: waiting"} {
		o.await(fmt.Sprintf(`$('#rollouts').textContent.includes(%q)`, text))
	}
}

// A hidden tab doesn't ask for the load. When it is shown, it asks at once, and not at its next poll.
func returnsToCluster(o *operator) {
	o.onLoad(troubled + `Object.defineProperty(document, 'hidden', { value: true, configurable: true });
		window.setTimeout = () => {};`)
	o.visit("?view=cluster")
	o.check(`!requests.includes('top')`)
	o.run(`delete document.hidden; document.dispatchEvent(new Event('visibilitychange'))`)
	o.check(`requests.includes('top')`)
	o.shows("#load", "1,840 requests per second")
}

func hidesFolderKey(o *operator) {
	o.store.Seed(record.Record{Key: "app/"}, record.Record{Key: "app/empty/"})
	o.store.Fill("app/full/", "app/x")
	o.visit("?folder=app/")
	o.await(`all('#folder li').join() === 'empty/,full/,x'`)
	o.activate("empty/")
	o.await(`all('#folder li').join() === 'No keys here.'`)
	o.run(`history.back()`)
	o.activate("full/")
	o.await(`all('#folder li').join() === 'app/full/'`) // its value has to stay within reach
}
