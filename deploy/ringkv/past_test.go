package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// noon is now in the tests that play a gateway.
var noon = time.Date(2000, 1, 1, 12, 0, 0, 0, time.UTC)

// ago returns the version of a write so many minutes before noon.
func ago(minutes int) record.Version {
	at := record.At(noon.Add(-time.Duration(minutes) * time.Minute))
	return record.Version{HLC: at.HLC, Writer: 7}
}

// clusterNoon is now in the tests that have a cluster with a past.
var clusterNoon = inprocess.Epoch.AddDate(0, 0, 1)

// A write is what a client has done to a key, some minutes before clusterNoon.
type write struct {
	key     string
	minutes int
	deletes bool
	value   string
	kind    string // Content-Type
	flags   uint64
	ttl     time.Duration
}

// aDay is what happened to some keys until noon.
func aDay() []write {
	return []write{
		{key: "app/db/host", minutes: 90, value: "db1.internal"},
		{key: "app/db/host", minutes: 20, deletes: true},
		{key: "app/db/port", minutes: 200, value: "5432"},
		{key: "app/db/port", minutes: 18, value: "5433"},
		{key: "app/flag", minutes: 90, value: "on", kind: "text/plain"},
		{key: "app/flag", minutes: 7, value: "on", kind: "text/html"},
		{key: "app/new", minutes: 12, value: "x"},
		{key: "app/new", minutes: 11, value: "\x1b[31m"},
		{key: "app/same", minutes: 200, value: "same"},
		{key: "app/same", minutes: 15, value: "other"},
		{key: "app/same", minutes: 14, value: "same"},
		{key: "app/session", minutes: 62, value: "s", ttl: 12 * time.Minute}, // deleted when the node runs next, at 11:19:58
		{key: "app/short", minutes: 13, value: "x"},
		{key: "app/short", minutes: 12, deletes: true},
		{key: "app/still", minutes: 200, value: "still"},
		{key: "food", minutes: 12, value: "f"},
		{key: "twice", minutes: 90, value: "1"},
		{key: "twice", minutes: 40, value: "2"},
		{key: "twice", minutes: 30, value: "2"},
	}
}

// aDayOf is the part of aDay whose keys begin with one of the prefixes. It is quicker to replay.
func aDayOf(prefixes ...string) []write {
	return slices.DeleteFunc(aDay(), func(w write) bool {
		return !slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(w.key, prefix) })
	})
}

// withPast calls body at clusterNoon, with a cluster that has taken these writes, and keeps 100 minutes of history.
func withPast(t *testing.T, writes []write, body func(t *testing.T, c testCluster)) {
	t.Helper()
	inUTC(t)
	options := smallCluster
	options.NodeArgs = []string{"-history", "100m"}
	withCluster(t, options, func(t *testing.T, c testCluster) {
		slices.SortStableFunc(writes, func(a, b write) int { return b.minutes - a.minutes })
		for _, w := range writes {
			c.skipTo(w.minutes)
			c.write(w)
		}
		c.skipTo(0)
		body(t, c)
	})
}

// skipTo waits until so many minutes before clusterNoon. The programs are stopped for most of that time, since each idle
// minute would take a tenth of a second of CPU.
func (c testCluster) skipTo(minutes int) {
	const startUp = 3 * time.Second
	at := clusterNoon.Add(-time.Duration(minutes) * time.Minute)
	if time.Until(at) > startUp {
		c.Kill(c.t, "g1")
		c.Stop(c.t, "n1")
		time.Sleep(time.Until(at) - startUp)
		c.Start(c.t, "n1")
		c.Start(c.t, "g1")
	}
	time.Sleep(time.Until(at))
}

func (c testCluster) write(w write) {
	c.t.Helper()
	switch path := "/kv/" + escape(w.key); {
	case w.deletes:
		c.send("DELETE", path, "", nil)
	case w.flags != 0:
		c.put(fmt.Sprint("/v1", path, "?flags=", w.flags), "", []byte(w.value))
	case w.ttl != 0:
		c.put(fmt.Sprint(path, "?ttl=", w.ttl), w.kind, []byte(w.value))
	default:
		c.put(path, w.kind, []byte(w.value))
	}
}

