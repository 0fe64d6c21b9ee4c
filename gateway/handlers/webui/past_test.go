//go:build unix

package webui_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/handlers/history"
	"ringkv/gateway/handlers/syntaxcheck"
	"ringkv/gateway/handlers/webui"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/monitor/traffic"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/browser"
	"ringkv/integration/harness/tier"
)

// Users browse the history of keys and restore old versions. Their unsaved input is never lost.
func TestPast(t *testing.T) {
	b := startBrowser(t)
	for name, test := range map[string]func(*user){
		"a value is restored":       restoresValue,
		"a poll meets a restore":    pollsDuringRestore,
		"a restore conflicts":       restoreConflicts,
		"a deleted key is restored": restoresDeletedKey,
		"locks are shown":           seesLocks,
		"writers are named":         seesWriters,
		"only the end has changed":  seesTheEnd,
		"unsaved input is kept":     keepsText,
		"a token isn't ASCII":       mistypesToken,
		"values are never HTML":     seesText,
		"there are many changes":    seesMany,
		"messages name the cause":   readsMessages,
		"a value was dropped":       seesDroppedValue,
	} {
		t.Run(name, func(t *testing.T) { test(newUser(t, b)) })
	}
}

const old, faulty = "{\n  \"port\": 5432\n}", "{\n  \"port\": 5433\n}"

// By keyboard alone.
func restoresValue(u *user) {
	u.ago = 6 * time.Hour // before the start of the retained history
	u.put("app/x", old)
	u.ago = 0
	u.put("app/x", faulty)
	u.open("app/x")
	u.await(`all('summary').join().match(/18 B/g).length === 2`)
	u.press("Tab", "Tab", "Tab", "Tab", "Tab", "Tab", "Tab", "Enter") // the value, four buttons, two changes
	u.await(`all('ins').join('|') === '{|"port": 5432|}'`)
	u.press("Tab", "Tab", "Enter") // the lines
	u.await(`all('.confirm mark').join() === '5433,5432'`)
	u.holds("app/x", faulty)
	u.press("Enter", "Enter") // cancels, and asks again
	u.await(`document.activeElement.innerText === 'Cancel'`)
	u.holds("app/x", faulty)
	u.must(u.tab.Do(u.ctx, "Input.dispatchKeyEvent", browser.Object{"type": "keyDown", "key": "Tab",
		"windowsVirtualKeyCode": 9, "modifiers": 8}, nil)) // with Shift
	u.press("Enter")
	u.await(`all('[role=status]').join().includes('Restored the version of')`)
	u.await(`all('#value pre')[0].includes('5432') && all('summary').length === 3`)
	u.holds("app/x", old)
}

// A poll that sees the restored value first doesn't report it as somebody else's change.
func pollsDuringRestore(u *user) {
	u.put("app/x", old)
	u.put("app/x", faulty)
	u.onLoad(fastTimers)
	u.open("app/x")
	u.click("details:last-child summary")
	u.click("details[open] .actions button")
	u.await(`all('.confirm').length === 1`)
	// Polls wait until the page reads the restored value. That read waits until the third poll.
	u.run(`{
		const send = fetch, reading = Promise.withResolvers(), polled = Promise.withResolvers();
		window.polls = 0;
		fetch = async (url, options) => {
			if (url.startsWith('kv/') && options.headers.has('If-None-Match')) {
				if (++polls === 3) polled.resolve();
				await reading.promise;
			} else if (url.startsWith('kv/') && polls > 0) {
				reading.resolve();
				await polled.promise;
			}
			return send(url, options);
		};
	}`)
	u.await(`polls === 1`)
	u.click("details[open] .save")
	u.await(`all('#value pre')[0].includes('5432')`)
	u.run(`if (!$('#value [role=status]').innerText.startsWith('Restored')) throw new Error('the notice is gone')`)
}

