package historycmd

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

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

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
func aLog(t *testing.T, lines ...map[string]any) clitest.Script {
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
		v, err := cli.ParseTime(text, now, now.Location())
		got := v.Moment().Format(time.RFC3339Nano)
		if err != nil {
			got = err.Error()
		}
		if got != want && v.String() != want && (err == nil || !strings.Contains(got, want)) {
			t.Errorf("%q means %s, want %s", text, got, want)
		}
	}
	clitest.InUTC(t)
	again, err := cli.ParseTime(exactTime(clitest.Ago(1)), now, nil)
	if err != nil || clitest.Ago(1).After(again) || !(record.Version{HLC: clitest.Ago(1).HLC + 1}).After(again) {
		t.Errorf("%s leads to %v (%v), want %v", exactTime(clitest.Ago(1)), again, err, clitest.Ago(1))
	}
}

func TestLogAndDiff(t *testing.T) {
	clitest.Serial(t)
	config := strings.Repeat("server_name example.com;\n", 4000) // which takes two pieces
	type example struct {
		name   string
		c      cli.Command
		args   string
		writes []clitest.PastWrite // in place of those of the day
		want   string
	}
	examples := []example{
		{"a key", Log, "app/db/host", nil,
			"2027-01-02T10:30:00.0000000Z	put	12	app/db/host	127.0.0.2	\"db1.internal\"\n" +
				"2027-01-02T11:40:00.0000000Z	delete	0	app/db/host	127.0.0.2	-\n"},
		{"a value from before the past is known", Log, "app/still", nil,
			"2027-01-02T08:40:00.0000000Z	put	5	app/still	127.0.0.2	\"still\"\n"},
		{"a folder", Log, "-since 19m app/", nil, "" +
			"2027-01-02T11:42:00.0000000Z	put	4	app/db/port	127.0.0.2	\"5433\"\n" +
			"2027-01-02T11:53:00.0000000Z	put	2	app/flag	127.0.0.2	\"on\" (text/html)\n" +
			"2027-01-02T11:48:00.0000000Z	put	1	app/new	127.0.0.2	\"x\"\n" +
			"2027-01-02T11:49:00.0000000Z	put	5	app/new	127.0.0.2	\"\\x1b[31m\"\n" +
			"2027-01-02T11:45:00.0000000Z	put	5	app/same	127.0.0.2	\"other\"\n" +
			"2027-01-02T11:46:00.0000000Z	put	4	app/same	127.0.0.2	\"same\"\n" +
			"2027-01-02T11:47:00.0000000Z	put	1	app/short	127.0.0.2	\"x\"\n" +
			"2027-01-02T11:48:00.0000000Z	delete	0	app/short	127.0.0.2	-\n"},
		{"an hour", Diff, "", nil, "" +
			"2027-01-02T11:40:00.0000000Z	app/db/host	\"db1.internal\"	-\n" +
			"2027-01-02T11:42:00.0000000Z	app/db/port	\"5432\"	\"5433\"\n" +
			"2027-01-02T11:53:00.0000000Z	app/flag	\"on\" (text/plain)	\"on\" (text/html)\n" +
			"2027-01-02T11:49:00.0000000Z	app/new	-	\"\\x1b[31m\"\n" +
			"2027-01-02T11:19:58.0000000Z	app/session	\"s\"	-\n" +
			"2027-01-02T11:48:00.0000000Z	food	-	\"f\"\n" +
			"2027-01-02T11:30:00.0000000Z	twice	\"1\"	\"2\"\n"},
		{"nothing has changed", Diff, "-since 1h app/still", nil, ""},
		{"long text", Diff, "-since 1h conf", []clitest.PastWrite{
			{Key: "conf", Minutes: 70, Value: config},
			{Key: "conf", Minutes: 5, Value: config[:80_000] + "é is new" + config[80_000:]}},
			"2027-01-02T11:55:00.0000000Z	conf	98 KiB …\"mple.com;\\nserver_name example.com;\\ns\"…	" +
				"98 KiB …\"mple.com;\\né is newserver_name exampl\"…\n"},
		{"only flags differ", Diff, "f", []clitest.PastWrite{{Key: "f", Minutes: 70, Value: "1"},
			{Key: "f", Minutes: 5, Value: "1", Flags: 7}},
			"2027-01-02T11:55:00.0000000Z	f	\"1\" (flags 0)	\"1\" (flags 7)\n"},
		{"only flags differ, in the log", Log, "f", []clitest.PastWrite{
			{Key: "f", Minutes: 70, Value: "1"},
			{Key: "f", Minutes: 5, Value: "1", Flags: 7}},
			"2027-01-02T10:50:00.0000000Z	put	1	f	127.0.0.2	\"1\"\n" +
				"2027-01-02T11:55:00.0000000Z	put	1	f	127.0.0.2	\"1\" (flags 7)\n"},
		{"bytes", Diff, "-since 1h b", []clitest.PastWrite{{Key: "b", Minutes: 70, Value: ""},
			{Key: "b", Minutes: 5, Value: "\xff\x00"}},
			"2027-01-02T11:55:00.0000000Z	b	\"\"	2 B \"\\xff\\x00\"\n"},
		{"odd names", Log, "-since 1h odd/", []clitest.PastWrite{
			{Key: "odd//a b", Minutes: 5, Value: "1"},
			{Key: "odd/%2F?#;+é\u202e", Minutes: 5, Value: "2"}},
			"2027-01-02T11:55:00.0000000Z	put	1	\"odd/%2F?#;+é\\u202e\"	127.0.0.2	\"2\"\n" +
				"2027-01-02T11:55:00.0000000Z	put	1	odd//a b	127.0.0.2	\"1\"\n"},
	}
	check := func(c clitest.Cluster, tt example) {
		out, err := c.Play(tt.c, strings.Fields(tt.args)...)
		if err != nil || onTheSecond(out) != tt.want {
			c.T.Errorf("%s:\n%s%v\nwant\n%s", tt.name, out, err, tt.want)
		}
	}
	clitest.WithPast(t, clitest.ADay(), func(_ *testing.T, c clitest.Cluster) {
		for _, tt := range examples {
			if tt.writes == nil {
				check(c, tt)
			}
		}
	})
	for _, tt := range examples {
		if tt.writes != nil {
			clitest.WithPast(t, tt.writes, func(_ *testing.T, c clitest.Cluster) { check(c, tt) })
		}
	}
}