// valueOf returns the value of a key, or "" if there is none.
func (c testCluster) valueOf(key string) string {
	c.t.Helper()
	r := c.Client.Get(c.t.Context(), c.addr, key)
	if r.Status != http.StatusOK && r.Status != http.StatusNotFound {
		c.t.Fatalf("get %s: %v", key, r)
	}
	return r.Value
}

// play runs a command, and returns what it prints and its error.
func (c testCluster) play(cmd command, args ...string) (out string, err error) {
	out, _, err = c.playOver(c.http.Transport, cmd, args...)
	return out, err
}

// playOver is play with something between the command and the cluster. It also returns how long the command took.
func (c testCluster) playOver(between http.RoundTripper, cmd command, args ...string) (string, time.Duration, error) {
	gateway, err := client.New(c.addr, "")
	if err != nil {
		c.t.Fatal(err)
	}
	gateway.HTTP.Transport = between
	return runAt(c.t.Context(), gateway, cmd, args)
}

// onTheSecond takes the few milliseconds that requests need out of the exact times in a text.
func onTheSecond(text string) string {
	return regexp.MustCompile(`\.00\d{5}Z`).ReplaceAllString(text, ".0000000Z")
}

// A badLink loses requests or responses.
type badLink struct {
	http.RoundTripper
	before func(r *http.Request) error // may keep a request from being sent
	after  func(r *http.Request) error // may break its response off at the end
}

func (l badLink) RoundTrip(r *http.Request) (*http.Response, error) {
	if l.before != nil {
		if err := l.before(r); err != nil {
			return nil, err
		}
	}
	resp, err := l.RoundTripper.RoundTrip(r)
	if err == nil && l.after != nil {
		if err := l.after(r); err != nil {
			resp.Body = struct {
				io.Reader
				io.Closer
			}{io.MultiReader(resp.Body, iotest.ErrReader(err)), resp.Body}
		}
	}
	return resp, err
}

// aLog is a gateway whose log has these lines, for what a cluster without ACLs or faults doesn't record.
func aLog(t *testing.T, lines ...map[string]any) script {
	return func(r *http.Request, _ string) (int, io.Reader) {
		if !strings.HasPrefix(r.URL.Path, "/log/") {
			return 200, strings.NewReader("{}")
		}
		var text bytes.Buffer
		for _, line := range lines {
			if err := json.NewEncoder(&text).Encode(line); err != nil {
				t.Error(err)
			}
		}
		return 200, &text
	}
}

func inUTC(t *testing.T) {
	local := time.Local
	time.Local = time.UTC
	t.Cleanup(func() { time.Local = local })
}

func TestMoments(t *testing.T) {
	now := time.Date(2026, 12, 24, 14, 5, 30, 0, time.FixedZone("CET", 3600))
	for text, want := range map[string]string{
		"14:05":                             "2026-12-24T13:05:00Z",
		"14:05:30":                          "2026-12-24T13:05:30Z",
		"09:00:01.25":                       "2026-12-24T08:00:01.25Z",
		"14:06":                             "write 2026-12-23T14:06:00+01:00",
		"25:00":                             "want a time such as",
		"1h":                                "2026-12-24T12:05:30Z",
		"-1h30m":                            "2026-12-24T11:35:30Z",
		"5m":                                "2026-12-24T13:00:30Z",
		"2d":                                "2026-12-22T13:05:30Z",
		"1766585031.5":                      "2025-12-24T14:03:51.5Z",
		"2026-12-24T14:05:00.5+01:00":       "2026-12-24T13:05:00.5Z",
		"2026-12-24T14:05:00":               "2026-12-24T13:05:00Z",
		"2026-12-23 23:59:49":               "2026-12-23T22:59:49Z",
		"2026-12-23 23:59":                  "2026-12-23T22:59:00Z",
		"2026-12-23T23:59":                  "2026-12-23T22:59:00Z",
		"2026-12-23":                        "2026-12-22T23:00:00Z",
		"2026-12-24 13:05:12 UTC":           "2026-12-24T13:05:12Z",
		"1798121100000":                     "milliseconds",
		"14.05":                             "want a time such as 14:05",
		"1405":                              "want a time such as 14:05",
		"0":                                 "want a time such as 14:05",
		"2":                                 "want a time such as 14:05, 1h", // of: 2 hours ago
		"000d13a2f0a1b000-0000000000000007": "000d13a2f0a1b000-0000000000000007",
		"yesterday":                         "want a time such as",
		"":                                  "want a time such as",
	} {
		v, err := parseTime(text, now, now.Location())
		got := v.Moment().Format(time.RFC3339Nano)
		if err != nil {
			got = err.Error()
		}
		if got != want && v.String() != want && (err == nil || !strings.Contains(got, want)) {
			t.Errorf("%q means %s, want %s", text, got, want)
		}
	}
	inUTC(t)
	again, err := parseTime(exactTime(ago(1)), now, nil)
	if err != nil || ago(1).After(again) || !(record.Version{HLC: ago(1).HLC + 1}).After(again) {
		t.Errorf("%s leads to %v (%v), want %v", exactTime(ago(1)), again, err, ago(1))
	}
}

