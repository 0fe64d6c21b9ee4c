package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"
	"unicode/utf8"

	"ringkv/gateway/record"
)

// noon is now in these tests.
var noon = time.Date(2000, 1, 1, 12, 0, 0, 0, time.UTC)

// ago returns the version of a write so many minutes before noon.
func ago(minutes int) record.Version {
	at := record.At(noon.Add(-time.Duration(minutes) * time.Minute))
	return record.Version{HLC: at.HLC, Writer: 7}
}

// A write is what a past remembers.
type write struct {
	key     string
	version record.Version
	change  string // empty for put
	value   string
	kind    string // Content-Type
	flags   uint64
	ends    int64          // Unix seconds
	known   record.Version // in the ETag; zero if that is version
	by      author
}

// A fakeHistory is a gateway that answers as the documents say.
type fakeHistory struct {
	mu     sync.Mutex
	writes []write
	before func(r *http.Request) error // is asked first, and may cut the connection
	after  func(r *http.Request) error // is asked when all is done
	stop   func()                      // as Ctrl-C does
	begin  record.Version              // nothing older is known; zero if all is
}

// RoundTrip implements http.RoundTripper.
func (p *fakeHistory) RoundTrip(r *http.Request) (*http.Response, error) {
	if p.before != nil {
		if err := p.before(r); err != nil {
			return nil, err
		}
	}
	r = r.Clone(r.Context())
	r.URL, _ = url.ParseRequestURI(r.URL.RequestURI()) // as it arrives
	w := httptest.NewRecorder()
	w.Header().Set("Date", time.Now().UTC().Format(http.TimeFormat))
	w.Header().Set("Content-Type", "application/json")
	p.serve(w, r)
	resp := w.Result()
	resp.ContentLength = -1
	if p.after != nil {
		if err := p.after(r); err != nil {
			resp.Body = io.NopCloser(io.MultiReader(resp.Body, iotest.ErrReader(err)))
		}
	}
	return resp, nil
}

func (p *fakeHistory) serve(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	slices.SortStableFunc(p.writes, func(a, b write) int {
		return cmp.Or(cmp.Compare(a.key, b.key), a.version.Compare(b.version))
	})
	_, what, _ := strings.Cut(r.URL.Path, "/")
	what, key, _ := strings.Cut(what, "/")
	switch what {
	case "log":
		since, _ := record.ParseVersion(r.URL.Query().Get("since"))
		if since.IsZero() {
			since = ago(100)
		}
		if p.begin.After(since) {
			w.WriteHeader(410)
			_, _ = fmt.Fprintf(w, `{"error":"gone","since":"%s"}`,
				p.begin.Moment().Format(time.RFC3339Nano))
			return
		}
		w.Header().Set("Ringkv-Since", since.Moment().Format(time.RFC3339Nano))
		if r.URL.Query().Has("snapshot") {
			w.Header().Set("Ringkv-At", time.Now().Format(time.RFC3339Nano))
		}
		if r.URL.Query().Has("changed") { // it sends all keys all the same, as earlier versions do
			_, _ = io.WriteString(w, "\n")
		}
		for i, x := range p.writes {
			if i+1 < len(p.writes) && p.writes[i+1].key == x.key &&
				!p.writes[i+1].version.After(since) {
				continue
			}
			if isFolder := key == "" || strings.HasSuffix(key, "/"); x.key == key ||
				isFolder && strings.HasPrefix(x.key, key) {
				line := map[string]any{"key": x.key, "time": x.version.Moment(),
					"change": cmp.Or(x.change, "put"), "size": len(x.value), "version": x.version}
				if x.by != (author{}) {
					line["by"] = x.by
				}
				most, _ := strconv.Atoi(r.URL.Query().Get("values"))
				if (x.change == "" || strings.HasSuffix(x.change, "lock")) && len(x.value) <= most {
					line["type"], line["expires"], line["known"] = x.kind, x.ends, x.known
					line["flags"] = x.flags
					if line["value"] = x.value; !utf8.ValidString(x.value) {
						delete(line, "value")
						line["value_base64"] = []byte(x.value)
					}
				}
				_ = json.NewEncoder(w).Encode(line)
			}
		}
	case "at":
		moment, key, _ := strings.Cut(key, "/kv/")
		at, _ := record.ParseVersion(moment)
		x := p.at(key, at)
		if ago(100).After(at) || x.change != "" || !r.URL.Query().Has("raw") {
			problem(w, 410, "gone")
			return
		}
		w.Header().Set("ETag", `"`+x.version.String()+`-raw"`)
		w.Header().Set("Content-Type", cmp.Or(x.kind, "application/octet-stream"))
		if x.ends != 0 {
			w.Header().Set("Ringkv-Ttl", fmt.Sprint(x.ends-at.Time().Unix(), "s"))
		}
		_, _ = io.WriteString(w, x.value)
	case "undo":
		to, _ := record.ParseVersion(r.URL.Query().Get("to"))
		was, is := p.at(key, to), p.at(key, record.At(time.Now()))
		tag := ""
		if is.change == "" {
			tag = `"` + cmp.Or(is.known, is.version).String() + `"`
			w.Header().Set("ETag", tag)
		}
		switch {
		case r.Method != "POST",
			(r.Header.Get("If-None-Match") == "*") != (r.Header.Get("If-Match") == ""):
			problem(w, 400, "bad_request")
		case was.ends != 0 && was.ends <= time.Now().Unix():
			problem(w, 409, "conflict")
		case strings.Replace(r.Header.Get("If-Match"), "-raw", "", 1) != tag:
			problem(w, 412, "precondition_failed")
		default:
			was.version = record.Version{HLC: record.At(time.Now()).HLC,
				Writer: uint64(len(p.writes))}
			p.writes = append(p.writes, was)
			_, _ = io.WriteString(w, "{}")
		}
	}
}

