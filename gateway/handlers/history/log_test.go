package history

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

func TestLog(t *testing.T) {
	put := func(key string, at, origin int) asof.Line {
		l := asof.Line{Key: key, Version: minute(at), Value: []byte("value")}
		if origin > 0 {
			l.Origin = minute(origin)
		}
		return l
	}
	gone := func(key string, at int) asof.Line {
		return asof.Line{Key: key, Version: minute(at), Deleted: true}
	}
	brief := put("ttl", 1, 0)
	brief.Expires = minute(3).Time().Unix()
	longer := brief
	longer.Key, longer.Version, longer.Origin = "ttl/longer", minute(2), minute(1)
	longer.Expires = 1 << 40
	f := &fake{since: noon, lines: []asof.Line{
		put("a", 1, 0), put("a", 2, 0), gone("a", 3), put("a", 4, 0),
		put("twice", 1, 0), put("twice", 2, 1), put("twice", 3, 1), gone("twice", 5),
		put("back", 1, 0), put("back", 2, 0), put("back", 3, 1), // see the design of Lines
		gone("none", 1), gone("none", 2),
		gone("again", 1), put("again", 2, 0), gone("again", 3), gone("again", 4),
		brief, gone("ttl", 3),
		longer, gone("ttl/longer", 3),
		put("app/x", 1, 0), put("app/y", 2, 0), put("app/z/z", 3, 0), put("app", 1, 0),
		put("apple", 1, 0),
		put("app/", 4, 0), put(`"<é`, 1, 0),
	}}
	r := serve(t, f)
	for _, tt := range []struct{ path, want string }{
		{"a", "a put 1, a put 2, a delete 3, a put 4"},
		{"a?since=2025-03-01T12:02:30Z", "a put 2, a delete 3, a put 4"},
		{"a?since=2025-03-01T13:03:30+01:00", "a put 4"},
		{"a?since=" + minute(4).String(), "a put 4"},
		{"a?since=1740830760", "a put 4"},
		{"twice", "twice put 1, twice delete 5"},
		{"twice?since=" + minute(2).String(), "twice put 1, twice delete 5"},
		{"twice?since=" + minute(5).String(), ""},
		{"back", "back put 1, back put 2, back put 3"},
		{"none", ""},
		{"never", ""},
		{"again", "again put 2, again delete 3"},
		{"ttl", "ttl put 1, ttl expire 3"},
		{"ttl/longer", "ttl/longer put 2, ttl/longer delete 3"},
		{"app", "app put 1"},
		{"app/", "app/ put 4, app/x put 1, app/y put 2, app/z/z put 3"},
		{"app/?since=1740830550", "app/ put 4, app/x put 1, app/y put 2, app/z/z put 3"},
		{"a?changed&since=2025-03-01T12:02:30Z", "a put 2, a delete 3, a put 4"},
		{"a?changed&since=" + minute(4).String(), ""},
		{"app/?changed&since=1740830550", "app/ put 4, app/z/z put 3"},
		{"?changed&since=" + minute(4).String(), "twice put 1, twice delete 5"},
		{"ttl/?changed&since=" + minute(1).String(), "ttl/longer put 2, ttl/longer delete 3"},
		{"again?changed&since=" + minute(3).String(), ""},
		{"%22%3C%C3%A9", `"<é put 1`},
	} {
		for f.most = range 4 {
			w := ask(r, "GET /log/"+tt.path)
			if got := summary(t, w.Body.Bytes()); w.Code != 200 || got != tt.want {
				t.Errorf("GET /log/%s = %d %s, want %s", tt.path, w.Code, got, tt.want)
			}
		}
	}
	if all := summary(t, ask(r, "GET /log/").Body.Bytes()); strings.Count(all, ",") != 21 {
		t.Errorf("GET /log/ = %s, want the changes of all keys", all)
	}
	want := `{"key":"a","time":"2025-03-01T12:03:00Z","change":"delete","version":"` +
		minute(3).String() + "\"}\n"
	if got := ask(r, "GET /log/a").Body.String(); !strings.Contains(got, want) {
		t.Errorf("GET /log/a = %s, want a line %s", got, want)
	}
}

// summary returns the lines of a log in short, such as "a put 1". The number is the minute.
func summary(t *testing.T, body []byte) string {
	t.Helper()
	var lines []string
	for line := range bytes.Lines(body) {
		var l struct {
			Key, Change string
			Size        *int
			Version     record.Version
		}
		if err := json.Unmarshal(line, &l); err != nil ||
			(l.Size == nil) != (l.Change == "delete" || l.Change == "expire") {
			t.Fatalf("%s: %v", line, err)
		}
		lines = append(lines, fmt.Sprint(l.Key, " ", l.Change, " ", l.Version.Time().Sub(noon).Minutes()))
	}
	return strings.Join(lines, ", ")
}