func TestLogAndDiff(t *testing.T) {
	config := strings.Repeat("server_name example.com;\n", 4000) // which takes two pieces
	type example struct {
		name   string
		c      command
		args   string
		writes []write // in place of those of the day
		want   string
	}
	examples := []example{
		{"a key", logCommand, "app/db/host", nil,
			"2027-01-02T10:30:00.0000000Z	put	12	app/db/host	127.0.0.2	\"db1.internal\"\n" +
				"2027-01-02T11:40:00.0000000Z	delete	0	app/db/host	127.0.0.2	-\n"},
		{"a value from before the past is known", logCommand, "app/still", nil,
			"2027-01-02T08:40:00.0000000Z	put	5	app/still	127.0.0.2	\"still\"\n"},
		{"a folder", logCommand, "-since 19m app/", nil, "" +
			"2027-01-02T11:42:00.0000000Z	put	4	app/db/port	127.0.0.2	\"5433\"\n" +
			"2027-01-02T11:53:00.0000000Z	put	2	app/flag	127.0.0.2	\"on\" (text/html)\n" +
			"2027-01-02T11:48:00.0000000Z	put	1	app/new	127.0.0.2	\"x\"\n" +
			"2027-01-02T11:49:00.0000000Z	put	5	app/new	127.0.0.2	\"\\x1b[31m\"\n" +
			"2027-01-02T11:45:00.0000000Z	put	5	app/same	127.0.0.2	\"other\"\n" +
			"2027-01-02T11:46:00.0000000Z	put	4	app/same	127.0.0.2	\"same\"\n" +
			"2027-01-02T11:47:00.0000000Z	put	1	app/short	127.0.0.2	\"x\"\n" +
			"2027-01-02T11:48:00.0000000Z	delete	0	app/short	127.0.0.2	-\n"},
		{"an hour", diffCommand, "", nil, "" +
			"2027-01-02T11:40:00.0000000Z	app/db/host	\"db1.internal\"	-\n" +
			"2027-01-02T11:42:00.0000000Z	app/db/port	\"5432\"	\"5433\"\n" +
			"2027-01-02T11:53:00.0000000Z	app/flag	\"on\" (text/plain)	\"on\" (text/html)\n" +
			"2027-01-02T11:49:00.0000000Z	app/new	-	\"\\x1b[31m\"\n" +
			"2027-01-02T11:19:58.0000000Z	app/session	\"s\"	-\n" +
			"2027-01-02T11:48:00.0000000Z	food	-	\"f\"\n" +
			"2027-01-02T11:30:00.0000000Z	twice	\"1\"	\"2\"\n"},
		{"nothing has changed", diffCommand, "-since 1h app/still", nil, ""},
		{"long text", diffCommand, "-since 1h conf", []write{
			{key: "conf", minutes: 70, value: config},
			{key: "conf", minutes: 5, value: config[:80_000] + "é is new" + config[80_000:]}},
			"2027-01-02T11:55:00.0000000Z	conf	97.7 KiB …\"mple.com;\\nserver_name example.com;\\ns\"…	" +
				"97.7 KiB …\"mple.com;\\né is newserver_name exampl\"…\n"},
		{"only flags differ", diffCommand, "f", []write{{key: "f", minutes: 70, value: "1"},
			{key: "f", minutes: 5, value: "1", flags: 7}},
			"2027-01-02T11:55:00.0000000Z	f	\"1\" (flags 0)	\"1\" (flags 7)\n"},
		{"only flags differ, in the log", logCommand, "f", []write{
			{key: "f", minutes: 70, value: "1"},
			{key: "f", minutes: 5, value: "1", flags: 7}},
			"2027-01-02T10:50:00.0000000Z	put	1	f	127.0.0.2	\"1\"\n" +
				"2027-01-02T11:55:00.0000000Z	put	1	f	127.0.0.2	\"1\" (flags 7)\n"},
		{"bytes", diffCommand, "-since 1h b", []write{{key: "b", minutes: 70, value: ""},
			{key: "b", minutes: 5, value: "\xff\x00"}},
			"2027-01-02T11:55:00.0000000Z	b	\"\"	2 B \"\\xff\\x00\"\n"},
		{"odd names", logCommand, "-since 1h odd/", []write{
			{key: "odd//a b", minutes: 5, value: "1"},
			{key: "odd/%2F?#;+é\u202e", minutes: 5, value: "2"}},
			"2027-01-02T11:55:00.0000000Z	put	1	\"odd/%2F?#;+é\\u202e\"	127.0.0.2	\"2\"\n" +
				"2027-01-02T11:55:00.0000000Z	put	1	odd//a b	127.0.0.2	\"1\"\n"},
	}
	check := func(c testCluster, tt example) {
		out, err := c.play(tt.c, strings.Fields(tt.args)...)
		if err != nil || onTheSecond(out) != tt.want {
			c.t.Errorf("%s:\n%s%v\nwant\n%s", tt.name, out, err, tt.want)
		}
	}
	withPast(t, aDay(), func(_ *testing.T, c testCluster) {
		for _, tt := range examples {
			if tt.writes == nil {
				check(c, tt)
			}
		}
	})
	for _, tt := range examples {
		if tt.writes != nil {
			withPast(t, tt.writes, func(_ *testing.T, c testCluster) { check(c, tt) })
		}
	}
}