func restoreConflicts(u *user) {
	u.put("app/x", old)
	u.put("app/x", faulty)
	u.open("app/x")
	u.click("details:last-child summary")
	u.click("details[open] .actions button")
	u.await(`all('.confirm').length === 1`)
	u.put("app/x", "a colleague's")
	u.click("details .save")
	u.await(`all('[role=alert]').join().includes('Nothing was written')`)
	u.await(`all('.confirm del').join() === 'a colleague\'s'`)
	u.holds("app/x", "a colleague's")
	u.click("details[open] .save")
	u.await(`all('#value pre')[0].includes('5432')`)
	u.holds("app/x", old)
}

func restoresDeletedKey(u *user) {
	u.put("app/x", faulty)
	u.delete("app/x")
	u.put("app/x", old)
	u.put("app/y", "stays")
	u.open("app/x")
	u.await(`all('#folder li').join() === 'x,y'`)
	u.click("details summary") // the undo of a creation deletes the key
	u.click("details[open] .actions button")
	u.click("details[open] .save")
	u.await(`all('#value').join().includes('t exist.') && all('#folder li').join() === 'y'`)
	u.holds("app/x", "")

	u.open("app/y")
	u.open("app/x")
	u.await(`all('details[open] del').join().includes('5432')`) // nobody had to look for it
	u.click("details[open] .actions button")
	u.click("details[open] .save")
	u.await(`all('#value pre').join().includes('5432') && all('#folder li').join() === 'x,y'`)
	u.holds("app/x", old)
}

func seesLocks(u *user) {
	u.put("app/x", old)
	u.put("app/x", faulty)
	u.mu.Lock()
	u.lines["app/x"][0].Lock = &record.Lock{Session: "s", Index: 1}
	u.mu.Unlock()
	u.open("app/x")
	u.await(`/^unlocked.*18 B,locked.*18 B/s.test(all('summary').join())`)
	u.click("details.unlock summary")
	u.await(`all('mark').join() === '5432,5433'`)
}

func seesWriters(u *user) {
	u.put("app/x", old)
	u.put(record.WritersPrefix+"0000000000000001", `{"client":"<i>10.0.0.7","gateway":"gw","accessor":"id",
		"description":"<img src=x onerror=window.hacked=1>\u202e`+strings.Repeat("W", 5000)+`"}`)
	u.open("app/x")
	u.await(`/ by <img src=x onerror=window.hacked=1>‹202E›W+…, <i>10.0.0.7$/.test(all('summary')[0])`)
	u.await(`document.querySelector('.by').title === 'Token id, through gateway gw' && !window.hacked`)
	u.await(`document.documentElement.scrollWidth <= innerWidth`)
}

// Both sizes are displayed as the same number of KiB.
func seesTheEnd(u *user) {
	long := strings.Repeat("line\n", 1000)
	u.put("app/x", long)
	u.put("app/x", long+"one more\n")
	u.open("app/x")
	u.click("details:last-child summary")
	u.click("details[open] .actions button")
	u.click("details[open] .save")
	u.await(`all('[role=status]').join().includes('Restored the version of')`)
	u.holds("app/x", long)
}

func keepsText(u *user) {
	u.put("app/x", old)
	u.put("app/y", "another")
	u.open("app/x")
	u.click("#folder [data-key='app/y']")
	u.await(`all('#value pre').join() === 'another'`)
	u.click("#value .actions button")
	u.must(u.tab.Type(u.ctx, "new and "))
	const still = `document.querySelector('textarea')?.value === 'new and another'`

	u.must(u.tab.Run(u.ctx, `confirm = () => { window.asked = true; return false; };
		history.back()`, nil))
	u.await(`window.asked && location.search === '?key=app%2Fy' && ` + still)

	u.deny(true)
	u.save()
	u.await(`all('[role=alert]').join().includes('Nothing was written')`)
	u.click("#secret")
	u.must(u.tab.Type(u.ctx, "a-token"))
	u.press("Enter")
	u.await(`!document.querySelector('#token').checkVisibility() && ` + still)
	u.deny(false)
	u.click("#value .save")
	u.await(`all('#value pre').join() === 'new and another'`)
	u.holds("app/y", "new and another")
}

