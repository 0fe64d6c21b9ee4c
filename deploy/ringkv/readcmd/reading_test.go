//go:build unix

package readcmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/clustercmd"
	"ringkv/deploy/ringkv/historycmd"
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/migrationcmd"
	"ringkv/gateway/formats/keyfile"
	"ringkv/gateway/program/settings"
)

func TestReadingCommands(t *testing.T) {
	run := func(name string, test func(t *testing.T, c clitest.Cluster)) {
		t.Run(name, func(t *testing.T) {
			clitest.WithCluster(t, clitest.InMemory, func(t *testing.T, c clitest.Cluster) {
				for key, value := range map[string]string{"app/db/host": "db1.internal", "app/hosts": "DB1xinternal\n\ndb2\n",
					"app/logo": "db1\x00\xff", "app/empty": "", "app/0": "-x", "apple": "db1.internal"} {
					c.Put("/kv/"+key, "", []byte(value))
				}
				c.Put("/kv/app/lease?ttl=1h", "text/plain", []byte("me"))
				c.Put("/v1/kv/flagged?flags=7", "", []byte("f"))
				test(t, c)
			})
		})
	}
	stdout := func(c clitest.Cluster, args ...string) string {
		status, out, errs := c.Ringkv(args...)
		if status != 0 {
			c.T.Errorf("ringkv %q: status %d, %s", args, status, errs)
		}
		return out
	}

	run("grep", func(t *testing.T, c clitest.Cluster) {
		c.ExpectExactly(0, "app/db/host:db1.internal\napple:db1.internal\n", "", "grep", "db1.internal")
		c.ExpectExactly(0, "app/db/host:db1.internal\napp/hosts:DB1xinternal\n", "", "grep", "-i", "db1.internal", "app/")
		c.ExpectExactly(0, "app/db/host\n", "", "grep", "-iFl", "DB1.", "app/")
		c.ExpectExactly(0, "app/hosts:db2\napp/lease:me\n", "", "grep", "-F", "db2\nme")
		c.ExpectExactly(0, "app/hosts:\n", "", "grep", "^$")
		c.ExpectExactly(0, "app/0:-x\n", "", "grep", "--", "-x")
		c.ExpectExactly(0, "", "app/logo: binary value matches", "grep", "db1", "app/logo")
		c.ExpectExactly(0, `{"key":"app/hosts","line":2,"text":""}`+"\n"+`{"key":"app/logo","binary":true}`+"\n", "",
			"grep", "-json", `^$|\x00`)
		c.ExpectExactly(1, "", "", "grep", "nowhere")
		c.ExpectExactly(2, "", "add -F", "grep", "(")
		c.ExpectExactly(2, "", "name a PATTERN", "grep")
		c.ExpectExactly(2, "", "Leave out the leading slash", "grep", "db1", "/app/")
	})
	outside := clitest.NewBridge(t)
	run("grep into a closed pipe", func(t *testing.T, c clitest.Cluster) {
		self, _ := os.Executable()
		r, w, err := os.Pipe()
		if err != nil || r.Close() != nil {
			t.Fatal(err)
		}
		defer w.Close()
		var errs strings.Builder
		// clitest.Main makes this the command.
		cmd := &exec.Cmd{Path: self, Args: []string{"ringkv", "grep", "-gateway", outside.Addr, "db"}, Stdout: w, Stderr: &errs}
		if err := outside.Run(c, cmd); errs.Len() > 0 || !slices.Contains([]int{0, 2}, cmd.ProcessState.ExitCode()) {
			t.Errorf("grep ends with %v, and says %q", err, &errs)
		}
	})
	run("get", func(t *testing.T, c clitest.Cluster) {
		c.ExpectExactly(0, "app/0:-x\napp/db/host:db1.internal\napp/empty:\napp/hosts:DB1xinternal\n\ndb2\napp/lease:me\n"+
			"app/logo:db1\x00\xff\n", "", "get", "-r", "app")
		c.ExpectExactly(0, stdout(c, "export"), "", "get", "-r", "-json", "")
		for line := range strings.Lines(stdout(c, "export")) {
			rec, _ := keyfile.ParseLine([]byte(line))
			c.ExpectExactly(0, line, "", "get", "-json", rec.Key)
		}
		c.ExpectExactly(1, "", "It is a folder", "get", "-json", "app")
		c.ExpectExactly(1, "", "there is no key", "get", "-r", "ap")
	})
	run("ls", func(t *testing.T, c clitest.Cluster) {
		want := "2\tT\t-\t-\tapp/0\n-\t-\t-\t-\tapp/db/\n0\tT\t-\t-\tapp/empty\n18\tT\t-\t-\tapp/hosts\n2\tT\tT\t-\tapp/lease\n" +
			"5\tT\t-\t-\tapp/logo\n"
		if got := regexp.MustCompile(`[\d-]{10}T[\d:]{8}`).ReplaceAllString(stdout(c, "ls", "-l", "app/"), "T"); got != want {
			t.Errorf("ls -l prints\n%s\nwant\n%s", got, want)
		}
		for _, prefix := range []string{"", "app", "app/", "app/0", "app/l", "app/db", "apple"} {
			for _, flags := range []string{"-r=false", "-r"} {
				names := regexp.MustCompile(`(?m)^.*\t`).ReplaceAllString(stdout(c, "ls", "-l", flags, prefix), "")
				c.ExpectExactly(0, names, "", "ls", flags, prefix)
			}
		}
		c.ExpectExactly(0, `{"folder":"app/"}`+"\n"+`{"key":"apple"}`+"\n", "", "ls", "-json", "app")
		var lease struct{ Size, Expires int64 }
		if err := json.Unmarshal([]byte(stdout(c, "ls", "-l", "-json", "app/lease")), &lease); err != nil ||
			lease.Size != 2 || lease.Expires < time.Now().Unix() {
			t.Errorf("ls -l -json has %+v, %v", lease, err)
		}
		c.ExpectExactly(1, "", "there is no key", "ls", "-l", "app/x")
	})
	run("JSON", func(t *testing.T, c clitest.Cluster) {
		clitest.PipeIn(t, `{"key":"imported","value":"."}`)
		for line, field := range map[string]string{"import": "stored", "backup " + t.TempDir(): "snapshot", "export": "key"} {
			out := stdout(c, append(strings.Fields(line), "-json")...)
			for text := range strings.SplitSeq(strings.TrimSuffix(out, "\n"), "\n") {
				var object map[string]any
				if err := json.Unmarshal([]byte(text), &object); err != nil || object[field] == nil {
					t.Errorf("%s -json prints %q, want objects with %s", line, out, field)
				}
			}
		}
	})
}