func problem(w http.ResponseWriter, status int, name string) {
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, `{"error":%q,"detail":"it is %s"}`, name, name)
}

// at returns what a key was.
func (p *fakeHistory) at(key string, at record.Version) write {
	was := write{key: key, change: "delete"}
	for _, x := range p.writes {
		if x.key == key && !x.version.After(at) && x.version.After(was.version) {
			was = x
		}
	}
	return was
}

// aDay is what happened to some keys until noon.
func aDay() *fakeHistory {
	return &fakeHistory{writes: []write{
		{key: "app/db/host", version: ago(90), value: "db1.internal"},
		{key: "app/db/host", version: ago(20), change: "delete"},
		{key: "app/db/port", version: ago(200), value: "5432"},
		{key: "app/db/port", version: ago(18), value: "5433"},
		{key: "app/flag", version: ago(90), value: "on", kind: "text/plain"},
		{key: "app/flag", version: ago(7), value: "on", kind: "text/html"},
		{key: "app/new", version: ago(12), value: "x"},
		{key: "app/new", version: ago(11), value: "\x1b[31m"},
		{key: "app/same", version: ago(200), value: "same"},
		{key: "app/same", version: ago(15), value: "other"},
		{key: "app/same", version: ago(14), value: "same"},
		{key: "app/session", version: ago(62), value: "s", ends: noon.Unix() - 3000},
		{key: "app/session", version: ago(50), change: "expire"},
		{key: "app/short", version: ago(13), value: "x"},
		{key: "app/short", version: ago(12), change: "delete"},
		{key: "app/still", version: ago(200), value: "still"},
		{key: "food", version: ago(12), value: "f"},
		{key: "twice", version: ago(90), value: "1"},
		{key: "twice", version: ago(40), value: "2"},
		{key: "twice", version: ago(30), value: "2", known: ago(40)},
	}}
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

// anElection changes the lock of a key, and not its value.
var anElection = []write{
	{key: "leader", version: ago(70), value: "a"},
	{key: "leader", version: ago(6), value: "a", change: "lock"},
	{key: "leader", version: ago(5), value: "a", change: "unlock"},
}

func TestLogAndDiff(t *testing.T) {
	inUTC(t)
	config := strings.Repeat("server_name example.com;\n", 4000) // which takes two pieces
	for _, tt := range []struct {
		name   string
		c      command
		args   string
		writes []write // besides those of the day
		want   string
	}{
		{"a key", logCommand, "app/db/host", nil,
			"2000-01-01T10:30:00.0000000Z	put	12	app/db/host	-	\"db1.internal\"\n" +
				"2000-01-01T11:40:00.0000000Z	delete	0	app/db/host	-	-\n"},
		{"a value from before the past is known", logCommand, "app/still", nil,
			"2000-01-01T08:40:00.0000000Z	put	5	app/still	-	\"still\"\n"},
		{"a folder", logCommand, "-since 19m app/", nil, "" +
			"2000-01-01T11:42:00.0000000Z	put	4	app/db/port	-	\"5433\"\n" +
			"2000-01-01T11:53:00.0000000Z	put	2	app/flag	-	\"on\" (text/html)\n" +
			"2000-01-01T11:48:00.0000000Z	put	1	app/new	-	\"x\"\n" +
			"2000-01-01T11:49:00.0000000Z	put	5	app/new	-	\"\\x1b[31m\"\n" +
			"2000-01-01T11:45:00.0000000Z	put	5	app/same	-	\"other\"\n" +
			"2000-01-01T11:46:00.0000000Z	put	4	app/same	-	\"same\"\n" +
			"2000-01-01T11:47:00.0000000Z	put	1	app/short	-	\"x\"\n" +
			"2000-01-01T11:48:00.0000000Z	delete	0	app/short	-	-\n"},
		{"JSON", logCommand, "-json food", nil, `{"change":"put","key":"food","size":1,` +
			`"time":"2000-01-01T11:48:00Z","version":"` + ago(12).String() + "\"}\n"},
		{"an hour", diffCommand, "", nil, "" +
			"2000-01-01T11:40:00.0000000Z	app/db/host	\"db1.internal\"	-\n" +
			"2000-01-01T11:42:00.0000000Z	app/db/port	\"5432\"	\"5433\"\n" +
			"2000-01-01T11:53:00.0000000Z	app/flag	\"on\" (text/plain)	\"on\" (text/html)\n" +
			"2000-01-01T11:49:00.0000000Z	app/new	-	\"\\x1b[31m\"\n" +
			"2000-01-01T11:10:00.0000000Z	app/session	\"s\"	-\n" +
			"2000-01-01T11:48:00.0000000Z	food	-	\"f\"\n" +
			"2000-01-01T11:30:00.0000000Z	twice	\"1\"	\"2\"\n"},
		{"nothing has changed", diffCommand, "-since 1h app/still", nil, ""},
		{"long text", diffCommand, "-since 1h conf", []write{
			{key: "conf", version: ago(70), value: config},
			{key: "conf", version: ago(5), value: config[:80_000] + "é is new" + config[80_000:]}},
			"2000-01-01T11:55:00.0000000Z	conf	97.7 KiB …\"mple.com;\\nserver_name example.com;\\ns\"…	" +
				"97.7 KiB …\"mple.com;\\né is newserver_name exampl\"…\n"},
		{"only flags differ", diffCommand, "f", []write{{key: "f", version: ago(70), value: "1"},
			{key: "f", version: ago(5), value: "1", flags: 7}},
			"2000-01-01T11:55:00.0000000Z	f	\"1\" (flags 0)	\"1\" (flags 7)\n"},
		{"only flags differ, in the log", logCommand, "f", []write{
			{key: "f", version: ago(70), value: "1"},
			{key: "f", version: ago(5), value: "1", flags: 7}},
			"2000-01-01T10:50:00.0000000Z	put	1	f	-	\"1\"\n" +
				"2000-01-01T11:55:00.0000000Z	put	1	f	-	\"1\" (flags 7)\n"},
		{"locks, in the log", logCommand, "-since 1h leader", anElection,
			"2000-01-01T11:54:00.0000000Z	lock	1	leader	-	\"a\"\n" +
				"2000-01-01T11:55:00.0000000Z	unlock	1	leader	-	\"a\"\n"},
		{"only the lock has changed", diffCommand, "leader", anElection, ""},
		{"bytes", diffCommand, "-since 1h b", []write{{key: "b", version: ago(70), value: ""},
			{key: "b", version: ago(5), value: "\xff\x00"}},
			"2000-01-01T11:55:00.0000000Z	b	\"\"	2 B \"\\xff\\x00\"\n"},
		{"who", logCommand, "w", []write{
			{key: "w", version: ago(4), by: author{"10.0.0.7", "id", "deploy-bot"}},
			{key: "w", version: ago(3), change: "delete", by: author{"::1", "id", ""}},
			{key: "w", version: ago(2), by: author{Client: "\x1b[2J"}},
			{key: "w", version: ago(1), change: "delete",
				by: author{"::1", "id", "\x1b[2J\t\n\u202e" + strings.Repeat("é", 9000)}}},
			"2000-01-01T11:56:00.0000000Z	put	0	w	deploy-bot, 10.0.0.7	\"\"\n" +
				"2000-01-01T11:57:00.0000000Z	delete	0	w	id, ::1	-\n" +
				"2000-01-01T11:58:00.0000000Z	put	0	w	\"\\x1b[2J\"	\"\"\n" +
				"2000-01-01T11:59:00.0000000Z	delete	0	w	\"\\x1b[2J\\t\\n\\u202e" + strings.Repeat("é", 32) +
				"…\", ::1	-\n"},
		{"odd names", logCommand, "-since 1h odd/", []write{
			{key: "odd//a b", version: ago(5), value: "1"},
			{key: "odd/%2F?#;+é\u202e", version: ago(5), value: "2"}},
			"2000-01-01T11:55:00.0000000Z	put	1	\"odd/%2F?#;+é\\u202e\"	-	\"2\"\n" +
				"2000-01-01T11:55:00.0000000Z	put	1	odd//a b	-	\"1\"\n"},
	} {
		p := aDay()
		p.writes = append(p.writes, tt.writes...)
		out, _, err := playOver(t, p, tt.c, strings.Fields(tt.args)...)
		if err != nil || out != tt.want {
			t.Errorf("%s:\n%s%v\nwant\n%s", tt.name, out, err, tt.want)
		}
	}
}

// A gateway that ignores ?key= answers with the log of all keys.
func TestAnOddNameAtAnOldGateway(t *testing.T) {
	out, _, err := playOver(t, aDay(), undoCommand, "-yes", "-to", "1h", "app/./")
	if out != "" || err == nil || !strings.Contains(err.Error(), "too old") {
		t.Errorf("undo prints %q, and ends with %v", out, err)
	}
}

func TestAValueCannotBeRead(t *testing.T) {
	for _, c := range []command{logCommand, diffCommand} {
		p := aDay()
		p.writes = append(p.writes, write{key: "app/db/port", version: ago(3),
			value: strings.Repeat("5", 1001)})
		p.before = func(r *http.Request) error {
			if strings.Contains(r.URL.Path, "/kv/app/db/port") {
				return io.ErrUnexpectedEOF
			}
			return nil
		}
		out, took, err := playOver(t, p, c, "app/db/")
		if err == nil || !strings.HasPrefix(err.Error(), "app/db/port: no gateway") || took > time.Minute ||
			!strings.Contains(out, "app/db/host") {
			t.Errorf("%s prints\n%s%v after %v, want an error that names the key", c.name,
				out, err, took)
		}
	}
}

// undoAll undoes the last hour. The answer of a person may take a while.
func undoAll(t *testing.T, p *fakeHistory, folder string, answer func() error) (out string, err error) {
	t.Helper()
	out, _, err = playOver(t, p, command{run: func(ctx context.Context, c call) error {
		ctx, p.stop = context.WithCancel(ctx)
		defer p.stop()
		return (&undoRun{to: ago(60), plan: plan[change]{call: c}}).run(ctx, false, func(context.Context, string) error { return answer() })
	}}, folder)
	return out, err
}

func yes() error { return nil }

func TestUndo(t *testing.T) {
	inUTC(t)
	const plan = "app/db/host	bring back	deleted 11:40:00	\"db1.internal\"\n" +
		"app/db/port	put back	changed 11:42:00	\"5432\", is \"5433\" now\n"
	for _, tt := range []struct {
		name, key string
		change    func(p *fakeHistory) // while a person thinks
		before    func(r *http.Request) error
		after     func(r *http.Request) error
		answer    error
		want, err string
		now       string // what the keys hold
	}{
		{name: "a folder", key: "app/db/", want: plan + "2 of 2 keys changed\n",
			now: "db1.internal 5432"},
		{name: "no", key: "app/db/", answer: errors.New("the answer was no"), want: plan,
			err: "nothing was changed: the answer was no", now: " 5433"},
		{name: "somebody else", key: "app/db/", change: func(p *fakeHistory) {
			p.writes = append(p.writes, write{key: "app/db/port", version: ago(0), value: "5434"})
		}, want: plan + "app/db/port stays: somebody changed it at 12:00:00\n1 of 2 keys changed\n",
			err: "exit status 1", now: "db1.internal 5434"},
		{name: "somebody deletes", key: "app/db/port", change: func(p *fakeHistory) {
			p.writes = append(p.writes,
				write{key: "app/db/port", version: ago(0), change: "delete"})
		}, want: plan[strings.Index(plan, "app/db/port"):] +
			"app/db/port stays: somebody deleted it\n0 of 1 key changed\n", err: "exit status 1", now: " "},
		{name: "a ttl that is over", key: "app/session",
			want: "app/session	leave alone	its ttl is over	\"s\"\n", err: "exit status 1"},
		{name: "a new key", key: "app/new", want: "app/new	delete	created 11:48:00	\"\\x1b[31m\"\n" +
			"1 of 1 key changed\n"},
		{name: "a value that was stored again", key: "twice",
			want: "twice	put back	changed 11:30:00	\"1\", is \"2\" now\n1 of 1 key changed\n"},
		{name: "nothing to do", key: "app/still"},
		{name: "only the lock has changed", key: "leader"},
	} {
		p := aDay()
		p.writes = append(p.writes, anElection...)
		p.before, p.after = tt.before, tt.after
		out, err := undoAll(t, p, tt.key, func() error {
			if tt.change != nil {
				tt.change(p)
			}
			return tt.answer
		})
		if out != tt.want || fmt.Sprint(err) != cmp.Or(tt.err, "<nil>") &&
			(err == nil || tt.err == "" || !strings.Contains(err.Error(), tt.err)) {
			t.Errorf("%s:\n%s%v\nwant\n%s%s", tt.name, out, err, tt.want, tt.err)
		}
		latest := record.At(noon.Add(time.Hour))
		now := p.at("app/db/host", latest).value + " " + p.at("app/db/port", latest).value
		if tt.now != "" && now != tt.now {
			t.Errorf("%s: the keys hold %q, want %q", tt.name, now, tt.now)
		}
	}
	out, _, err := playOver(t, aDay(), undoCommand, "-to", "1h", "app/db/")
	if out != plan || err == nil || !strings.Contains(err.Error(), "Add -yes") {
		t.Errorf("without a terminal: %s%v", out, err)
	}
}

// The plans in the documents are what the program prints, but for the times.
func TestTheDocumentsShowAPlan(t *testing.T) {
	out, err := undoAll(t, &fakeHistory{writes: []write{
		{key: "app/db/host", version: ago(90), value: "db1.internal"},
		{key: "app/db/host", version: ago(20), change: "delete"},
		{key: "app/db/port", version: ago(90), value: "5432"},
		{key: "app/db/port", version: ago(20), value: "5433"},
		{key: "app/greeting", version: ago(90), value: "hello"},
		{key: "app/greeting", version: ago(20), change: "delete"},
		{key: "app/new", version: ago(20), value: "x"},
	}}, "app/", yes)
	if err != nil {
		t.Fatal(err)
	}
	clocks, gaps := regexp.MustCompile(`\d\d:\d\d:\d\d`), regexp.MustCompile(`\t|  +`)
	plain := func(row string) string {
		return gaps.ReplaceAllString(clocks.ReplaceAllString(strings.TrimSpace(row), "TIME"), "|")
	}
	var want []string
	for row := range strings.Lines(out) {
		want = append(want, plain(row))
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
		p := aDay()
		out, _, err := playOver(t, p, undoCommand, strings.Fields(args)...)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", args, err, want)
		}
		undone := p.at("food", record.At(noon.Add(time.Hour))).change == "delete"
		if all := want == "exit status 1"; undone != all {
			t.Errorf("%s: undone is %v, want %v\n%s", args, undone, all, out)
		}
	}
	_, _, err := playOver(t, aDay(), undoCommand, "-to", "1h", "-yes", "")
	if err == nil || !strings.Contains(err.Error(), "-all") {
		t.Errorf("an empty name: %v, want a refusal that names -all", err)
	}
}