func TestLogWithValues(t *testing.T) {
	f := &fake{since: noon, lines: []asof.Line{
		{Key: "a", Version: minute(1), Value: []byte("one"), Type: []byte("text/plain"), Flags: 7,
			Expires: 1 << 40},
		{Key: "a", Version: minute(2), Value: []byte("four")},
		{Key: "a", Version: minute(3), Value: []byte("\xff"), Origin: minute(1)},
		{Key: "a", Version: minute(4), Deleted: true},
		{Key: "a", Version: minute(5)},
	}}
	r := serve(t, f)
	want := []string{
		`,"value":"one","type":"text/plain","flags":7,"expires":1099511627776}`, "}",
		`,"value_base64":"/w==","known":"` + minute(1).String() + `"}`, "}", `,"value":""}`,
	}
	lines := strings.Split(ask(r, "GET /log/a?values=3").Body.String(), "\n")
	for i, want := range want {
		if want = `"version":"` + minute(i+1).String() + `"` + want; !strings.HasSuffix(lines[i], want) {
			t.Errorf("line %d is %s, want …%s", i, lines[i], want)
		}
	}
	if got := ask(r, "GET /log/a").Body.String(); strings.Count(got, `"expires":`) != 1 {
		t.Errorf("the log without values is %s, want the expiry of the first value", got)
	}
	for _, bad := range []string{"", "0", "-1", "all"} {
		if w := ask(r, "GET /log/a?values="+bad); w.Code != 400 {
			t.Errorf("values=%s: %d, want 400", bad, w.Code)
		}
	}
}

// Whoever copies a time or a version from a log sees that very change.
func TestALineOfTheLogLeadsToItsValue(t *testing.T) {
	f := &fake{since: noon}
	for i := range 50 { // versions next to each other, half a microsecond apart
		f.lines = append(f.lines, asof.Line{Key: "a", Value: fmt.Append(nil, i),
			Version: record.Version{HLC: minute(1).HLC + uint64(i), Writer: 7}})
	}
	r := serve(t, f)
	for i, line := range strings.Split(strings.TrimSpace(ask(r, "GET /log/a").Body.String()), "\n") {
		var l struct{ Time, Version string }
		if err := json.Unmarshal([]byte(line), &l); err != nil {
			t.Fatal(err)
		}
		for _, at := range []string{l.Time, l.Version} {
			if got := ask(r, "GET /at/"+at+"/kv/a?raw").Body.String(); got != fmt.Sprint(i) {
				t.Errorf("at %s the value is %s, want %d", at, got, i)
			}
		}
	}
}

func TestWhereTheKnownPastBegins(t *testing.T) {
	f := &fake{since: noon, lines: []asof.Line{{Key: "a", Version: minute(-9)}}}
	r := serve(t, f)
	for path, want := range map[string]string{
		"a":                        "2025-03-01T12:00:00Z",
		"a?since=1740830640.5":     "2025-03-01T12:04:00.5Z",
		"a?since=1740830399":       "",
		"x/?since=" + "1740830399": "",
	} {
		w := ask(r, "GET /log/"+path)
		if got := w.Header().Get("Ringkv-Since"); got != want || (w.Code == 410) != (want == "") {
			t.Errorf("GET /log/%s = %d since %q, want %q", path, w.Code, got, want)
		}
	}
	if got := summary(t, ask(r, "GET /log/a").Body.Bytes()); got != "a put -9" {
		t.Errorf("the log is %s, want the value that was there when the past began", got)
	}
	f.err = func(int) error { return new(asof.TooOld) }
	w := ask(r, "GET /log/a")
	if w.Code != 410 || !strings.Contains(w.Body.String(), "no history yet") {
		t.Errorf("before the past begins: %d %s", w.Code, w.Body)
	}
}

func TestALogWithoutSinceFollowsTheStartOfTheHistory(t *testing.T) {
	for moves, want := range map[int]int{1: 200, 3: 200, 100: 410} {
		f := &fake{since: noon, lines: []asof.Line{{Key: "a", Version: minute(-9)}}}
		f.err = func(asked int) error {
			if followsCoverage := asked%2 == 0; followsCoverage && asked <= 2*moves {
				f.since = f.since.Add(time.Second)
			}
			return nil
		}
		w := ask(serve(t, f), "GET /log/a")
		if w.Code != want || f.asked > 10 {
			t.Errorf("the start moves %d times: %d %s after %d queries, want %d", moves, w.Code, w.Body, f.asked, want)
		}
		if got := w.Header().Get("Ringkv-Since"); want == 200 && got != f.since.Format(time.RFC3339) {
			t.Errorf("the start moves %d times: the log begins at %q, and the history at %v", moves, got, f.since)
		}
	}
}