func TestGrepWithATokenForAPartOfTheKeys(t *testing.T) {
	for _, tt := range []struct {
		status          int
		page, out, says string
	}{
		{200, `{"keys":[{"key":"b","value":"eAo=","encoding":"base64"}],"filtered":true}`, "a:x\nb:x\n", "left out"},
		{400, `{"error":"bad_request","detail":"why"}`, "a:x\n", "incomplete after 1 key: why"},
	} {
		said := clitest.Hints(t)
		out, _, err := clitest.Play(t, Grep, []string{"x"}, func(r *http.Request, _ string) (int, io.Reader) {
			if r.URL.Path == "/export" {
				return 403, strings.NewReader(revokedLine)
			} else if r.URL.Query().Get("after") == "" {
				return 200, strings.NewReader(`{"keys":[{"key":"a","value":"x"}],"next":"a"}`)
			}
			return tt.status, strings.NewReader(tt.page)
		})
		cause := said()
		if exit, ok := errors.AsType[*settings.Exit](err); ok && exit.Status == 2 {
			cause = fmt.Sprint(exit.Err)
		}
		if out != tt.out || !strings.Contains(cause, tt.says) || (err == nil) != (tt.status == 200) {
			t.Errorf("%+v: grep prints %q, says %q, and ends with %v", tt, out, cause, err)
		}
	}
}

func TestGrepFailsIfTheScanBreaksOff(t *testing.T) {
	clitest.Hints(t)
	out, _, err := clitest.Play(t, Grep, []string{"x"}, func(r *http.Request, _ string) (int, io.Reader) {
		if r.URL.Query().Has("after") {
			return clitest.Lost, nil
		}
		return 200, clitest.BreakOff(`{"key":"a","value":"x"}` + "\n")
	})
	if exit, ok := errors.AsType[*settings.Exit](err); out != "a:x\n" || !ok || exit.Status != 2 {
		t.Errorf("grep prints %q, and ends with %v", out, err)
	}
}

func TestDiffAsJSON(t *testing.T) {
	clitest.Serial(t)
	clitest.WithPast(t, clitest.ADay(), func(t *testing.T, c clitest.Cluster) {
		out, err := c.Play(historycmd.Diff, "-json", "-since", "30m", "app/")
		got := ""
		for line := range strings.Lines(out) {
			var ch struct {
				Key     string
				Was, Is json.RawMessage
			}
			err = errors.Join(err, json.Unmarshal([]byte(line), &ch))
			was, _ := keyfile.ParseLine(ch.Was) // null leaves it zero
			is, _ := keyfile.ParseLine(ch.Is)
			got += fmt.Sprintf("%s: %s=%q, %s=%q %s\n", ch.Key, was.Key, was.Value, is.Key, is.Value, is.Type)
		}
		want := strings.Join([]string{`app/db/host: app/db/host="db1.internal", ="" `,
			`app/db/port: app/db/port="5432", app/db/port="5433" `, `app/flag: app/flag="on", app/flag="on" text/html`,
			`app/new: ="", app/new="\x1b[31m" `, ""}, "\n")
		if got != want || err != nil {
			t.Errorf("diff -json ends with %v, and prints\n%s", err, out)
		}
	})
}

func TestJSONAboutTheCluster(t *testing.T) {
	clitest.Hints(t)
	const owner = `{"id":"n1","address":"h:1","passing":true}`
	const reader = `{"client":"h:2","key":"k","since":"2000-01-01T00:00:00Z","newest":true,"waits":false}`
	for _, tt := range []struct {
		command            cli.Command
		args, answer, want string
	}{
		{clustercmd.Where, "k", `{"owners":[` + owner + "," + owner + "]}", owner + "\n" + owner},
		{clustercmd.Readers, "k", `{"readers":[` + reader + "]}", reader},
		{migrationcmd.Folders, "", `{"folders": {}}`, `{"folders":{}}`},
		{migrationcmd.Adopt, "-yes app/", `{"keys":1}`, `{"keys":1}`},
	} {
		out, _, err := clitest.Play(t, tt.command, strings.Fields("-json "+tt.args), func(*http.Request, string) (int, io.Reader) {
			return 200, strings.NewReader(tt.answer + "\n")
		})
		if out != tt.want+"\n" || err != nil {
			t.Errorf("%s -json ends with %v, and prints %s", tt.command.Name, err, out)
		}
	}
}

func TestAnEscapedBackslashIsNoOperatorOfGrep(t *testing.T) {
	if got := findOtherEscape(`a\\|b\.`, false); got != "" {
		t.Errorf("%s passes for an operator", got)
	}
}