func TestAYoungCluster(t *testing.T) {
	inUTC(t)
	young := func() *fakeHistory {
		p := aDay()
		p.begin = ago(13)
		p.begin.HLC++
		return p
	}
	for _, tt := range []struct {
		c    command
		args string
	}{{diffCommand, "-since 1h food"}, {logCommand, "-since 1h food"}, {undoCommand, "-to 1h food"}} {
		_, _, err := playOver(t, young(), tt.c, strings.Fields(tt.args)...)
		if err == nil || !strings.Contains(err.Error(), "11:47:01 or a later time") {
			t.Errorf("%s %s: %v, want a time to name", tt.c.name, tt.args, err)
		}
	}
	out, _, err := playOver(t, young(), diffCommand, "food")
	if want := "2000-01-01T11:48:00.0000000Z	food	-	\"f\"\n"; err != nil || out != want {
		t.Errorf("diff: %s%v, want %s", out, err, want)
	}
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
	for name, want := range map[string]string{
		"":     "all keys are what they were then",
		"app/": "app/ is what it was then",
		"app":  "app is what it was then. If it is a folder, add a slash: app/",
	} {
		if got := (call{args: []string{name}}).unchanged(); got != want {
			t.Errorf("%q: %s, want %s", name, got, want)
		}
	}
}