func TestLogAsJSON(t *testing.T) {
	withPast(t, []write{{key: "food", minutes: 12, value: "f"}}, func(t *testing.T, c testCluster) {
		version, err := record.ParseVersion(c.Client.Get(t.Context(), c.addr, "food").Version)
		if err != nil {
			t.Fatal(err)
		}
		c.expectExactly(0, fmt.Sprintf(`{"key":"food","time":%q,"change":"put","size":1,"version":"%v",`+
			`"by":{"client":"127.0.0.2","gateway":"g1-8001"}}`+"\n",
			version.Moment().Format(time.RFC3339Nano), version), "", "log", "-json", "food")
	})
}

// An election changes the lock of a key, and not its value.
func TestOnlyTheLockHasChanged(t *testing.T) {
	inUTC(t)
	withCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c testCluster) {
		session, _, err := c.ConsulClient(t, inprocess.ConsulAddress).Session().CreateNoChecks(nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		for i, query := range []string{"", "?acquire=" + session, "?release=" + session} {
			time.Sleep(time.Until(inprocess.Epoch.Add(time.Duration(1+i) * 10 * time.Second)))
			c.put("/v1/kv/leader"+query, "", []byte("a"))
		}
		const since = "2027-01-01T12:00:15Z"
		want := "2027-01-01T12:00:20.0000000Z	lock	1	leader	127.0.0.2	\"a\"\n" +
			"2027-01-01T12:00:30.0000000Z	unlock	1	leader	127.0.0.2	\"a\"\n"
		if out, err := c.play(logCommand, "-since", since, "leader"); err != nil || onTheSecond(out) != want {
			t.Errorf("log:\n%s%v\nwant\n%s", out, err, want)
		}
		c.expectExactly(0, "", "", "diff", "-since", since, "leader")
		c.expectExactly(0, "", "", "undo", "-yes", "-to", since, "leader")
	})
}