func TestLogAsJSON(t *testing.T) {
	clitest.Serial(t)
	clitest.WithPast(t, []clitest.PastWrite{{Key: "food", Minutes: 12, Value: "f"}}, func(t *testing.T, c clitest.Cluster) {
		version, err := record.ParseVersion(c.Client.Get(t.Context(), c.Addr, "food").Version)
		if err != nil {
			t.Fatal(err)
		}
		c.ExpectExactly(0, fmt.Sprintf(`{"key":"food","time":%q,"change":"put","size":1,"version":"%v",`+
			`"by":{"client":"127.0.0.2","gateway":"g1-8001"}}`+"\n",
			version.Moment().Format(time.RFC3339Nano), version), "", "log", "-json", "food")
	})
}

// An election changes the lock of a key, and not its value.
func TestOnlyTheLockHasChanged(t *testing.T) {
	clitest.Serial(t)
	clitest.InUTC(t)
	clitest.WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c clitest.Cluster) {
		session, _, err := c.ConsulClient(t, inprocess.ConsulAddress).Session().CreateNoChecks(nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		for i, query := range []string{"", "?acquire=" + session, "?release=" + session} {
			time.Sleep(time.Until(inprocess.Epoch.Add(time.Duration(1+i) * 10 * time.Second)))
			c.Put("/v1/kv/leader"+query, "", []byte("a"))
		}
		const since = "2027-01-01T12:00:15Z"
		want := "2027-01-01T12:00:20.0000000Z	lock	1	leader	127.0.0.2	\"a\"\n" +
			"2027-01-01T12:00:30.0000000Z	unlock	1	leader	127.0.0.2	\"a\"\n"
		if out, err := c.Play(Log, "-since", since, "leader"); err != nil || onTheSecond(out) != want {
			t.Errorf("log:\n%s%v\nwant\n%s", out, err, want)
		}
		c.ExpectExactly(0, "", "", "diff", "-since", since, "leader")
		c.ExpectExactly(0, "", "", "undo", "-yes", "-to", since, "leader")
	})
}