func mistypesToken(u *user) {
	u.put("app/x", old)
	u.open("app/x")
	u.await(`all('#value pre').join().includes('5432')`)
	u.must(u.tab.Run(u.ctx, `document.querySelector('#token').hidden = false`, nil))
	u.click("#secret")
	u.must(u.tab.Type(u.ctx, "8a1f…"))
	u.press("Enter")
	u.open("app/x")
	u.await(`all('#value pre').join().includes('5432')`)
}

func seesText(u *user) {
	u.put("app/x", "<img src=x onerror=window.hacked=1>\u202e")
	u.put("app/x", strings.Repeat("\xff\xff\x00", 1<<20))
	u.open("app/x")
	u.click("details summary")
	u.await(`all('del')[0] === '<img src=x onerror=window.hacked=1>‹202E›'`)
	u.await(`all('ins')[0].startsWith('ff ff') && !window.hacked`)
	u.await(`all('.diff').join().includes('3.0 MiB, text/plain, binary')`)
}

func seesMany(u *user) {
	u.ago = 2 * time.Hour
	u.changeOften(4000)
	u.open("app/x")
	u.await(`all('summary').length === 50 && all('#changes').join().includes('Retained since')`)
	u.click("#changes > button")
	u.await(`all('summary').length === 100`)
	u.click("details:last-of-type summary")
	u.await(`all('del, ins').join() === '3899,3900'`)

	u.changeOften(20_000)
	u.ago = 0
	u.changeOften(70)
	u.open("app/x")
	u.await(`all('#changes').join().includes('too many changes to show')`)
	u.click("#changes > button")
	u.await(`all('summary').length === 71`) // and what it was an hour ago
	u.changeOften(20_000)
	u.open("app/x")
	u.await(`all('#changes').join().includes('more than 10000 changes per hour')`)
}

func (u *user) changeOften(times int) {
	for i := range times {
		u.put("app/x", strconv.Itoa(i))
	}
}

func seesDroppedValue(u *user) {
	u.put("app/x", old)
	u.put("app/x", faulty)
	u.mu.Lock()
	first := &u.lines["app/x"][0]
	first.Value, first.Damaged, first.Dropped = nil, true, true
	u.mu.Unlock()
	u.open("app/x")
	u.await(`all('summary').join().match(/18 B/g).length === 2`)
	u.run(`document.querySelectorAll('details').forEach((row) => { row.open = true; })`)
	u.await(`all('details [role=alert]').filter((text) => text.includes('was dropped from history')).length === 2`)
	u.await(`all('ins').length === 0`)
}

func readsMessages(u *user) {
	u.put("app/x", old)
	u.open("app/never")
	u.await(`all('#changes').join().includes('No changes since')`)
	u.click("#to-cluster")
	u.await(`/^1.2 ms p50 latency\s+p99: 32 ms$/.test(all('#latency')[0])`)
	u.open("it's/$(x)/")
	u.await(`all('#folder li').join() === 'No keys here.'`)
	u.await(`all('#changes').join().includes('No key has had this name since')`)
	u.await(`!document.querySelector('#token').checkVisibility()`)
	for want, err := range map[string]error{
		"t load the history: " + new(asof.TooOld).Error(): &asof.TooOld{},
		"t load the history: too few replicas": &coordinator.Error{Err: coordinator.ErrQuorumUnavailable,
			Detail: "too few replicas answer"},
	} {
		u.mu.Lock()
		u.err = err
		u.mu.Unlock()
		u.open("app/x")
		u.await(fmt.Sprintf(`all('#changes').join().includes(%q)`, want))
	}
	u.mu.Lock()
	u.err = &asof.TooOld{}
	u.mu.Unlock()
	u.open("")
	u.await(`all('#recent').join().includes('-history 0')`)
	u.click("#folder a")
	u.await(`all('#byline').join().startsWith('Written ')`)
	u.click("#delete")
	u.awaitText("This key has no history")
	u.press("Enter") // cancels
	u.click("#value .actions button")
	u.fill("textarea", faulty)
	u.click(".review")
	u.awaitText("This key has no history, so this can't be undone.")
}