func TestLogNamesAuthors(t *testing.T) {
	inUTC(t)
	event := func(minutes int, change string, by client.Author) map[string]any {
		return map[string]any{"key": "w", "version": ago(minutes), "change": change, "value": "", "by": by}
	}
	out, _, err := play(t, logCommand, []string{"w"}, aLog(t,
		event(5, "put", client.Author{}),
		event(4, "put", client.Author{Client: "10.0.0.7", Accessor: "id", Description: "deploy-bot"}),
		event(3, "delete", client.Author{Client: "::1", Accessor: "id"}),
		event(2, "put", client.Author{Client: "\x1b[2J"}),
		event(1, "delete", client.Author{Client: "::1", Accessor: "id", Description: "\x1b[2J\t\n\u202e" + strings.Repeat("é", 9000)})))
	want := "2000-01-01T11:55:00.0000000Z	put	0	w	-	\"\"\n" +
		"2000-01-01T11:56:00.0000000Z	put	0	w	deploy-bot, 10.0.0.7	\"\"\n" +
		"2000-01-01T11:57:00.0000000Z	delete	0	w	id, ::1	-\n" +
		"2000-01-01T11:58:00.0000000Z	put	0	w	\"\\x1b[2J\"	\"\"\n" +
		"2000-01-01T11:59:00.0000000Z	delete	0	w	\"\\x1b[2J\\t\\n\\u202e" + strings.Repeat("é", 32) +
		"…\", ::1	-\n"
	if err != nil || out != want {
		t.Errorf("log prints\n%s%v\nwant\n%s", out, err, want)
	}
}

func TestAValueCannotBeRead(t *testing.T) {
	withPast(t, append(aDayOf("app/db/"), write{key: "app/db/port", minutes: 3, value: strings.Repeat("5", 8001)}), func(t *testing.T, c testCluster) {
		link := badLink{RoundTripper: c.http.Transport, before: func(r *http.Request) error {
			if strings.Contains(r.URL.Path, "/kv/app/db/port") {
				return io.ErrUnexpectedEOF
			}
			return nil
		}}
		for _, cmd := range []command{logCommand, diffCommand} {
			out, took, err := c.playOver(link, cmd, "app/db/")
			if err == nil || !strings.HasPrefix(err.Error(), "app/db/port: no gateway") || took > time.Minute ||
				!strings.Contains(out, "app/db/host") {
				t.Errorf("%s prints\n%s%v after %v, want an error that names the key", cmd.name,
					out, err, took)
			}
		}
	})
}

// undoAnHour is an undo of the last hour that ends with interrupt, as by Ctrl-C. The answer of a person may take a while.
func undoAnHour(interrupt context.Context, keyByKey bool, answer func() error) command {
	return command{run: func(_ context.Context, c call) error {
		c.patch = true
		u := newUndoRun(c, new(flag.FlagSet), record.At(time.Now().Add(-time.Hour)), plan.VersionRange{}, new(authorFilter))
		u.KeyByKey = keyByKey
		return u.run(interrupt, func(context.Context, string) error { return answer() })
	}}
}

var diffLine = regexp.MustCompile(`(?m)^    .*\n`)

// withoutDiffs returns the output of -p without the lines below its rows.
func withoutDiffs(out string) string { return diffLine.ReplaceAllString(out, "") }

func yes() error { return nil }

