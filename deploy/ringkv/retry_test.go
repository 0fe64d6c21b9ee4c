package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/gateway/formats/keyfile"
	"ringkv/gateway/program/settings"
)

// lost is the status with which a script drops the connection, and 0 that with which it refuses one.
const lost = -1

// A script answers requests in place of a gateway.
type script func(r *http.Request, body string) (status int, answer io.Reader)

func (s script) RoundTrip(r *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(r.Body)
	httptrace.ContextClientTrace(r.Context()).GetConn(r.Host)
	status, answer := s(r, string(body))
	if status == 0 {
		return nil, errors.New("connection refused")
	}
	if httptrace.ContextClientTrace(r.Context()).GotConn(httptrace.GotConnInfo{}); status == lost {
		return nil, io.ErrUnexpectedEOF
	}
	header := http.Header{}
	if text, ok := answer.(page); ok {
		header.Set("Content-Type", "text/html")
		answer = text.Reader
	}
	return &http.Response{StatusCode: status, Status: http.StatusText(status), Header: header,
		Body: io.NopCloser(answer)}, err
}

// A page is an answer for people.
type page struct{ io.Reader }

// play runs a command with a scripted gateway. It returns what the command prints, its error, and
// how long it took.
func play(t *testing.T, c command, args []string, s script) (
	out string, took time.Duration, err error,
) {
	return playOver(t, s, c, args...)
}

func playOver(t *testing.T, gw http.RoundTripper, c command, args ...string) (
	out string, took time.Duration, err error,
) {
	synctest.Test(t, func(t *testing.T) {
		gateway, cerr := client.New("gw", "secret")
		if cerr != nil {
			t.Fatal(cerr)
		}
		gateway.HTTP.Transport = gw
		time.Sleep(12 * time.Hour) // from midnight to noon
		out, took, err = runAt(t.Context(), gateway, c, args)
	})
	return out, took, err
}

// runAt runs a command with a given client. Its error is the command's own, not yet a line of text.
func runAt(ctx context.Context, gateway *client.Client, c command, args []string) (out string, took time.Duration, err error) {
	var text strings.Builder
	began := time.Now()
	flags, _, run := c.newFlags()
	if err = flags.Parse(args); err == nil {
		err = run(ctx, call{gateway: gateway, args: flags.Args(), out: &text, json: settings.Given(flags)["json"],
			patch: isSet(flags, "p")})
	}
	return text.String(), time.Since(began), err
}

func line(n int) string { return fmt.Sprintf("{\"key\":\"%d\",\"value\":\"\"}\n", n) }

// breakOff is an answer that ends within a line.
func breakOff(text string) io.Reader {
	return io.MultiReader(strings.NewReader(text+`{"key":"`), iotest.ErrReader(io.ErrUnexpectedEOF))
}

func TestExportGoesOnBehindTheLastWholeLine(t *testing.T) {
	asked := ""
	out, _, err := play(t, exportCommand, []string{"p&"}, func(r *http.Request, _ string) (int, io.Reader) {
		asked += r.Header.Get("X-Consul-Token") + " " + r.URL.String() + "\n"
		switch strings.Count(asked, "\n") {
		case 1:
			return 200, breakOff(line(1) + line(2))
		case 2:
			return 0, nil
		case 3:
			return 503, strings.NewReader(`{"error":"overloaded","retryable":true}`)
		}
		return 200, strings.NewReader(line(3))
	})
	if want := line(1) + line(2) + line(3); err != nil || out != want {
		t.Errorf("export prints %q (%v), want %q", out, err, want)
	}
	const first, next = "secret http://gw:8001/export?locks=&prefix=p%26\n",
		"secret http://gw:8001/export?after=2&locks=&prefix=p%26\n"
	if asked != first+next+next+next {
		t.Errorf("export asks for\n%s", asked)
	}
}

func TestExportGivesUp(t *testing.T) {
	asked := 0
	out, took, err := play(t, exportCommand, nil, func(*http.Request, string) (int, io.Reader) {
		if asked++; asked == 1 {
			return 200, breakOff(line(1))
		}
		return 200, breakOff("")
	})
	if err == nil || !strings.Contains(err.Error(), "keys are missing behind the first 1") ||
		out != line(1)+keyfile.IncompleteLine || asked > 7 || took > time.Minute {
		t.Errorf("export prints %q and fails with %v after %d requests in %v", out,
			err, asked, took)
	}
}

