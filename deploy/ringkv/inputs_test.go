//go:build unix

package main

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"ringkv/deploy/ringkv/internal/input"
	"ringkv/gateway/formats/keyfile"
)

// hints returns what has been written to os.Stderr since the last call.
func hints(t *testing.T) func() string {
	file, err := os.Create(filepath.Join(t.TempDir(), "stderr"))
	if err != nil {
		t.Fatal(err)
	}
	before, seen := os.Stderr, 0
	os.Stderr = file
	t.Cleanup(func() { os.Stderr, _ = before, file.Close() })
	var mu sync.Mutex // a command may run in the background
	return func() string {
		mu.Lock()
		defer mu.Unlock()
		text, _ := os.ReadFile(file.Name())
		text, seen = text[seen:], len(text)
		return string(text)
	}
}

// pipeIn makes text the standard input.
func pipeIn(t *testing.T, text string) {
	from, to, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	before := os.Stdin
	os.Stdin = from
	t.Cleanup(func() { os.Stdin, _ = before, from.Close() })
	outsideOfBubbles <- func() { // the pipe may be full until the command reads it
		_, _ = io.WriteString(to, text)
		_ = to.Close()
	}
}

func TestImportOfFiles(t *testing.T) {
	const hello = `{"key":"a","value":"hello"}` + "\n"
	var zipped bytes.Buffer
	w := gzip.NewWriter(&zipped)
	_, _ = io.WriteString(w, hello)
	_ = w.Close()
	t.Chdir(t.TempDir())
	said := hints(t)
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
		{name: "a key twice", arg: "keys", file: `{"key":"a","value":"first"}` + line(1) + hello,
			sent: "1= a=hello ", says: "the last one wins"},
		{name: "a leading slash", arg: "keys", file: `{"key":"/a","value":""}`, sent: "/a= "},
		{name: "Consul's entries without flags", arg: "-", says: "value_base64: .value", fails: true,
			file: `{"key":"a/","value":""}{"key":"a/b","value":"Yg=="}{"key":"c","value":"YWJj"}`},
		{name: "those without padding", arg: "keys", file: `{"key":"a","value":"YWJj"}`,
			sent: "a=YWJj ", says: "could be base64"},
		{name: "a random secret", arg: "keys", file: `{"key":"a","value":"/wCA/w=="}`, sent: "a=/wCA/w== ",
			says: "could be base64"},
		{name: "files joined by cat", arg: "-", file: "\ufeff" + line(1) + "\ufeff" + hello, sent: "1= a=hello "},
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
			pipeIn(t, tt.file)
		} else if err := os.WriteFile("keys", []byte(tt.file), 0o600); err != nil {
			t.Fatal(err)
		}
		var mu sync.Mutex
		sent := ""
		_, _, err := play(t, importCommand, strings.Fields(tt.arg),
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

func TestPutInALoopThatReadsAFile(t *testing.T) {
	path, before := filepath.Join(t.TempDir(), "pairs"), os.Stdin
	defer func() { os.Stdin = before }()
	hints(t)
	writeFile(t, path, []byte("a\nb 2\n"))
	for _, tt := range []struct {
		read       int64
		args, want string
	}{{0, "a", "a\nb 2\n<nil>"}, {2, "a -", "b 2\n<nil>"}, {2, "a", "there is no VALUE, and standard input is a file"}} {
		file, err := os.Open(path)
		if err == nil {
			defer file.Close()
			_, err = file.Seek(tt.read, io.SeekStart)
		}
		if os.Stdin = file; err != nil {
			t.Fatal(err)
		}
		value, err := readValue(t.Context(), strings.Fields(tt.args)[1:])
		if got := fmt.Sprint(string(value), err); !strings.HasPrefix(got, tt.want) {
			t.Errorf("put %s after %d bytes: %q, want %q", tt.args, tt.read, got, tt.want)
		}
		if rest, _ := io.ReadAll(file); err != nil && string(rest) != "b 2\n" {
			t.Errorf("after the refusal, the loop gets %q", rest)
		}
	}
}

// An empty result is a success only if the name exists.
func TestNamesInTheHistory(t *testing.T) {
	withPast(t, aDay(), func(t *testing.T, c testCluster) {
		for name, want := range map[string]string{
			"app/db/": "", "app/still": "", "app/short": "", "ap/": "no key is known at ap/",
			"/app/": "Leave out the leading slash", "app": "add a slash: app/", "/": "leading slash",
		} {
			for flags, cmd := range map[string]command{"-yes -to 1m": undoCommand, "-since 1m": diffCommand,
				"": logCommand, "-since 2m": logCommand, "-json": logCommand} {
				_, err := c.play(cmd, append(strings.Fields(flags), name)...)
				if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
					t.Errorf("%s %s %s: %v, want %q", cmd.name, flags, name, err, want)
				}
			}
		}
	})
}