// Half of a log doesn't pass for the whole.
func TestALogBreaksOff(t *testing.T) {
	f := &fake{since: noon, most: 1000}
	for i := range 3000 {
		f.lines = append(f.lines, asof.Line{Key: fmt.Sprintf("a/%04d", i), Version: minute(1)})
	}
	r := serve(t, f)
	f.err = func(asked int) error {
		if asked == 4 {
			return errors.New("the nodes are gone")
		}
		return nil
	}
	defer func() {
		if p := recover(); p != http.ErrAbortHandler {
			t.Errorf("the connection isn't cut, but %v", p)
		}
	}()
	w := ask(r, "GET /log/a/")
	t.Errorf("GET = %d with %d bytes, want an error", w.Code, w.Body.Len())
}

// A countedSource is a fake that counts how often a log is read from its start, with and without values.
type countedSource struct {
	*fake
	withValues, withoutValues int
}

func (s *countedSource) Changes(ctx context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
	switch {
	case q.After != (asof.Place{}):
	case q.Values:
		s.withValues++
	default:
		s.withoutValues++
	}
	return s.fake.Changes(ctx, q)
}

func TestALogReadsEachValueOnce(t *testing.T) {
	for token, dryRuns := range map[string]int{"folder": 0, "most": 1} {
		source := &countedSource{fake: &fake{since: noon, lines: aDay()}}
		r := serveFrom(t, source, storeOf(t, source.fake))
		r.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
			"folder": {"app/": consulacl.Write}, "most": {"app/": consulacl.Write, "app/secret": ""}}))
		w := ask(r, "GET /log/app/?since=1740830430&values=9&token="+token)
		if !strings.Contains(w.Body.String(), `"one"`) || source.withValues != 1 || source.withoutValues != dryRuns {
			t.Errorf("the token %s gets %d after %d reads with values and %d without, want 1 and %d", token, w.Code,
				source.withValues, source.withoutValues, dryRuns)
		}
	}
}

func TestRights(t *testing.T) {
	f := &fake{since: noon, lines: aDay()}
	f.lines = append(f.lines, asof.Line{Key: "app/b/secret", Version: minute(2)},
		asof.Line{Key: "app/b/secret", Version: minute(3), Deleted: true})
	r := serveFrom(t, f, storeOf(t, f, "app/a"))
	r.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"all":    {"": consulacl.Read, record.BackupKey: consulacl.Write},
		"reader": {"app/": consulacl.Read},
		"mixed":  {"app/": consulacl.Write, "app/b/": consulacl.Read},
		"app":    {"app/": consulacl.Write, "app/b/secret": ""}}))
	const at = "/at/1740830520"
	for _, tt := range []struct {
		line string
		code int
		want string
	}{
		{"GET " + at + "/kv/app/a?token=app", 200, "one"},
		{"GET " + at + "/kv/app/b/secret?token=app", 403, "lacks key:read"},
		{"GET " + at + "/kv/app/a", 403, "needs a Consul token"},
		{"GET " + at + "/v1/kv/app/a?raw&token=app", 200, "one"},
		{"GET " + at + "/v1/kv/app/b/secret?token=app", 403, ""},
		{"GET " + at + "/v1/kv/app/?keys&token=app", 200, `["app/a","app/b/c","app/b/d"]`},
		{"GET " + at + "/v1/kv/app/?keys&token=all", 200, `secret`},
		{"GET " + at + "/v1/kv/?keys", 200, "[]"}, // as in Consul
		{"GET " + at + "/kv/app/a?token=reader", 403, "only the current value"},
		{"GET " + at + "/v1/kv/app/none/?keys&token=reader", 403, "only the current value"},
		{"GET " + at + "/v1/kv/app/?recurse&token=mixed", 403, "only the current value"},
		{"GET /log/app/a?values=9&token=reader", 200, `"withheld":true}`},
		{"GET /log/app/a?values=9&token=all", 200, `"value":"one"`},
		{"GET /log/app/?values=9&token=mixed", 200, `"value":"one"`},
		{"GET /log/app/?values=9&token=mixed", 200, `"withheld":true}`},
		{"GET /log/app/a?token=app", 200, `"size":3`},
		{"GET /log/app/b/secret?token=app", 403, ""},
		{"GET /log/food?token=app", 403, ""},
		{"GET /log/app/?token=all", 200, "app/b/secret"},
		{"GET /log/app/?token=app", 403, "can't read all of these"},
		{"GET /log/app/b/?token=app&since=1740830640", 403, "can't read all of these"}, // it was deleted
		{"GET /log/app/b/?token=app&since=1740830550&changed", 403, "can't read all of these"},
		{"GET /log/app/b/?token=app&since=1740830640&changed", 200, ""}, // no hidden key has changed
		{"GET /log/?token=app", 403, "key:read on all keys"},
		{"GET /log/", 403, "needs a Consul token"},
		{"POST /undo/app/a?to=1740830520&token=app", 200, "version"},
		{"POST /undo/app/a?to=1740830520&token=all", 403, "lacks key:write"},
		{"POST /undo/app/b/secret?to=1740830520&token=app", 403, ""},
		{"POST /undo/app/a?to=1740830520", 403, ""},
	} {
		var condition []string
		if strings.HasPrefix(tt.line, "POST") {
			condition = []string{"If-None-Match: *"}
		}
		w := ask(r, tt.line, condition...)
		got := w.Body.String()
		if w.Code != tt.code || !strings.Contains(got, tt.want) {
			t.Errorf("%s = %d %s, want %d with %s", tt.line, w.Code, got, tt.code, tt.want)
		}
		if strings.Contains(got, "secret") && w.Code == 403 && !strings.Contains(tt.line, "secret") {
			t.Errorf("%s gives away the name of a hidden key: %s", tt.line, got)
		}
	}
}

