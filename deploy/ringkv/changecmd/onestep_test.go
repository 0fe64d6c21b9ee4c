package changecmd

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"os"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/historycmd"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/capacity"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
)

// A stepper is a gateway that has app/a and app/b. Its responses to the requests for one step are given, such as
// `412 "changed":[]`, or "lost".
type stepper struct {
	history http.RoundTripper // serves the requests without a body
	dryRun  string
	commits []string // the last one repeats
	body    string   // of the last commit
}

func (s *stepper) RoundTrip(r *http.Request) (*http.Response, error) {
	w, reply := httptest.NewRecorder(), cmp.Or(s.dryRun, "200")
	w.Header().Set("Content-Type", "application/json")
	switch {
	case r.URL.Path == "/export":
		for _, key := range []string{"app/a", "app/b"} {
			_, _ = w.Write(keyfile.AppendLine(nil, record.Record{Key: key, Value: []byte("1"), Version: clitest.Ago(5)}))
		}
		return w.Result(), nil
	case r.URL.Path == "/rollouts":
		fmt.Fprint(w, `[]`)
		return w.Result(), nil
	case r.URL.Path == capacity.HistoryPath:
		fmt.Fprint(w, `{"fits":true}`)
		return w.Result(), nil
	case strings.HasPrefix(r.URL.Path, "/log/") && s.history == nil:
		w.WriteHeader(http.StatusGone)
		return w.Result(), nil
	case r.ContentLength == 0, r.URL.Path == "/room":
		return s.history.RoundTrip(r)
	case r.ContentLength == int64(len(`{"keys":[]}`)):
		reply = "200"
	case !r.URL.Query().Has("dry-run"):
		httptrace.ContextClientTrace(r.Context()).GotConn(httptrace.GotConnInfo{})
		body, _ := io.ReadAll(r.Body)
		if s.body, reply = string(body), s.commits[0]; len(s.commits) > 1 {
			s.commits = s.commits[1:]
		}
	}
	if reply == "lost" {
		return nil, io.ErrUnexpectedEOF
	}
	status, members, _ := strings.Cut(reply, " ")
	_, _ = fmt.Sscan(status, &w.Code)
	w.WriteHeader(w.Code)
	fmt.Fprintf(w, `{"error":"e","detail":"it is %s","outcome":"none",%s}`, status,
		cmp.Or(members, `"max_bytes":99`))
	return w.Result(), nil
}

