//go:build unix

package webui_test

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/handlers/consulkv"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

// fastTimers makes the page's timers 50 times faster. It records the pauses that the page asks for, and
// its requests for keys.
const fastTimers = `{
	const { setTimeout: wait, fetch: send } = window;
	window.pauses = [];
	window.reads = [];
	window.setTimeout = (f, ms) => { pauses.push(ms); return wait(f, ms / 50); };
	window.fetch = (url, options) => { url.includes('kv/') && reads.push(url); return send(url, options); };
	window.$ = (selector) => document.querySelector(selector);
}`

// The page shows what others write, without disturbing its user.
func TestFollow(t *testing.T) {
	b := startBrowser(t)
	for name, test := range map[string]func(*user, *clustertest.Store){
		"a key":                      followsKey,
		"during an edit":             followsDuringEdit,
		"a long folder":              followsLongFolder,
		"an outage and a hidden tab": followsLessOften,
	} {
		t.Run(name, func(t *testing.T) {
			s, r := clustertest.NewStore(t), httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
			httpapi.MountKV(r, authz.NewStore(s), httpapi.Limits{MaxValue: 8 << 20, MaxInflight: 64 << 20})
			// There is no Watcher, so the page can't fill the folder cache.
			consulkv.Mount(r, authz.NewConsulStore(s), authz.NewWatcher(nil, nil), consulkv.Options{})
			u := userOf(t, b, r)
			u.onLoad(fastTimers)
			test(u, s)
		})
	}
}

func (u *user) run(script string) {
	u.t.Helper()
	u.must(u.tab.Run(u.ctx, script, nil))
}

// tall returns app/x with a value that has to be scrolled.
func tall(word string) record.Record {
	return record.Record{Key: "app/x", Value: []byte(strings.Repeat(word+"\n", 200))}
}

func followsKey(u *user, s *clustertest.Store) {
	u.open("app/x")
	u.await(`all('#value').join().includes('t exist') && all('#folder li')[0] === 'No keys here.'`)
	s.Seed(tall("one"))
	u.await(`all('pre')[0]?.startsWith('one') && all('#folder li').join() === 'x' &&
		all('#folder [aria-current]')[0] === 'x'`)
	u.run(`$('#delete').focus(); $('pre').scrollTop = 300`)
	s.Seed(tall("two"))
	u.await(`all('pre')[0].startsWith('two') && $('pre').scrollTop === 300 && document.activeElement.id === 'delete'`)

	u.run(`getSelection().selectAllChildren($('pre'))`)
	s.Seed(tall("three"))
	u.await(`all('.outdated').length === 1 && getSelection().toString().startsWith('two')`)
	u.run(`getSelection().empty()`)
	u.awaitText("three")

	u.click("#delete")
	s.Seed(tall("four"))
	u.awaitText("changed this key in the meantime")
	u.click("#confirm .save")
	u.awaitText("Nothing was deleted")
	s.Remove("app/x")
	u.await(`all('#value').join().includes('t exist') && all('#folder li')[0] === 'No keys here.'`)
}

func followsDuringEdit(u *user, s *clustertest.Store) {
	s.Seed(tall("one"))
	u.open("app/x")
	u.awaitText("t load the history")
	u.click("#value .actions button")
	u.must(u.tab.Type(u.ctx, "mine "))
	u.run(`const area = $('textarea');
		area.setSelectionRange(2, 7);
		area.scrollTop = 300;
		window.state = () => [area.value, area.selectionStart, area.selectionEnd, area.scrollTop,
			document.activeElement === area, $('.review').getBoundingClientRect().top].join();
		window.before = state()`)
	s.Seed(tall("theirs"))
	s.Fill("app/y")
	u.await(`all('.outdated').length === 1 && all('#folder li').join() === 'x,y' && state() === before`)
	u.save()
	u.await(`all('del')[0]?.startsWith('theirs')`)
	if got := string(s.Held("app/x").Value); !strings.HasPrefix(got, "theirs") {
		u.t.Errorf("a value was overwritten unseen with %.20q", got)
	}
	u.click(".save")
	u.await(`all('pre')[0]?.startsWith('mine one') && all('.outdated').length === 0`)
}

func followsLongFolder(u *user, s *clustertest.Store) {
	var keys []string
	for i := range 500 {
		keys = append(keys, fmt.Sprintf("%03d", i))
	}
	s.Fill(keys...)
	u.open("")
	u.click("#folder button")
	u.await(`all('#folder li a').length === 400`)
	u.run(`window.link = $('[data-key="300"]'); link.focus(); window.before = link.getBoundingClientRect().top`)
	s.Fill("000a/b", "000b", "350a")
	s.Remove("001")
	u.await(`/^000,000a\/,000b,002,.*,350,350a,351,.*,397,Show more$/.test(all('#folder li').join())`)
	u.await(`document.activeElement === link && Math.abs(link.getBoundingClientRect().top - before) < 1`)
}

func followsLessOften(u *user, s *clustertest.Store) {
	s.Seed(tall("one"))
	u.open("app/x")
	const unchanged = `all('pre')[0]?.startsWith('one') && all('#folder li').join() === 'x'`
	u.await(unchanged)
	s.Before(func(clustertest.Op, string) error { return coordinator.ErrQuorumUnavailable })
	u.await(`pauses.filter((ms) => ms === 30000).length >= 2 && ` + unchanged)
	s.Before(nil)

	u.run(`Object.defineProperty(document, 'hidden', { value: true, configurable: true }); reads = []; pauses = []`)
	u.await(`pauses.filter((ms) => ms === 5000).length > 7 && reads.length === 0`) // the traffic's timer goes on
	s.Fill("app/x", "app/y")
	u.run(`delete document.hidden; document.dispatchEvent(new Event('visibilitychange'))`)
	u.await(`all('pre')[0] === 'app/x' && all('#folder li').join() === 'x,y'`)
}