// Before a gateway has answered once, its address is likely to be wrong.
func TestNobodyAnswers(t *testing.T) {
	_, took, err := play(t, exportCommand, nil, func(*http.Request, string) (int, io.Reader) {
		return 0, nil
	})
	if took > 0 || err == nil || !strings.Contains(err.Error(),
		"at gw:8001: start it, or name another") {
		t.Errorf("after %v: %v", took, err)
	}
	_, _, err = play(t, exportCommand, nil, func(*http.Request, string) (int, io.Reader) {
		return 404, strings.NewReader("Not Found")
	})
	if err == nil || !strings.Contains(err.Error(),
		`gw:8001 responds with 404 to /export, and is no gateway`) {
		t.Errorf("another server: %v", err)
	}
	out, _, err := play(t, exportCommand, nil, func(*http.Request, string) (int, io.Reader) {
		return 200, page{strings.NewReader("<p>Log in\n")}
	})
	if err == nil || out != keyfile.IncompleteLine {
		t.Errorf("a proxy's page passes for keys: %q", out)
	}
}

func TestASilentGateway(t *testing.T) {
	_, took, err := play(t, duCommand, nil, func(r *http.Request, _ string) (int, io.Reader) {
		return 200, silence{r.Context()}
	})
	if took != client.IdleTimeout || err == nil || !strings.Contains(err.Error(), "the gateway went silent") {
		t.Errorf("after %v: %v", took, err)
	}
}

// A silence is a body that never comes.
type silence struct{ context.Context }

func (s silence) Read([]byte) (int, error) {
	<-s.Done()
	return 0, s.Err()
}

// A shelf takes lines as a gateway does, up to the first that it refuses.
type shelf struct {
	mu     sync.Mutex // guards what follows
	keys   map[string]bool
	refuse func(key string) string // returns an error in JSON, or nothing
}

func (s *shelf) serve(_ *http.Request, body string) (int, io.Reader) {
	s.mu.Lock()
	defer s.mu.Unlock()
	stored, n := 0, 0
	for line := range strings.Lines(body) {
		n++
		rec, err := keyfile.ParseLine([]byte(line))
		if err != nil {
			return 400, strings.NewReader(err.Error())
		}
		if problem := s.refuse(rec.Key); problem != "" {
			return 500, strings.NewReader(fmt.Sprintf(`{%s,"line":%d,"stored":%d}`,
				problem, n, stored))
		}
		s.keys[rec.Key] = true
		stored++
	}
	return 200, strings.NewReader(fmt.Sprintf(`{"stored":%d}`, stored))
}

func TestImport(t *testing.T) {
	const many = 30_000 // which makes several batches
	var text strings.Builder
	for n := range many {
		text.WriteString(line(n))
	}
	all := text.String()
	busy := `"error":"overloaded","detail":"too busy","retryable":true`
	for _, tt := range []struct {
		name, file string
		refuse     func(key string, asked int) string
		stored     int    // at least; exactly if there is no error
		problem    string // in the error
	}{
		{name: "nothing", file: ""},
		{name: "all is well", file: all, stored: many},
		{name: "a bad line", file: all + "\n{\"key\":}\n" + line(many),
			problem: "line 30002: want JSON such as"},
		{name: "a refused key", file: all, stored: 20_000, refuse: func(key string, _ int) string {
			if key != "20000" {
				return ""
			}
			return `"error":"bad_key","detail":"it is bad","retryable":false`
		}, problem: "line 20001: it is bad. All keys before it are stored: put this right"},
		{name: "busy at times", file: all, stored: many, refuse: func(key string, asked int) string {
			if asked > 2 || !strings.HasSuffix(key, "77") {
				return ""
			}
			return busy
		}},
		{name: "busy for good", file: all, stored: 10_000, refuse: func(key string, _ int) string {
			if key != "10000" {
				return ""
			}
			return busy
		}, problem: "line 10001: too busy. All keys before it are stored"},
	} {
		file := filepath.Join(t.TempDir(), "keys")
		if err := os.WriteFile(file, []byte(tt.file), 0o600); err != nil {
			t.Fatal(err)
		}
		asked := map[string]int{}
		s := shelf{keys: map[string]bool{}, refuse: func(key string) string {
			if asked[key]++; tt.refuse == nil {
				return ""
			}
			return tt.refuse(key, asked[key])
		}}
		out, took, err := play(t, importCommand, []string{file}, s.serve)
		if tt.problem == "" {
			want := fmt.Sprintf("%d keys stored, 0 left alone since they were there, 0 expired\n", tt.stored)
			if err != nil || out != want || len(s.keys) != tt.stored {
				t.Errorf("%s: import prints %s (%v), want %s", tt.name, out, err, want)
			}
			continue
		}
		if err == nil || !strings.Contains(err.Error(), tt.problem) || took > time.Minute {
			t.Errorf("%s: after %v, the error is %v, want %s", tt.name, took, err, tt.problem)
		}
		for n := range tt.stored {
			if !s.keys[fmt.Sprint(n)] {
				t.Errorf("%s: key %d is missing, before the line that failed", tt.name, n)
				break
			}
		}
	}
}