// many has keys that were changed, and some that weren't.
func many() *fakeHistory {
	p := new(fakeHistory)
	for i := range 1000 {
		key := fmt.Sprintf("many/%04d", i)
		p.writes = append(p.writes, write{key: key, version: ago(90), value: "old"})
		if i%2 == 0 {
			p.writes = append(p.writes, write{key: key, version: ago(9), value: "new"})
		}
	}
	return p
}

func (p *fakeHistory) holding(value string) (n int) {
	for i := range 1000 {
		if p.at(fmt.Sprintf("many/%04d", i), record.At(noon.Add(time.Hour))).value == value {
			n++
		}
	}
	return n
}

func TestUndoInTrouble(t *testing.T) {
	inUTC(t)
	isUndo := func(r *http.Request) bool { return r.Method == "POST" && !r.URL.Query().Has("dry-run") }
	var asked atomic.Int32
	var p *fakeHistory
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
		}, err: "nothing was changed: the answer breaks off: unexpected EOF"},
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
				p.stop()
			}
			return r.Context().Err() // what is under way isn't cut off
		}, rows: 500, changed: 242, err: "context canceled. Undo again to go on"},
	} {
		p = many()
		p.before, p.after = tt.before, tt.after
		asked.Store(0)
		out, err := undoAll(t, p, "many/", yes)
		if rows := strings.Count(out, "put back"); rows != tt.rows || (err == nil) != (tt.err == "") ||
			err != nil && !strings.Contains(err.Error(), tt.err) {
			t.Errorf("%s: %d rows, %v, want %d, %s", tt.name, rows, err, tt.rows, tt.err)
		}
		n := p.holding("old") - 500
		if n < tt.changed || n >= tt.changed+keyByKeyConcurrency { // others were under way
			t.Errorf("%s: %d keys were changed, want %d", tt.name, n, tt.changed)
		}
		says := fmt.Sprintf("%d of 500 keys", n)
		if n > 0 && !strings.Contains(out+fmt.Sprint(err), says) {
			t.Errorf("%s: %v, want %s", tt.name, err, says)
		}
	}
}