func TestLogNamesAuthors(t *testing.T) {
	clitest.InUTC(t)
	event := func(minutes int, change string, by client.Author) map[string]any {
		return map[string]any{"key": "w", "version": clitest.Ago(minutes), "change": change, "value": "", "by": by}
	}
	out, _, err := clitest.Play(t, Log, []string{"w"}, aLog(t,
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
	clitest.Serial(t)
	clitest.WithPast(t, append(clitest.ADayOf("app/db/"),
		clitest.PastWrite{Key: "app/db/port", Minutes: 3, Value: strings.Repeat("5", 8001)}), func(t *testing.T, c clitest.Cluster) {
		link := badLink{RoundTripper: c.HTTP.Transport, before: func(r *http.Request) error {
			if strings.Contains(r.URL.Path, "/kv/app/db/port") {
				return io.ErrUnexpectedEOF
			}
			return nil
		}}
		for _, cmd := range []cli.Command{Log, Diff} {
			out, took, err := c.PlayOver(link, cmd, "app/db/")
			if err == nil || !strings.HasPrefix(err.Error(), "app/db/port: no gateway") || took > time.Minute ||
				!strings.Contains(out, "app/db/host") {
				t.Errorf("%s prints\n%s%v after %v, want an error that names the key", cmd.Name,
					out, err, took)
			}
		}
	})
}

// undoAnHour is an undo of the last hour that ends with interrupt, as by Ctrl-C. The answer of a person may take a while.
func undoAnHour(interrupt context.Context, keyByKey bool, answer func() error) cli.Command {
	return cli.Command{Run: func(_ context.Context, c cli.Call) error {
		c.Patch = true
		u := newUndoRun(c, &cli.Flags{FlagSet: new(flag.FlagSet)}, record.At(time.Now().Add(-time.Hour)), plan.VersionRange{},
			new(authorFilter))
		u.KeyByKey = keyByKey
		return u.run(interrupt, func(context.Context, string) error { return answer() })
	}}
}

func yes() error { return nil }

func TestUndo(t *testing.T) {
	clitest.Serial(t)
	const plan = "app/db/host	bring back	deleted 11:40:00	\"db1.internal\"\n" +
		"app/db/port	put back	changed 11:42:00	\"5432\", is \"5433\" now	by 127.0.0.2\n"
	for _, tt := range []struct {
		name, key string
		keyByKey  bool
		meanwhile *clitest.PastWrite // while a person thinks
		answer    error
		want, err string
		now       string // what the keys hold
	}{
		{name: "a folder", key: "app/db/", want: plan + "2 of 2 keys changed\n",
			now: "db1.internal 5432"},
		{name: "a folder, key by key", key: "app/db/", keyByKey: true, want: plan + "2 of 2 keys changed\n",
			now: "db1.internal 5432"},
		{name: "somebody else, in one step", key: "app/db/", meanwhile: &clitest.PastWrite{Key: "app/db/port", Value: "5434"},
			want: plan + "app/db/port stays: somebody changed it at 12:00:00\n0 of 2 keys changed\n", err: "undo again", now: " 5434"},
		{name: "no", key: "app/db/", answer: errors.New("the answer was no"), want: plan,
			err: "nothing was changed: the answer was no", now: " 5433"},
		{name: "somebody else", key: "app/db/", keyByKey: true, meanwhile: &clitest.PastWrite{Key: "app/db/port", Value: "5434"},
			want: plan + "app/db/port stays: somebody changed it at 12:00:00\n1 of 2 keys changed\n",
			err:  "exit status 1", now: "db1.internal 5434"},
		{name: "somebody deletes", key: "app/db/port", meanwhile: &clitest.PastWrite{Key: "app/db/port", Deletes: true},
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
			clitest.WithPast(t, clitest.ADayOf("app/db/", tt.key), func(t *testing.T, c clitest.Cluster) {
				out, err := c.Play(undoAnHour(t.Context(), tt.keyByKey, func() error {
					if tt.meanwhile != nil {
						c.Write(*tt.meanwhile)
					}
					return tt.answer
				}), tt.key)
				if clitest.WithoutDiffs(out) != tt.want || (err == nil) != (tt.err == "") || !strings.Contains(fmt.Sprint(err), tt.err) {
					t.Errorf("undo prints\n%s%v\nwant\n%s%s", out, err, tt.want, tt.err)
				}
				if now := c.ValueOf("app/db/host") + " " + c.ValueOf("app/db/port"); tt.now != "" && now != tt.now {
					t.Errorf("the keys hold %q, want %q", now, tt.now)
				}
			})
		})
	}
	clitest.WithPast(t, clitest.ADayOf("app/db/"), func(t *testing.T, c clitest.Cluster) {
		out, err := c.Play(Undo, "-p", "-to", "1h", "app/db/")
		if clitest.WithoutDiffs(out) != plan || err == nil || !strings.Contains(err.Error(), "Add -yes") {
			t.Errorf("without a terminal: %s%v", out, err)
		}
	})
}

// A repair stores a value again, with a later version. The value's ETag stays, and is what an undo must expect.
func TestUndoOfAValueThatWasStoredAgain(t *testing.T) {
	clitest.InUTC(t)
	clitest.Hints(t)
	history := aLog(t,
		map[string]any{"key": "twice", "version": clitest.Ago(90), "change": "put", "size": 1, "value": "1"},
		map[string]any{"key": "twice", "version": clitest.Ago(40), "change": "put", "size": 1, "value": "2"},
		map[string]any{"key": "twice", "version": clitest.Ago(30), "change": "put", "size": 1, "value": "2", "known": clitest.Ago(40)})
	out, _, err := clitest.Play(t, Undo, []string{"-yes", "-to", "1h", "twice"}, func(r *http.Request, body string) (int, io.Reader) {
		if r.Method == "POST" && strings.Replace(r.Header.Get("If-Match"), "-raw", "", 1) != `"`+clitest.Ago(40).String()+`"` {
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
	clitest.Serial(t)
	var out string
	clitest.WithPast(t, []clitest.PastWrite{
		{Key: "app/db/host", Minutes: 90, Value: "db1.internal"},
		{Key: "app/db/host", Minutes: 20, Deletes: true},
		{Key: "app/db/port", Minutes: 90, Value: "5432"},
		{Key: "app/db/port", Minutes: 20, Value: "5433"},
		{Key: "app/greeting", Minutes: 90, Value: "hello"},
		{Key: "app/greeting", Minutes: 20, Deletes: true},
		{Key: "app/new", Minutes: 20, Value: "x"},
	}, func(t *testing.T, c clitest.Cluster) {
		out = c.Expect(0, "", "undo", "-yes", "-p", "-to", "1h", "app/")
	})
	clocks, gaps := regexp.MustCompile(`\d\d:\d\d:\d\d`), regexp.MustCompile(`\t|  +`)
	plain := func(row string) string {
		return gaps.ReplaceAllString(clocks.ReplaceAllString(strings.TrimSpace(row), "TIME"), "|")
	}
	var want []string
	for row := range strings.Lines(out) {
		want = append(want, plain(strings.Replace(row, "by 127.0.0.2", "by 10.0.3.9", 1)))
	}
	row := regexp.MustCompile(`(?m)^    app/\S+  +(put back|bring back|delete)  .*$`)
	for file, rows := range map[string]int{"../../../README.md": 1, "../../docs/history.md": 3} {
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
	clitest.Serial(t)
	for args, want := range map[string]string{
		"-to 1h -all -yes":      "exit status 1", // a ttl is over
		"-to 1h -yes":           "write ringkv undo -all -to 14:05",
		"-to 1h -all -yes app/": "leave out KEY",
		"-all -yes":             "say when",
	} {
		clitest.WithPast(t, clitest.ADayOf("app/session", "app/new", "food"), func(t *testing.T, c clitest.Cluster) {
			out, err := c.Play(Undo, strings.Fields(args)...)
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %s", args, err, want)
			}
			undone := c.ValueOf("food") == ""
			if all := want == "exit status 1"; undone != all {
				t.Errorf("%s: undone is %v, want %v\n%s", args, undone, all, out)
			}
		})
	}
	clitest.WithPast(t, nil, func(t *testing.T, c clitest.Cluster) {
		_, err := c.Play(Undo, "-to", "1h", "-yes", "")
		if err == nil || !strings.Contains(err.Error(), "-all") {
			t.Errorf("an empty name: %v, want a refusal that names -all", err)
		}
	})
}

func TestAYoungCluster(t *testing.T) {
	clitest.Serial(t)
	clitest.InUTC(t)
	clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, c clitest.Cluster) {
		time.Sleep(time.Until(inprocess.Epoch.Add(10 * time.Second)))
		c.Write(clitest.PastWrite{Key: "food", Value: "f"})
		time.Sleep(time.Second)
		// The history begins 5 s before the first start, which is how far clocks may differ.
		_, err := c.Play(Undo, "-to", "1h", "food")
		if err == nil || !strings.Contains(err.Error(), "11:59:56 or a later time") {
			t.Errorf("undo: %v, want a time to name", err)
		}
		for _, args := range []string{"food", "-since 1h food"} {
			out, err := c.Play(Diff, strings.Fields(args)...)
			if want := "2027-01-01T12:00:10.0000000Z	food	-	\"f\"\n"; err != nil || onTheSecond(out) != want {
				t.Errorf("diff %s: %s%v, want %s", args, out, err, want)
			}
		}
	})
}

func TestNothingHasChanged(t *testing.T) {
	since := record.At(time.Now())
	for name, want := range map[string]string{
		"":     "no changes since " + cli.TimeWithZone(since),
		"app/": "no changes to app/ since " + cli.TimeWithZone(since),
		"app":  "no changes to app since " + cli.TimeWithZone(since) + ". If it is a folder, add a slash: app/",
	} {
		if got := unchanged((cli.Call{Args: []string{name}}), since); got != want {
			t.Errorf("%q: %s, want %s", name, got, want)
		}
	}
}

// storeMany gives each step-th of 1000 keys a value.
func storeMany(c clitest.Cluster, step int, value string) {
	var lines strings.Builder
	for i := 0; i < 1000; i += step {
		fmt.Fprintf(&lines, `{"key":"many/%04d","value":%q}`+"\n", i, value)
	}
	clitest.PipeIn(c.T, lines.String())
	c.Expect(0, fmt.Sprint(1000/step, " keys stored"), "import", "-replace")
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
		clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, c clitest.Cluster) {
			c.SkipTo(90)
			storeMany(c, 1, "old")
			c.SkipTo(9)
			storeMany(c, 2, "new")
			c.SkipTo(0)
			asked.Store(0)
			var interrupt context.Context
			interrupt, stop = context.WithCancel(t.Context())
			defer stop()
			link := clitest.WithoutBatches{RoundTripper: badLink{c.HTTP.Transport, tt.before,
				tt.after}} // the rows count requests as keys
			out, _, err := c.PlayOver(link, undoAnHour(interrupt, true, yes), "many/")
			if rows := strings.Count(out, "put back"); rows != tt.rows || (err == nil) != (tt.err == "") ||
				(err != nil && !strings.Contains(err.Error(), tt.err)) {
				t.Errorf("%s: %d rows, %v, want %d, %s", tt.name, rows, err, tt.rows, tt.err)
			}
			n := strings.Count(c.Expect(0, "", "export", "many/"), `"value":"old"`) - 500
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

// An empty result is a success only if the name exists.
func TestNamesInTheHistory(t *testing.T) {
	clitest.Serial(t)
	clitest.WithPast(t, clitest.ADay(), func(t *testing.T, c clitest.Cluster) {
		for name, want := range map[string]string{
			"app/db/": "", "app/still": "", "app/short": "", "ap/": "no key is known at ap/",
			"/app/": "Leave out the leading slash", "app": "add a slash: app/", "/": "leading slash",
		} {
			for flags, cmd := range map[string]cli.Command{"-yes -to 1m": Undo, "-since 1m": Diff,
				"": Log, "-since 2m": Log, "-json": Log} {
				_, err := c.Play(cmd, append(strings.Fields(flags), name)...)
				if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
					t.Errorf("%s %s %s: %v, want %q", cmd.Name, flags, name, err, want)
				}
			}
		}
	})
}

func TestUndoSaysWhatItUnderstood(t *testing.T) {
	clitest.Serial(t)
	clitest.WithPast(t, append(clitest.ADayOf("app/db/", "food"), clitest.PastWrite{Key: "app", Minutes: 5, Value: "x"}),
		func(t *testing.T, c clitest.Cluster) {
			t.Setenv("TZ", "CET-1CEST")
			if _, err := c.Play(Undo, "-yes", "-to", "12:30", "app"); err != nil {
				t.Fatal(err)
			}
			says := c.Hints()
			for _, want := range []string{"2027-01-02 11:30:00 UTC", "http://" + c.Addr,
				"Keys in app/ have"} {
				if !strings.Contains(says, want) {
					t.Errorf("undo says %s, want %s", says, want)
				}
			}
			t.Setenv("TZ", "Europe/Berln")
			for to, want := range map[string]string{"11:30": "TZ=Europe/Berln is no", "1m": "<nil>"} {
				_, err := c.Play(Undo, "-to", to, "food")
				if !strings.Contains(fmt.Sprint(err), want) {
					t.Errorf("-to %s in an unknown zone: %v, want %s", to, err, want)
				}
			}
		})
}