// Somebody has called import without a file, and waits.
func TestAnImportEndsWhileItWaitsForLines(t *testing.T) {
	lines, typist, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer func(before *os.File) { os.Stdin = before }(os.Stdin)
	os.Stdin = lines
	giveUp := time.AfterFunc(10*time.Second, func() { _ = typist.Close() })
	defer giveUp.Stop()
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	if err := (&importRun{replace: new(replaceMode)}).run(ctx, call{out: io.Discard}); err == nil {
		t.Error("an import goes on until its lines end")
	}
}

func TestAnInterruptedImportCanBeRepeated(t *testing.T) {
	file := filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(file, []byte(line(1)), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	gateway, err := client.New("gw", "")
	if err != nil {
		t.Fatal(err)
	}
	err = (&importRun{replace: new(replaceMode)}).run(ctx, call{gateway: gateway, args: []string{file}, out: io.Discard})
	if err == nil || err.Error() != "stopped before the end: import the file again" {
		t.Errorf("an interrupted import says %v", err)
	}
}

func TestAnImportWithoutAnAnswerSaysThatKeysMayBeStored(t *testing.T) {
	said, file := hints(t), filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(file, []byte(line(1)), 0o600); err != nil {
		t.Fatal(err)
	}
	silent := func(*http.Request, string) (int, io.Reader) { return lost, nil }
	_, _, err := play(t, importCommand, []string{file}, silent)
	if text := said(); err == nil || !strings.Contains(text, "may be stored") {
		t.Errorf("import ends with %v, and says %q", err, text)
	}
}

func TestImportSaysWhenItsCountsMayBeTooLow(t *testing.T) {
	said, file := hints(t), filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(file, []byte(line(1)+line(2)), 0o600); err != nil {
		t.Fatal(err)
	}
	const busy = `{"error":"overloaded","outcome":"none","retryable":true,"line":1`
	for name, tt := range map[string]struct {
		status int
		answer io.Reader
		warns  bool
	}{
		"no connection":         {0, nil, false},
		"a refusal":             {400, strings.NewReader(`{"error":"bad_key","outcome":"none","stored_later":1}`), false},
		"a retry":               {503, strings.NewReader(busy + "}"), false},
		"a retry of later keys": {503, strings.NewReader(busy + `,"stored_later":1}`), true},
		"an unknown outcome":    {500, strings.NewReader(`{"error":"outcome_unknown","outcome":"unknown"}`), true},
		"a proxy's timeout":     {504, page{strings.NewReader("too slow")}, true},
		"half an answer":        {200, breakOff(""), true},
	} {
		asked := 0
		_, _, _ = play(t, importCommand, []string{file}, func(*http.Request, string) (int, io.Reader) {
			if asked++; asked == 1 {
				return tt.status, tt.answer
			}
			return 200, strings.NewReader(`{"stored":1,"kept":1}`)
		})
		if text := said(); strings.Contains(text, "the counts may be too low") != tt.warns {
			t.Errorf("after %s, import says %q", name, text)
		}
	}
}
