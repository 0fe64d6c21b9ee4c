//go:build unix

package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/backupcmd"
	"ringkv/deploy/ringkv/changecmd"
	"ringkv/deploy/ringkv/historycmd"
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/migrationcmd"
	"ringkv/deploy/ringkv/readcmd"
)

// A slowBody sends a line each second. The line "cut" breaks the connection.
type slowBody struct{ lines []string }

func (b *slowBody) Read(p []byte) (int, error) {
	if len(b.lines) == 0 {
		return 0, io.EOF
	}
	time.Sleep(time.Second + time.Millisecond) // never at the moment of a sample
	next := b.lines[0]
	b.lines = b.lines[1:]
	if next == "cut" {
		return 0, io.ErrUnexpectedEOF
	}
	return copy(p, next+"\n"), nil
}

// A slowGateway responds to each request with the lines that it returns, if the client accepts those.
type slowGateway func(*http.Request) []string

func (g slowGateway) RoundTrip(r *http.Request) (*http.Response, error) {
	header := http.Header{"Content-Type": {"application/json"}}
	if strings.Contains(r.Header.Get("Accept"), "application/x-ndjson") {
		header.Set("Content-Type", "application/x-ndjson")
	}
	return &http.Response{StatusCode: http.StatusOK, Header: header, Request: r, Body: io.NopCloser(&slowBody{g(r)})}, nil
}

func progressLines(phase string, seconds int) (lines []string) {
	for i := range seconds {
		lines = append(lines, fmt.Sprintf(`{"progress":{"phase":%q,"done":%d,"total":1000}}`, phase, 10*(i+1)))
	}
	return lines
}

func TestAMoveFollowsTheGatewaysLines(t *testing.T) {
	const (
		plan     = `{"keys":3}`
		moved    = `{"keys":3,"held_seconds":0.5}`
		written  = `{"keys":3,"written_in_consul":["a/\n"],"written_in_consul_count":2}`
		notReady = `{"success":false,"error":"not_ready","status":503,"detail":"stopped","outcome":"none","retryable":true}`
		conflict = `{"success":false,"error":"conflict","status":409,"detail":"too slow","outcome":"none"}`
		unknown  = "ringkv folders shows where a/ is now"
	)
	after := func(phase string, last ...string) []string { return append(progressLines(phase, 2), last...) }
	said := clitest.Hints(t)
	for _, tt := range []struct {
		command     cli.Command
		plan        string
		move        []string
		fails       bool
		says, never string
	}{
		{migrationcmd.Adopt, plan, append(progressLines("copy", 12), moved), false,
			"copying: 80 of 1000 keys, 8%, about 1m", "wait for"},
		{migrationcmd.Adopt, plan, after("copy", moved, "cut"), false, "", "copying"},
		{migrationcmd.Adopt, plan, after("copy", conflict, "cut"), true, "a/ was not moved: too slow", unknown},
		{migrationcmd.Adopt, plan, after("cutover", notReady, "cut"), true, unknown, "not moved"},
		{migrationcmd.Adopt, plan, after("copy", `{"progress":{"phase":"failed","done":0}}`, notReady, "cut"), true,
			"not moved", unknown},
		{migrationcmd.Adopt, plan, after("copy", "cut"), true, unknown, "not moved"},
		{migrationcmd.Adopt, plan, after("copy"), true, unknown, "not moved"},
		{migrationcmd.Adopt, plan, after("verify", notReady), true, "a/ has moved to ringkv", "not moved"},
		{migrationcmd.Adopt, plan, after("verify", "cut"), true, "-include-written deletes them", unknown},
		{migrationcmd.Release, plan, after("cleanup", "cut"), true, "a/ has moved to Consul", "-include-written"},
		{migrationcmd.Release, plan, []string{`{"old_copies_error":"down"}`}, false, "still have old copies of a/ (down)", "not moved"},
		{migrationcmd.Adopt, plan, []string{written}, true, "NOT copied:\nringkv:   \"a/\\n\"\nringkv:   … and 1 more\n", "has failed"},
		{migrationcmd.Adopt, written, []string{moved}, false, "", "NOT copied"},
		{migrationcmd.Release, written, []string{written}, false, "", "NOT copied"},
		{migrationcmd.Adopt, plan, []string{`{"unverified":"down\u001b"}`}, true, `down\x1b. ringkv folders and`, "NOT copied"},
		{migrationcmd.Adopt, plan, []string{`{"deleted_in_consul":["a/x"],"deleted_in_consul_count":1}`}, true,
			"still has them:\nringkv:   a/x\n", "NOT copied"},
		{migrationcmd.Adopt, `{"estimated_wait_seconds":0.5}`, []string{moved}, false, "", "wait for"},
		{migrationcmd.Adopt, `{"estimated_wait_seconds":3}`, []string{moved}, false,
			"ringkv: requests will wait for about 3.0 s\n", "-hold"},
		{migrationcmd.Release, `{"estimated_wait_seconds":5.2,"obstacles":["longer than -hold 5s"],"obstacle_count":1}`,
			[]string{moved}, true,
			"longer than -hold 5s", "is in Consul"},
	} {
		_, _, err := clitest.PlayOver(t, slowGateway(func(r *http.Request) []string {
			if r.URL.Query().Has("plan") {
				return []string{tt.plan}
			}
			return tt.move
		}), tt.command, "-yes", "-replace", "a/")
		got := fmt.Sprint(said(), err)
		if (err != nil) != tt.fails || !strings.Contains(got, tt.says) || strings.Contains(got, tt.never) {
			t.Errorf("%s with %s and %q says %q, want %q and not %q", tt.command.Name, tt.plan, tt.move, got, tt.says, tt.never)
		}
	}
}