func TestUndo(t *testing.T) {
	const plan = "app/db/host	bring back	deleted 11:40:00	\"db1.internal\"\n" +
		"app/db/port	put back	changed 11:42:00	\"5432\", is \"5433\" now	by 127.0.0.2\n"
	for _, tt := range []struct {
		name, key string
		keyByKey  bool
		meanwhile *write // while a person thinks
		answer    error
		want, err string
		now       string // what the keys hold
	}{
		{name: "a folder", key: "app/db/", want: plan + "2 of 2 keys changed\n",
			now: "db1.internal 5432"},
		{name: "a folder, key by key", key: "app/db/", keyByKey: true, want: plan + "2 of 2 keys changed\n",
			now: "db1.internal 5432"},
		{name: "somebody else, in one step", key: "app/db/", meanwhile: &write{key: "app/db/port", value: "5434"},
			want: plan + "app/db/port stays: somebody changed it at 12:00:00\n0 of 2 keys changed\n", err: "undo again", now: " 5434"},
		{name: "no", key: "app/db/", answer: errors.New("the answer was no"), want: plan,
			err: "nothing was changed: the answer was no", now: " 5433"},
		{name: "somebody else", key: "app/db/", keyByKey: true, meanwhile: &write{key: "app/db/port", value: "5434"},
			want: plan + "app/db/port stays: somebody changed it at 12:00:00\n1 of 2 keys changed\n",
			err:  "exit status 1", now: "db1.internal 5434"},
		{name: "somebody deletes", key: "app/db/port", meanwhile: &write{key: "app/db/port", deletes: true},
			want: plan[strings.Index(plan, "app/db/port"):] +
				"app/db/port stays: somebody deleted it\n0 of 1 key changed\n", err: "exit status 1", now: " "},
		{name: "a ttl that is over", key: "app/session",
			want: "app/session	leave alone	its ttl is over	\"s\"\n", err: "exit status 1"},
		{name: "a new key", key: "app/new", want: "app/new	delete	created 11:48:00	\"\\x1b[31m\"	by 127.0.0.2\n" +
			"1 of 1 key changed\n"},
		{name: "the same value twice", key: "twice",
			want: "twice	put back	changed 11:30:00	\"1\", is \"2\" now	by 127.0.0.2\n1 of 1 key changed\n"},
		{name: "nothing to do", key: "app/still"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withPast(t, aDayOf("app/db/", tt.key), func(t *testing.T, c testCluster) {
				out, err := c.play(undoAnHour(t.Context(), tt.keyByKey, func() error {
					if tt.meanwhile != nil {
						c.write(*tt.meanwhile)
					}
					return tt.answer
				}), tt.key)
				if withoutDiffs(out) != tt.want || (err == nil) != (tt.err == "") || !strings.Contains(fmt.Sprint(err), tt.err) {
					t.Errorf("undo prints\n%s%v\nwant\n%s%s", out, err, tt.want, tt.err)
				}
				if now := c.valueOf("app/db/host") + " " + c.valueOf("app/db/port"); tt.now != "" && now != tt.now {
					t.Errorf("the keys hold %q, want %q", now, tt.now)
				}
			})
		})
	}
	withPast(t, aDayOf("app/db/"), func(t *testing.T, c testCluster) {
		out, err := c.play(undoCommand, "-p", "-to", "1h", "app/db/")
		if withoutDiffs(out) != plan || err == nil || !strings.Contains(err.Error(), "Add -yes") {
			t.Errorf("without a terminal: %s%v", out, err)
		}
	})
}

// A repair stores a value again, with a later version. The value's ETag stays, and is what an undo must expect.
func TestUndoOfAValueThatWasStoredAgain(t *testing.T) {
	inUTC(t)
	hints(t)
	history := aLog(t,
		map[string]any{"key": "twice", "version": ago(90), "change": "put", "size": 1, "value": "1"},
		map[string]any{"key": "twice", "version": ago(40), "change": "put", "size": 1, "value": "2"},
		map[string]any{"key": "twice", "version": ago(30), "change": "put", "size": 1, "value": "2", "known": ago(40)})
	out, _, err := play(t, undoCommand, []string{"-yes", "-to", "1h", "twice"}, func(r *http.Request, body string) (int, io.Reader) {
		if r.Method == "POST" && strings.Replace(r.Header.Get("If-Match"), "-raw", "", 1) != `"`+ago(40).String()+`"` {
			return 412, strings.NewReader(`{"error":"precondition_failed"}`)
		}
		return history(r, body)
	})
	if want := "twice	put back	changed 11:30:00	(not shown)\n1 of 1 key changed\n"; err != nil || out != want {
		t.Errorf("undo prints\n%s%v\nwant\n%s", out, err, want)
	}
}