func TestOnlyALogWithoutSinceIsMarkedAsPartial(t *testing.T) {
	for _, isPartial := range []bool{false, true} {
		f := &fake{since: noon, isPartial: isPartial, lines: []asof.Line{{Key: "a", Version: minute(-9)}}}
		r := serve(t, f)
		for path, want := range map[string]bool{"a": isPartial, "x/": isPartial, "a?since=1740830640": false} {
			if w := ask(r, "GET /log/"+path); w.Code != 200 || (w.Header().Get("Ringkv-Partial") == "true") != want {
				t.Errorf("GET /log/%s = %d with the headers %v, want partial: %t", path, w.Code, w.Header(), want)
			}
		}
		body := ask(r, "GET /log/a?since=1740830399").Body.String()
		if strings.Contains(body, `"partial":true`) != isPartial || strings.Contains(body, "slow, down") != isPartial {
			t.Errorf("the error is %s, want partial: %t", body, isPartial)
		}
	}
}

func TestAValueThatGetsANewIndexIsOneWrite(t *testing.T) {
	var log changeLog
	for i, l := range []asof.Line{
		{Key: "k", Version: minute(1)},
		{Key: "k", Version: minute(1).Reindexed()},
		{Key: "k", Version: minute(2), Origin: minute(1).Reindexed()},
	} {
		if got := log.next(l); (got != "") != (i == 0) {
			t.Errorf("line %d is the change %q", i, got)
		}
	}
}

func TestALogIsEmptyIfOnlyMirrorsHaveWritten(t *testing.T) {
	const mirror = 0x312202ed << 32
	for name, tt := range map[string]struct {
		lastWriter uint64
		lines      int
	}{"a mirror": {mirror, 0}, "another writer": {1, 6}} {
		source := &laterSource{since: noon, most: 2}
		for i, writer := range []uint64{mirror, mirror, tt.lastWriter} {
			key := fmt.Sprint("app/", i)
			source.lines = append(source.lines, asof.Line{Key: key, Version: minute(1)},
				asof.Line{Key: key, Version: record.Version{HLC: minute(3).HLC, Writer: writer}})
		}
		w := ask(serveFrom(t, source, nil), "GET /log/app/?changed&unless-mirrored&since="+minute(2).String())
		if got := strings.Count(w.Body.String(), `"key"`); w.Code != 200 || got != tt.lines || w.Header().Get("Ringkv-Since") == "" {
			t.Errorf("%s: %d %v %s, want %d lines", name, w.Code, w.Header(), w.Body, tt.lines)
		}
		if tt.lines == 0 && source.fullQueries > 0 {
			t.Errorf("%s: the nodes had to search for the earlier lines", name)
		}
	}
}

// A laterSource is a fake that knows asof.Query.OnlyLater.
type laterSource struct {
	fake
	fullQueries int // those without OnlyLater
}

func (s *laterSource) Changes(ctx context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
	lines, next, err := s.fake.Changes(ctx, q)
	if !q.OnlyLater {
		s.fullQueries++
		return lines, next, err
	}
	return slices.DeleteFunc(lines, func(l asof.Line) bool { return !l.Version.After(q.From) }), next, err
}