func TestLongCommandsLogTheirPhase(t *testing.T) {
	file := filepath.Join(t.TempDir(), "keys.jsonl")
	if err := os.WriteFile(file, []byte(clitest.ExportLine(1)), 0o600); err != nil {
		t.Fatal(err)
	}
	gateway := slowGateway(func(r *http.Request) (lines []string) {
		switch path := r.URL.Path; {
		case strings.HasPrefix(path, "/folders"):
			return append(progressLines("compare", 12), "{}")
		case path == "/import":
			return append(make([]string, 12), "{}")
		case path != "/export" && path != "/du" && !strings.HasPrefix(path, "/log/"):
			return []string{"{}"}
		}
		for i := range 15 {
			lines = append(lines, fmt.Sprintf(`{"key":"a/%02d","value":""}`, i))
		}
		return lines
	})
	said := clitest.Hints(t)
	for _, tt := range []struct {
		command    cli.Command
		args, says string
	}{
		{migrationcmd.Folders, "", "comparing: 90 of 1000 keys"},
		{migrationcmd.Finish, "a/", "comparing: 90 of 1000 keys"},
		{backupcmd.Import, file, "storing: 0 of 1 key"},
		{backupcmd.Export, "a/", "reading a/: "},
		{readcmd.Get, "-r a/", "reading a/: "},
		{readcmd.Grep, "x a/", "reading a/: "},
		{readcmd.Du, "a/", "reading a/: "},
		{changecmd.Rm, "-r -dry-run a/", "reading a/: "},
		{historycmd.Log, "a/", "reading the history: 9 keys"},
		{historycmd.Log, "-json a/", "reading the history: 9 lines"},
	} {
		out, _, err := clitest.PlayOver(t, gateway, tt.command, strings.Fields(tt.args)...)
		if got := said(); !strings.Contains(got, "ringkv: "+tt.says) || strings.Contains(out, tt.says) {
			t.Errorf("%s %s says %q and %v, want %q", tt.command.Name, tt.args, got, err, tt.says)
		}
	}
}
