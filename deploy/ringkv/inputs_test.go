//go:build unix

package main

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"

	"ringkv/deploy/ringkv/backupcmd"
	"ringkv/deploy/ringkv/clustercmd"
	"ringkv/deploy/ringkv/historycmd"
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/internal/input"
	"ringkv/deploy/ringkv/readcmd"
	"ringkv/gateway/formats/keyfile"
)

func TestImportOfFiles(t *testing.T) {
	const hello = `{"key":"a","value":"hello"}` + "\n"
	var zipped bytes.Buffer
	w := gzip.NewWriter(&zipped)
	_, _ = io.WriteString(w, hello)
	_ = w.Close()
	t.Chdir(t.TempDir())
	said := clitest.Hints(t)
	for _, tt := range []struct {
		name, arg, file string
		sent, says      string
		fails           bool
	}{
		{name: "a file", arg: "keys", file: hello, sent: "a=hello ", says: "gateway http://gw:8001"},
		{name: "@", arg: "@keys", file: hello, sent: "a=hello "},
		{name: "a pipe", arg: "-", file: hello, sent: "a=hello "},
		{name: "a long pipe", arg: "-", file: strings.Repeat("\n", input.PipeInMemory-9) + hello,
			sent: "a=hello "},
		{name: "gzip", arg: "keys", file: zipped.String(), sent: "a=hello "},
		{name: "a key twice", arg: "keys", file: `{"key":"a","value":"first"}` + clitest.ExportLine(1) + hello,
			sent: "1= a=hello ", says: "the last one wins"},
		{name: "a leading slash", arg: "keys", file: `{"key":"/a","value":""}`, sent: "/a= "},
		{name: "Consul's entries without flags", arg: "-", says: "value_base64: .value", fails: true,
			file: `{"key":"a/","value":""}{"key":"a/b","value":"Yg=="}{"key":"c","value":"YWJj"}`},
		{name: "those without padding", arg: "keys", file: `{"key":"a","value":"YWJj"}`,
			sent: "a=YWJj ", says: "could be base64"},
		{name: "a random secret", arg: "keys", file: `{"key":"a","value":"/wCA/w=="}`, sent: "a=/wCA/w== ",
			says: "could be base64"},
		{name: "files joined by cat", arg: "-", file: "\ufeff" + clitest.ExportLine(1) + "\ufeff" + hello, sent: "1= a=hello "},
		{name: "a backup in S3", arg: "s3://backups/prod", says: "ringkv restore", fails: true},
		{name: "base64 as text", arg: "-text keys", file: `{"key":"a","value":"Yg=="}`, sent: "a=Yg== "},
		{name: "base64 decoded", arg: "keys", file: `{"key":"a","value_base64":"Yg=="}`, sent: "a=b "},
		{name: "base64 in Consul's array", arg: "keys", file: `[{"key":"a","value":"WWc9PQ=="}]`,
			sent: "a=Yg== "},
		{name: "an empty file", arg: "keys", says: "no keys"},
		{name: "an empty pipe", arg: "-", file: "[]", says: "no keys", fails: true},
		{name: "JSON as the argument", arg: "[]", says: "standard input", fails: true},
		{name: "a directory", arg: ".", says: "is a directory", fails: true},
		{name: "no value", arg: "keys", file: hello + `{"key":"b"}`, says: "line 2", fails: true},
		{name: "text in an array", arg: "-", says: "Nothing was stored", fails: true,
			file: `[{"key":"a","value":"true"},{"key":"b","value":"db1.internal"}]`},
	} {
		if tt.arg == "-" {
			clitest.PipeIn(t, tt.file)
		} else if err := os.WriteFile("keys", []byte(tt.file), 0o600); err != nil {
			t.Fatal(err)
		}
		var mu sync.Mutex
		sent := ""
		_, _, err := clitest.Play(t, backupcmd.Import, strings.Fields(tt.arg),
			func(_ *http.Request, body string) (int, io.Reader) {
				mu.Lock()
				defer mu.Unlock()
				for line := range strings.Lines(body) {
					rec, _ := keyfile.ParseLine([]byte(line))
					sent += fmt.Sprintf("%s=%s ", rec.Key, rec.Value)
				}
				return 200, strings.NewReader("{}")
			})
		if says := fmt.Sprint(said(), err); sent != tt.sent || (err != nil) != tt.fails ||
			!strings.Contains(says, tt.says) {
			t.Errorf("%s: sends %q and says %s, want %q and %s", tt.name, sent, says, tt.sent, tt.says)
		}
	}
}

func TestNamesOfPresentKeys(t *testing.T) {
	clitest.Hints(t)
	gateway := func(r *http.Request, _ string) (int, io.Reader) {
		if !r.URL.Query().Has("prefix") {
			return 200, strings.NewReader("{}")
		}
		for _, key := range []string{"/odd", "app/a"} {
			if strings.HasPrefix(key, r.URL.Query().Get("prefix")) {
				return 200, strings.NewReader(`{"key":"` + key + `","value":""}` + "\n")
			}
		}
		return 200, strings.NewReader("")
	}
	for _, tt := range []struct {
		c          cli.Command
		name, want string
	}{
		{backupcmd.Export, "ap/", `no key that begins with "ap/"`},
		{backupcmd.Export, "/app/", "leading slash"},
		{readcmd.Du, "ap/", `no key that begins with "ap/"`}, {backupcmd.Export, "/odd", ""},
		{clustercmd.Readers, "app/a", ""}, {clustercmd.Readers, "app/", ""}, {clustercmd.Readers, "ap", "no key ap"},
		{clustercmd.Readers, "/app/a", "leading slash"},
		{clustercmd.Where, "new", ""}, {clustercmd.Where, "/odd", ""}, {clustercmd.Where, "/app/a", "leading slash"},
	} {
		_, _, err := clitest.Play(t, tt.c, []string{tt.name}, gateway)
		if (err == nil) != (tt.want == "") || !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s %s: %v, want %q", tt.c.Name, tt.name, err, tt.want)
		}
	}
	if _, _, err := clitest.Play(t, backupcmd.Export, nil, func(*http.Request, string) (int, io.Reader) {
		return 200, strings.NewReader("")
	}); err != nil {
		t.Errorf("export of an empty cluster: %v", err)
	}
}

func TestErrorsAreSafeForTerminals(t *testing.T) {
	_, _, err := clitest.Play(t, backupcmd.Export, nil, func(*http.Request, string) (int, io.Reader) {
		return 400, strings.NewReader(`{"error":"bad_request","detail":"no \u001b[2J"}`)
	})
	if err == nil || !strings.Contains(err.Error(), `no \x1b[2J`) {
		t.Errorf("the error is %q, want the detail with an escape", err)
	}
}

func TestJSONIsSafeForTerminals(t *testing.T) {
	const raw = "{\"key\":\"é\u202e\",\"value\":\"\\\\\u009b\x7f\U000e0041😀\"}\n"
	const want = `{"key":"é\u202e","value":"\\\u009b\u007f\udb40\udc41😀"}` + "\n"
	for flags, c := range map[string]cli.Command{"": backupcmd.Export, "-json": historycmd.Log,
		" -json": clustercmd.Status} {
		out, _, err := clitest.Play(t, c, strings.Fields(flags), func(*http.Request, string) (int, io.Reader) {
			return 200, strings.NewReader(raw)
		})
		if err != nil || out != want {
			t.Errorf("%s prints %q (%v), want %q", c.Name, out, err, want)
		}
	}
}