func TestApply(t *testing.T) {
	clitest.InUTC(t)
	t.Chdir(t.TempDir())
	for _, name := range []string{"a", "c\u202e"} {
		if err := os.WriteFile(name, []byte("\x1b"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const (
		plan = "app/a\tchange\twritten 11:55:00\t\"\\x1b\", is \"1\" now\n" +
			"\"app/c\\u202e\"\tcreate\thas no key\t\"\\x1b\"\n"
		done    = plan + "2 of 2 keys changed\n"
		created = `{"key":"app/c\u202e","same":true}`
		deleted = `412 "changed":[{"key":"app/a"}]`
	)
	for _, tt := range []struct {
		flags, dryRun string
		commits       []string
		want, err     string
	}{
		{flags: "-yes", commits: []string{"200"}, want: done},
		{want: plan, err: "Add -yes"},
		{flags: "-dry-run -yes", want: plan, err: "exit status 1"},
		{flags: "-dry-run", dryRun: "403", want: plan, err: "exit status 1"},
		{flags: "-yes", dryRun: `403 "key":"app/a"`, err: "nothing was changed: app/a: it is 403"},
		{flags: "-dry-run", dryRun: "501", want: plan, err: "it is 501"},
		{flags: "-yes", commits: []string{deleted}, err: "apply again",
			want: plan + "app/a stays: somebody deleted it\n0 of 2 keys changed\n"},
		{flags: "-yes", dryRun: "413", err: "add -key-by-key"},
		{flags: "-yes -key-by-key", dryRun: `403 "key":"app/a"`, err: "nothing was changed: app/a: it is 403"},
		{flags: "-yes", commits: []string{"413"}, want: plan, err: "nothing was changed"},
		{flags: "-yes", commits: []string{"lost", "200"}, want: done},
		{flags: "-yes", commits: []string{"lost", `412 "changed":[{"key":"app/a","same":true},` + created + "]"},
			want: done},
		{flags: "-yes", commits: []string{"lost", `412 "changed":[` + created + "]"}, err: "nothing was changed",
			want: plan + "\"app/c\\u202e\" stays: somebody deleted it\n0 of 2 keys changed\n"},
		{flags: "-yes", commits: []string{"lost", deleted}, want: plan, err: "the outcome is unknown"},
		{flags: "-yes", commits: []string{"lost", "403"}, want: plan, err: "the outcome is unknown"},
		{flags: "-yes", commits: []string{"lost"}, want: plan, err: "the outcome is unknown"},
	} {
		gateway := &stepper{dryRun: tt.dryRun, commits: tt.commits}
		out, _, err := clitest.PlayOver(t, gateway, Apply, append(strings.Fields(tt.flags), "-p", ".", "app")...)
		if clitest.WithoutDiffs(out) != tt.want || !strings.Contains(fmt.Sprint(err), cmp.Or(tt.err, "<nil>")) {
			t.Errorf("%s %s %q:\n%s%v\nwant\n%s%s", tt.flags, tt.dryRun, tt.commits, out, err, tt.want, tt.err)
		}
	}
}

func TestUndoInOneStep(t *testing.T) {
	clitest.Serial(t)
	const done = "2 of 2 keys changed\n"
	for _, tt := range []struct {
		flags, dryRun, commit string
		keyByKey              bool
		end, err              string
	}{
		{commit: "200", end: done},
		{commit: `412 "changed":[{"key":"app/db/port","version":"` + record.At(clitest.ClusterNoon).String() + `"}]`, err: "undo again",
			end: "app/db/port stays: somebody changed it at 12:00:00\n0 of 2 keys changed\n"},
		{flags: "-key-by-key", keyByKey: true, end: done},
		{dryRun: "413", keyByKey: true, end: done},
		{dryRun: "501", keyByKey: true, end: done},
		{dryRun: `403 "key":"app/db/port"`, err: "nothing was changed: app/db/port"},
	} {
		clitest.WithPast(t, clitest.ADayOf("app/db/"), func(t *testing.T, c clitest.Cluster) {
			host := `{"key":"app/db/host"}`
			port := `{"key":"app/db/port","version":"` + c.Client.Get(t.Context(), c.Addr, "app/db/port").Version + `"}`
			gateway := &stepper{history: c.HTTP.Transport, dryRun: tt.dryRun, commits: []string{tt.commit}}
			out, _, err := c.PlayOver(gateway, historycmd.Undo, strings.Fields(tt.flags+" -yes -to 1h app/db/")...)
			if !strings.HasSuffix(out, tt.end) || !strings.Contains(fmt.Sprint(err), cmp.Or(tt.err, "<nil>")) {
				t.Errorf("%+v:\n%s%v", tt, out, err)
			}
			if written := c.ValueOf("app/db/host") != "" || c.ValueOf("app/db/port") != "5433"; written != tt.keyByKey {
				t.Errorf("%+v: keyByKey is %v", tt, !tt.keyByKey)
			}
			sent := strings.Contains(gateway.body, host) && strings.Contains(gateway.body, port)
			if sent != (tt.commit != "") {
				t.Errorf("%+v sends %s", tt, gateway.body)
			}
		})
	}
}

func TestAPlanThatGoesKeyByKeyCountsWhatIsUnknown(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("a", []byte("2"), 0o600); err != nil {
		t.Fatal(err)
	}
	for reply, want := range map[string]string{"lost": "were changed, and perhaps up to 1 more: ", "403": "were changed: "} {
		_, _, err := clitest.PlayOver(t, &stepper{commits: []string{reply}}, Apply, "-yes", "-key-by-key", ".", "app")
		if text := fmt.Sprint(err); !strings.Contains(text, want) || strings.Contains(text, "or none") {
			t.Errorf("apply says %q, want %q", text, want)
		}
	}
}

// lostUndos is a gateway whose responses to the undo of one key never arrive.
type lostUndos struct{ *stepper }

func (g lostUndos) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodPost || r.ContentLength > 0 {
		return g.stepper.RoundTrip(r)
	}
	httptrace.ContextClientTrace(r.Context()).GotConn(httptrace.GotConnInfo{})
	return nil, io.ErrUnexpectedEOF
}

func TestAnUndoThatGoesKeyByKeyCountsWhatIsUnknown(t *testing.T) {
	clitest.Serial(t)
	clitest.WithPast(t, clitest.ADayOf("app/db/"), func(t *testing.T, c clitest.Cluster) {
		gateway := lostUndos{&stepper{history: c.HTTP.Transport}}
		_, _, err := c.PlayOver(gateway, historycmd.Undo, "-yes", "-key-by-key", "-to", "1h", "app/db/")
		if !strings.Contains(fmt.Sprint(err), "0 of 2 keys were changed, and perhaps up to 2 more") {
			t.Errorf("undo says %v", err)
		}
	})
}

func TestAnUndoAcrossAnAdoptionNamesTheFolder(t *testing.T) {
	const since = `"since":"2000-01-01T11:30:00.5Z"`
	for entry, named := range map[string]bool{since: true, `"since":"1999-01-01T00:00:00Z"`: false} {
		_, _, err := clitest.Play(t, historycmd.Undo, []string{"-to", "1h", "app/"}, func(r *http.Request, _ string) (int, io.Reader) {
			if r.URL.Path == "/kv/"+record.FoldersKey {
				return 200, strings.NewReader(`{"folders":{"app/db/":{"in":"ringkv",` + entry + `}}}`)
			}
			return 410, strings.NewReader(`{"error":"gone","detail":"gone",` + since + `}`)
		})
		if text := fmt.Sprint(err); !strings.Contains(text, "that far back") || strings.Contains(text, "app/db/") != named {
			t.Errorf("with %s, undo says %s", entry, text)
		}
	}
}