func startBrowser(t *testing.T) *browser.Browser {
	t.Helper()
	tier.Need(t, tier.Installed(browser.Program, browser.Program))
	b, err := browser.Start(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := b.Close(); err != nil {
			t.Error(err)
		}
	})
	return b
}

// A user has a tab with the page of a gateway of its own.
type user struct {
	*fake
	t    *testing.T
	ctx  context.Context
	home string
	tab  *browser.Page
}

func newUser(t *testing.T, b *browser.Browser) *user {
	t.Helper()
	f, r := newFake(), httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	httpapi.MountKV(r, authz.NewStore(f), httpapi.Limits{MaxValue: 8 << 20, MaxInflight: 64 << 20})
	history.Mount(r, authz.NewStore(f), f, history.Options{Notes: f})
	r.Get("/v1/kv/", f.names)
	r.Get("/traffic", func(w http.ResponseWriter, _ *http.Request) error {
		return httpapi.JSON(w, http.StatusOK, map[string][]traffic.Point{
			"points": {{Requests: 20, Median: 0.0012, P99: 0.032}}})
	})
	u := userOf(t, b, r)
	u.fake = f
	return u
}

// userOf adds the page to r, and serves both to a user who has no fake.
func userOf(t *testing.T, b *browser.Browser, r *httpapi.Router) *user {
	t.Helper()
	syntaxcheck.Mount(r)
	if err := webui.Mount(r, webui.Options{}); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(r)
	t.Cleanup(server.Close)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	tab, err := b.Open(ctx, "about:blank")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := tab.Close(); err != nil { // it would keep polling
			t.Error(err)
		}
	})
	return &user{nil, t, ctx, server.URL, tab}
}

func (u *user) must(err error) {
	u.t.Helper()
	if err != nil {
		var shows string
		_ = u.tab.Run(u.t.Context(), `document.body.innerText`, &shows)
		u.t.Fatalf("%v; the page shows:\n%s", err, shows)
	}
}

func (u *user) open(key string) {
	u.t.Helper()
	u.must(u.tab.Go(u.ctx, u.home+"/?key="+key))
}

func (u *user) click(selector string) {
	u.t.Helper()
	u.await(fmt.Sprintf(`document.querySelector(%q)?.checkVisibility()`, selector))
	u.must(u.tab.Click(u.ctx, selector))
}

func (u *user) press(keys ...string) {
	u.t.Helper()
	for _, key := range keys {
		u.must(u.tab.Press(u.ctx, key))
	}
}

// await waits until a condition holds. In it, all(selector) has the texts of all such elements.
func (u *user) await(condition string) {
	u.t.Helper()
	u.must(u.tab.Wait(u.ctx, `(() => {
		const all = (selector) => Array.from(document.querySelectorAll(selector),
			(element) => element.innerText.trim());
		return `+condition+`;
	})()`))
}

func (u *user) put(key, value string) {
	u.t.Helper()
	_, err := u.PutIf(u.ctx, record.Record{Key: key, Type: "text/plain", Value: []byte(value)}, always)
	u.must(err)
}

func (u *user) delete(key string) {
	u.t.Helper()
	_, _, err := u.Delete(u.ctx, key)
	u.must(err)
}

func (u *user) holds(key, want string) {
	u.t.Helper()
	rec, err := u.Get(u.ctx, key, coordinator.ReadOptions{})
	u.must(err)
	if string(rec.Value) != want {
		u.t.Errorf("%s is %q, want %q", key, rec.Value, want)
	}
}
