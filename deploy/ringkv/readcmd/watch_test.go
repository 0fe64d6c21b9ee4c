package readcmd

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
)

const (
	resetLine   = `{"reset":true}` + "\n"
	revokedLine = `{"error":"forbidden","detail":"the token is gone","retryable":false}` + "\n"
)

func endLine(cursor string) string {
	return `{"cursor":"` + cursor + `","keys":1,"time":"2000-01-01T12:00:00Z"}` + "\n"
}

func TestWatchResumesBehindTheLastWholeBatch(t *testing.T) {
	said, cursors := clitest.Hints(t), ""
	out, took, err := clitest.Play(t, Watch, []string{"-json", "app/"}, func(r *http.Request, _ string) (int, io.Reader) {
		cursors += r.URL.Query().Get("cursor") + ","
		switch strings.Count(cursors, ",") {
		case 1:
			return 200, clitest.BreakOff(resetLine + clitest.ExportLine(1) + endLine("a") + clitest.ExportLine(9))
		case 2:
			return 200, strings.NewReader(clitest.ExportLine(9) + `{"error":"not_ready","detail":"stopping","retryable":true}` + "\n")
		case 3:
			return 502, clitest.HTMLPage{Reader: strings.NewReader("<h1>Bad Gateway")}
		case 4:
			return 200, io.MultiReader(strings.NewReader(clitest.ExportLine(2)+endLine("b")+clitest.ExportLine(9)),
				clitest.Silence{Context: r.Context()})
		case 5: // not even a header
			<-r.Context().Done()
			return clitest.Lost, nil
		case 6:
			return 200, strings.NewReader(clitest.ExportLine(9))
		}
		return 200, strings.NewReader(endLine("c") + clitest.ExportLine(9) + revokedLine)
	})
	want := resetLine + clitest.ExportLine(1) + endLine("a") + clitest.ExportLine(2) + endLine("b") + endLine("c")
	if out != want || cursors != ",a,a,a,b,b,b," || err == nil || !strings.Contains(err.Error(), "the token is gone") {
		t.Errorf("watch sends the cursors %s, ends with %v, and prints\n%s", cursors, err, out)
	}
	if took < 6*10*time.Second || took > 90*time.Second {
		t.Errorf("it took %v, want twice three heartbeats and the backoff", took)
	}
	if text := said(); !strings.Contains(text, "reconnecting: stopping") || !strings.Contains(text, "went silent") ||
		strings.Count(text, "reconnected") != 2 {
		t.Errorf("standard error has\n%s", text)
	}
}

func TestWatchOutlastsALongOutage(t *testing.T) {
	said, asked := clitest.Hints(t), 0
	_, took, _ := clitest.Play(t, Watch, nil, func(*http.Request, string) (int, io.Reader) {
		if asked++; asked < 100 {
			return 503, strings.NewReader(`{"error":"quorum_unavailable","detail":"no quorum","retryable":true}`)
		}
		return 403, strings.NewReader(revokedLine)
	})
	if text := said(); asked != 100 || took < 10*time.Minute || took > 40*time.Minute || strings.Count(text, "\n") != 1 {
		t.Errorf("%d requests in %v, and standard error has\n%s", asked, took, text)
	}
}

func TestWatchEndsAtAPermanentError(t *testing.T) {
	for _, c := range []struct {
		folder     string
		status     int
		body, want string
	}{
		{"app/", 0, "", "no gateway responds"},
		{"app/", 200, "<html>\n", "can't be read"},
		{"app/", 400, `{"error":"bad_key","detail":"why"}`, "why"},
		{"app/", 403, revokedLine, "CONSUL_HTTP_TOKEN"},
		{"app/", 404, `{"error":"not_found"}`, "no older than this program"},
		{"app/", 413, `{"error":"value_too_large","detail":"why"}`, "why"},
		{"app/", 501, `{"error":"not_supported","detail":"why"}`, "why"},
	} {
		_, took, err := clitest.Play(t, Watch, []string{c.folder}, func(*http.Request, string) (int, io.Reader) {
			return c.status, strings.NewReader(c.body)
		})
		if err == nil || took > 0 || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: watch ends with %v after %v", c, err, took)
		}
	}
}

func TestWatchDoesNotRepeatTheAdviceToSendAToken(t *testing.T) {
	_, _, err := clitest.Play(t, Watch, []string{"app/"}, func(*http.Request, string) (int, io.Reader) {
		return 403, strings.NewReader(`{"error":"forbidden","detail":"any words","needs":"key:read on app/"}`)
	})
	if err == nil || err.Error() != "any words" {
		t.Errorf("watch ends with %v, want only the gateway's words", err)
	}
}

func TestWatchPrintsAnyValueSafely(t *testing.T) {
	clitest.InUTC(t)
	lines := []byte(resetLine)
	for _, value := range []string{"", "\x1b[2J\n", "\u202e", "\xff", strings.Repeat("x", 1000), strings.Repeat("x", 8<<20)} {
		lines = keyfile.AppendLine(lines, record.Record{Key: "k", Value: []byte(value), Version: clitest.Ago(1)})
	}
	stream := func(*http.Request, string) (int, io.Reader) {
		return 200, strings.NewReader(string(lines) + "{\"key\":\"\u202e\",\"delete\":true}\n" +
			endLine("a") + endLine("b") + revokedLine)
	}
	const want = `12:00:00  reset   .
12:00:00  put     k  ""
12:00:00  put     k  "\x1b[2J\n"
12:00:00  put     k  "\u202e"
12:00:00  put     k  1 B "\xff"
12:00:00  put     k  1000 B "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx"…
12:00:00  put     k  8.0 MiB "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx"…
12:00:00  delete  "\u202e"
`
	if out, _, err := clitest.Play(t, Watch, nil, stream); out != want {
		t.Errorf("watch ends with %v, and prints\n%.1000s", err, out)
	}
	if out, _, err := clitest.Play(t, Watch, []string{"-json"}, stream); len(out) < 8<<20 ||
		strings.ContainsAny(out, "\x1b\u202e") {
		t.Errorf("watch -json ends with %v, and prints %.1000q", err, out)
	}
}

func TestWatchTakesANewTokenFromItsFile(t *testing.T) {
	clitest.Hints(t)
	file, tokens := filepath.Join(t.TempDir(), "token"), ""
	t.Setenv("CONSUL_HTTP_TOKEN_FILE", file)
	if err := os.WriteFile(file, []byte("renewed\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, _, err := clitest.Play(t, Watch, []string{"app/"}, func(r *http.Request, _ string) (int, io.Reader) {
		tokens += r.Header.Get("X-Consul-Token") + " at " + r.URL.Query().Get("cursor") + ","
		return 200, strings.NewReader(endLine("a") + revokedLine)
	})
	if tokens != "secret at ,renewed at a," || err == nil {
		t.Errorf("watch sends %s and ends with %v", tokens, err)
	}
}

func TestWatchExplainsAnEmptyStart(t *testing.T) {
	empty := strings.Replace(endLine("a"), `"keys":1`, `"keys":0`, 1)
	for name, want := range map[string]string{"/app/": "Leave out the leading slash", "app": "add a slash: app/"} {
		said := clitest.Hints(t)
		clitest.Play(t, Watch, []string{name}, func(*http.Request, string) (int, io.Reader) {
			return 200, strings.NewReader(resetLine + empty + empty + revokedLine)
		})
		if text := said(); strings.Count(text, want) != 1 {
			t.Errorf("watch %s says %q, want %q once", name, text, want)
		}
	}
}