// The plans in the documents are what the program prints, but for the times and the address.
func TestTheDocumentsShowAPlan(t *testing.T) {
	var out string
	withPast(t, []write{
		{key: "app/db/host", minutes: 90, value: "db1.internal"},
		{key: "app/db/host", minutes: 20, deletes: true},
		{key: "app/db/port", minutes: 90, value: "5432"},
		{key: "app/db/port", minutes: 20, value: "5433"},
		{key: "app/greeting", minutes: 90, value: "hello"},
		{key: "app/greeting", minutes: 20, deletes: true},
		{key: "app/new", minutes: 20, value: "x"},
	}, func(t *testing.T, c testCluster) { out = c.expect(0, "", "undo", "-yes", "-p", "-to", "1h", "app/") })
	clocks, gaps := regexp.MustCompile(`\d\d:\d\d:\d\d`), regexp.MustCompile(`\t|  +`)
	plain := func(row string) string {
		return gaps.ReplaceAllString(clocks.ReplaceAllString(strings.TrimSpace(row), "TIME"), "|")
	}
	var want []string
	for row := range strings.Lines(out) {
		want = append(want, plain(strings.Replace(row, "by 127.0.0.2", "by 10.0.3.9", 1)))
	}
	row := regexp.MustCompile(`(?m)^    app/\S+  +(put back|bring back|delete)  .*$`)
	for file, rows := range map[string]int{"../../README.md": 1, "../docs/history.md": 3} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		shown := row.FindAllString(string(text), -1)
		if len(shown) != rows {
			t.Errorf("%s shows %d rows of a plan, want %d", file, len(shown), rows)
		}
		for _, line := range shown {
			if !slices.Contains(want, plain(line)) {
				t.Errorf("%s shows %q; the program prints %q", file, line, want)
			}
		}
	}
}

func TestUndoAllKeys(t *testing.T) {
	for args, want := range map[string]string{
		"-to 1h -all -yes":      "exit status 1", // a ttl is over
		"-to 1h -yes":           "write ringkv undo -all -to 14:05",
		"-to 1h -all -yes app/": "leave out KEY",
		"-all -yes":             "say when",
	} {
		withPast(t, aDayOf("app/session", "app/new", "food"), func(t *testing.T, c testCluster) {
			out, err := c.play(undoCommand, strings.Fields(args)...)
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %s", args, err, want)
			}
			undone := c.valueOf("food") == ""
			if all := want == "exit status 1"; undone != all {
				t.Errorf("%s: undone is %v, want %v\n%s", args, undone, all, out)
			}
		})
	}
	withPast(t, nil, func(t *testing.T, c testCluster) {
		_, err := c.play(undoCommand, "-to", "1h", "-yes", "")
		if err == nil || !strings.Contains(err.Error(), "-all") {
			t.Errorf("an empty name: %v, want a refusal that names -all", err)
		}
	})
}

func TestAYoungCluster(t *testing.T) {
	inUTC(t)
	withCluster(t, smallCluster, func(t *testing.T, c testCluster) {
		time.Sleep(time.Until(inprocess.Epoch.Add(10 * time.Second)))
		c.write(write{key: "food", value: "f"})
		time.Sleep(time.Second)
		// The history begins 5 s before the first start, which is how far clocks may differ.
		_, err := c.play(undoCommand, "-to", "1h", "food")
		if err == nil || !strings.Contains(err.Error(), "11:59:56 or a later time") {
			t.Errorf("undo: %v, want a time to name", err)
		}
		for _, args := range []string{"food", "-since 1h food"} {
			out, err := c.play(diffCommand, strings.Fields(args)...)
			if want := "2027-01-01T12:00:10.0000000Z	food	-	\"f\"\n"; err != nil || onTheSecond(out) != want {
				t.Errorf("diff %s: %s%v, want %s", args, out, err, want)
			}
		}
	})
}

func TestTheOtherFlag(t *testing.T) {
	for args, want := range map[string]string{
		"undo -since 1h app/": "use -to", "diff -to 1h app/": "use -since", "log -to 1h": "use -since",
		"du -to 1h": "not defined: -to",
	} {
		if _, err := start(strings.Fields(args), io.Discard); err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", args, err, want)
		}
	}
}

