package backupcmd

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/readcmd"
	"ringkv/gateway/formats/keyfile"
)

func TestExportGoesOnBehindTheLastWholeLine(t *testing.T) {
	asked := ""
	out, _, err := clitest.Play(t, Export, []string{"p&"}, func(r *http.Request, _ string) (int, io.Reader) {
		asked += r.Header.Get("X-Consul-Token") + " " + r.URL.String() + "\n"
		switch strings.Count(asked, "\n") {
		case 1:
			return 200, clitest.BreakOff(clitest.ExportLine(1) + clitest.ExportLine(2))
		case 2:
			return 0, nil
		case 3:
			return 503, strings.NewReader(`{"error":"overloaded","retryable":true}`)
		}
		return 200, strings.NewReader(clitest.ExportLine(3))
	})
	if want := clitest.ExportLine(1) + clitest.ExportLine(2) + clitest.ExportLine(3); err != nil || out != want {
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
	out, took, err := clitest.Play(t, Export, nil, func(*http.Request, string) (int, io.Reader) {
		if asked++; asked == 1 {
			return 200, clitest.BreakOff(clitest.ExportLine(1))
		}
		return 200, clitest.BreakOff("")
	})
	if err == nil || !strings.Contains(err.Error(), "keys are missing behind the first 1") ||
		out != clitest.ExportLine(1)+keyfile.IncompleteLine || asked > 7 || took > time.Minute {
		t.Errorf("export prints %q and fails with %v after %d requests in %v", out,
			err, asked, took)
	}
}

// Before a gateway has answered once, its address is likely to be wrong.
func TestNobodyAnswers(t *testing.T) {
	_, took, err := clitest.Play(t, Export, nil, func(*http.Request, string) (int, io.Reader) {
		return 0, nil
	})
	if took > 0 || err == nil || !strings.Contains(err.Error(),
		"at gw:8001: start it, or name another") {
		t.Errorf("after %v: %v", took, err)
	}
	_, _, err = clitest.Play(t, Export, nil, func(*http.Request, string) (int, io.Reader) {
		return 404, strings.NewReader("Not Found")
	})
	if err == nil || !strings.Contains(err.Error(),
		`gw:8001 responds with 404 to /export, and is no gateway`) {
		t.Errorf("another server: %v", err)
	}
	out, _, err := clitest.Play(t, Export, nil, func(*http.Request, string) (int, io.Reader) {
		return 200, clitest.HTMLPage{Reader: strings.NewReader("<p>Log in\n")}
	})
	if err == nil || out != keyfile.IncompleteLine {
		t.Errorf("a proxy's page passes for keys: %q", out)
	}
}

func TestASilentGateway(t *testing.T) {
	_, took, err := clitest.Play(t, readcmd.Du, nil, func(r *http.Request, _ string) (int, io.Reader) {
		return 200, clitest.Silence{Context: r.Context()}
	})
	if took != client.IdleTimeout || err == nil || !strings.Contains(err.Error(), "the gateway went silent") {
		t.Errorf("after %v: %v", took, err)
	}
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
		text.WriteString(clitest.ExportLine(n))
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
		{name: "a bad line", file: all + "\n{\"key\":}\n" + clitest.ExportLine(many),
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
		out, took, err := clitest.Play(t, Import, []string{file}, s.serve)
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
	clitest.SetStdin(t, lines)
	giveUp := time.AfterFunc(10*time.Second, func() { _ = typist.Close() })
	defer giveUp.Stop()
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	if err := (&importRun{replace: new(replaceMode)}).run(ctx,
		cli.Call{Console: clitest.ProgramOf(t).Console, Out: io.Discard}); err == nil {
		t.Error("an import goes on until its lines end")
	}
}

func TestAnInterruptedImportCanBeRepeated(t *testing.T) {
	file := filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(file, []byte(clitest.ExportLine(1)), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	gateway, err := client.New(clitest.ProgramOf(t).Console, "gw", "")
	if err != nil {
		t.Fatal(err)
	}
	err = (&importRun{replace: new(replaceMode)}).run(ctx,
		cli.Call{Console: gateway.Console, Gateway: gateway, Args: []string{file}, Out: io.Discard})
	if err == nil || err.Error() != "stopped before the end: import the file again" {
		t.Errorf("an interrupted import says %v", err)
	}
}

func TestAnImportWithoutAnAnswerSaysThatKeysMayBeStored(t *testing.T) {
	said, file := clitest.Hints(t), filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(file, []byte(clitest.ExportLine(1)), 0o600); err != nil {
		t.Fatal(err)
	}
	silent := func(*http.Request, string) (int, io.Reader) { return clitest.Lost, nil }
	_, _, err := clitest.Play(t, Import, []string{file}, silent)
	if text := said(); err == nil || !strings.Contains(text, "may be stored") {
		t.Errorf("import ends with %v, and says %q", err, text)
	}
}

func TestImportSaysWhenItsCountsMayBeTooLow(t *testing.T) {
	said, file := clitest.Hints(t), filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(file, []byte(clitest.ExportLine(1)+clitest.ExportLine(2)), 0o600); err != nil {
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
		"a proxy's timeout":     {504, clitest.HTMLPage{Reader: strings.NewReader("too slow")}, true},
		"half an answer":        {200, clitest.BreakOff(""), true},
	} {
		asked := 0
		_, _, _ = clitest.Play(t, Import, []string{file}, func(*http.Request, string) (int, io.Reader) {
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