func TestNamesOfPresentKeys(t *testing.T) {
	hints(t)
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
		c          command
		name, want string
	}{
		{exportCommand, "ap/", `no key that begins with "ap/"`},
		{exportCommand, "/app/", "leading slash"},
		{duCommand, "ap/", `no key that begins with "ap/"`}, {exportCommand, "/odd", ""},
		{readersCommand, "app/a", ""}, {readersCommand, "app/", ""}, {readersCommand, "ap", "no key ap"},
		{readersCommand, "/app/a", "leading slash"},
		{whereCommand, "new", ""}, {whereCommand, "/odd", ""}, {whereCommand, "/app/a", "leading slash"},
	} {
		_, _, err := play(t, tt.c, []string{tt.name}, gateway)
		if (err == nil) != (tt.want == "") || !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s %s: %v, want %q", tt.c.name, tt.name, err, tt.want)
		}
	}
	if _, _, err := play(t, exportCommand, nil, func(*http.Request, string) (int, io.Reader) {
		return 200, strings.NewReader("")
	}); err != nil {
		t.Errorf("export of an empty cluster: %v", err)
	}
}

func TestUndoSaysWhatItUnderstood(t *testing.T) {
	withPast(t, append(aDayOf("app/db/", "food"), write{key: "app", minutes: 5, value: "x"}), func(t *testing.T, c testCluster) {
		t.Setenv("TZ", "CET-1CEST")
		if _, err := c.play(undoCommand, "-yes", "-to", "12:30", "app"); err != nil {
			t.Fatal(err)
		}
		says := c.hints()
		for _, want := range []string{"2027-01-02 11:30:00 UTC", "http://" + c.addr,
			"Keys in app/ have"} {
			if !strings.Contains(says, want) {
				t.Errorf("undo says %s, want %s", says, want)
			}
		}
		t.Setenv("TZ", "Europe/Berln")
		for to, want := range map[string]string{"11:30": "TZ=Europe/Berln is no", "1m": "<nil>"} {
			_, err := c.play(undoCommand, "-to", to, "food")
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("-to %s in an unknown zone: %v, want %s", to, err, want)
			}
		}
	})
}

func TestErrorsAreSafeForTerminals(t *testing.T) {
	_, _, err := play(t, exportCommand, nil, func(*http.Request, string) (int, io.Reader) {
		return 400, strings.NewReader(`{"error":"bad_request","detail":"no \u001b[2J"}`)
	})
	if err == nil || !strings.Contains(err.Error(), `no \x1b[2J`) {
		t.Errorf("the error is %q, want the detail with an escape", err)
	}
}

func TestJSONIsSafeForTerminals(t *testing.T) {
	const raw = "{\"key\":\"é\u202e\",\"value\":\"\\\\\u009b\x7f\U000e0041😀\"}\n"
	const want = `{"key":"é\u202e","value":"\\\u009b\u007f\udb40\udc41😀"}` + "\n"
	for flags, c := range map[string]command{"": exportCommand, "-json": logCommand,
		" -json": statusCommand} {
		out, _, err := play(t, c, strings.Fields(flags), func(*http.Request, string) (int, io.Reader) {
			return 200, strings.NewReader(raw)
		})
		if err != nil || out != want {
			t.Errorf("%s prints %q (%v), want %q", c.name, out, err, want)
		}
	}
}