func TestNothingHasChanged(t *testing.T) {
	since := record.At(time.Now())
	for name, want := range map[string]string{
		"":     "no changes since " + timeWithZone(since),
		"app/": "no changes to app/ since " + timeWithZone(since),
		"app":  "no changes to app since " + timeWithZone(since) + ". If it is a folder, add a slash: app/",
	} {
		if got := (call{args: []string{name}}).unchanged(since); got != want {
			t.Errorf("%q: %s, want %s", name, got, want)
		}
	}
}

// storeMany gives each step-th of 1000 keys a value.
func (c testCluster) storeMany(step int, value string) {
	var lines strings.Builder
	for i := 0; i < 1000; i += step {
		fmt.Fprintf(&lines, `{"key":"many/%04d","value":%q}`+"\n", i, value)
	}
	pipeIn(c.t, lines.String())
	c.expect(0, fmt.Sprint(1000/step, " keys stored"), "import", "-replace")
}

func TestUndoInTrouble(t *testing.T) {
	tier.CI(t)
	isUndo := func(r *http.Request) bool {
		return strings.HasPrefix(r.URL.Path, "/undo/") && !r.URL.Query().Has("dry-run")
	}
	var asked atomic.Int32
	var stop context.CancelFunc // what Ctrl-C does
	for _, tt := range []struct {
		name          string
		before, after func(r *http.Request) error
		rows          int    // of the plan
		err           string // empty for none
		changed       int
	}{
		{name: "none", rows: 500, changed: 500},
		{name: "the list breaks off", after: func(r *http.Request) error {
			if strings.HasPrefix(r.URL.Path, "/log/") {
				return io.ErrUnexpectedEOF
			}
			return nil
		}, err: "nothing was changed: the response breaks off: unexpected EOF"},
		{name: "answers are lost", after: func(r *http.Request) error {
			if isUndo(r) && asked.Add(1)%100 == 1 {
				return io.ErrUnexpectedEOF
			}
			return nil
		}, rows: 500, changed: 500},
		{name: "the gateway stops", before: func(r *http.Request) error {
			if isUndo(r) && asked.Add(1) > 250 {
				return io.ErrUnexpectedEOF
			}
			return nil
		}, rows: 500, changed: 250, err: ": many/0"},
		{name: "Ctrl-C", before: func(r *http.Request) error {
			if isUndo(r) && asked.Add(1) == 242 {
				stop()
			}
			return r.Context().Err() // what is under way isn't cut off
		}, rows: 500, changed: 242, err: "context canceled. Undo again to go on"},
	} {
		withCluster(t, smallCluster, func(t *testing.T, c testCluster) {
			c.skipTo(90)
			c.storeMany(1, "old")
			c.skipTo(9)
			c.storeMany(2, "new")
			c.skipTo(0)
			asked.Store(0)
			var interrupt context.Context
			interrupt, stop = context.WithCancel(t.Context())
			defer stop()
			link := withoutBatches{badLink{c.http.Transport, tt.before, tt.after}} // the rows count requests as keys
			out, _, err := c.playOver(link, undoAnHour(interrupt, true, yes), "many/")
			if rows := strings.Count(out, "put back"); rows != tt.rows || (err == nil) != (tt.err == "") ||
				err != nil && !strings.Contains(err.Error(), tt.err) {
				t.Errorf("%s: %d rows, %v, want %d, %s", tt.name, rows, err, tt.rows, tt.err)
			}
			n := strings.Count(c.expect(0, "", "export", "many/"), `"value":"old"`) - 500
			if n < tt.changed || n >= tt.changed+client.Concurrency { // others were under way
				t.Errorf("%s: %d keys were changed, want %d", tt.name, n, tt.changed)
			}
			says := fmt.Sprintf("%d of 500 keys", n)
			if n > 0 && !strings.Contains(out+fmt.Sprint(err), says) {
				t.Errorf("%s: %v, want %s", tt.name, err, says)
			}
		})
	}
}
