package clitest

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/base/machine"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// PutAs writes keys with a token. Without ACLs, that makes another writer at the same address.
func (s Shell) PutAs(token string, keys ...string) {
	for _, key := range keys {
		s.With("CONSUL_HTTP_TOKEN="+token).Run(0, "", "ringkv put "+key+" "+token)
	}
}

// ImportKeys creates the keys 000, 001 and so on in a folder, and returns them as Shell.keys does.
func (s Shell) ImportKeys(folder string, n int) string {
	var lines strings.Builder
	for i := range n {
		fmt.Fprintf(&lines, `{"key":"%s%03d","value":"v%d","type":"text/plain","flags":7}`+"\n", folder, i, i)
	}
	s.SendToGateway("POST", "/import", lines.String())
	time.Sleep(time.Millisecond)
	return s.Keys(folder)
}

// A Shell runs single command lines as a user types them, one at a time.
type Shell struct {
	Cluster
	env         []string
	Interrupted context.Context // ending this context stands for Ctrl-C
	Proxies     *int            // how many have been started, for the next one's port
}

// Shell returns a shell without variables of its own.
func (c Cluster) Shell() Shell {
	return Shell{Cluster: c, Interrupted: c.T.Context(), Proxies: new(0)}
}

// With returns a shell with further variables. A test that sets others than RINGKV_GATEWAY can't run in parallel.
func (s Shell) With(env ...string) Shell {
	s.env = slices.Concat(s.env, env)
	return s
}

// Run wants an exit status, and a match of a regular expression in the output, which it returns.
func (s Shell) Run(status int, says, line string) string {
	s.T.Helper()
	p := ProgramOf(s.T)
	for _, variable := range s.env {
		name, value, _ := strings.Cut(variable, "=")
		if name == "RINGKV_GATEWAY" {
			p.Address = value
			continue
		}
		defer s.T.Setenv(name, os.Getenv(name))
		s.T.Setenv(name, value)
	}
	// All goes to standard error, so that the output has the order of a terminal.
	got := ExitStatus(machine.With(s.Interrupted, s.Machine()), p, s.words(line)[1:], p.Console.Err, p.Console.Err)
	out := s.Hints()
	if got != status || !regexp.MustCompile(says).MatchString(out) {
		s.T.Errorf("%s: status %d, want %d and %q:\n%.3000s", line, got, status, says, out)
	}
	return out
}

// words splits a command line. Bash does it if any character may be special, so that it judges how an undo is quoted.
func (s Shell) words(line string) []string {
	s.T.Helper()
	if joined := strings.ReplaceAll(line, " ", ""); output.ShellWord(joined) == joined {
		return strings.Fields(line)
	}
	tier.NeedTools(s.T, tier.Installed("bash", "bash"))
	out, err := exec.CommandContext(s.T.Context(), "bash", "-c", `printf '%s\0' `+line).Output()
	if err != nil {
		s.T.Fatalf("bash can't split %s: %v", line, err)
	}
	return strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00")
}

func (s Shell) Put(key, value string) {
	s.T.Helper()
	line, _ := json.Marshal(map[string]string{"key": key, "value": value})
	s.SendToGateway("POST", "/import?replace", string(line))
}

var VersionMember = regexp.MustCompile(`,"version":"[^"]*"`)

// Keys returns the export of a prefix, without versions.
func (s Shell) Keys(prefix string) string {
	return VersionMember.ReplaceAllString(s.SendToGateway("GET", "/export?locks&prefix="+url.QueryEscape(prefix), ""), "")
}

func (s Shell) ExpectKeys(prefix, want string) {
	s.T.Helper()
	if got := s.Keys(prefix); got != want {
		s.T.Errorf("%s has\n%.1000swant\n%.1000s", prefix, got, want)
	}
}

var printedUndo = regexp.MustCompile(`(?m)^  (ringkv undo .*)$`)

// UndoLineIn returns the undo command in some output, with -yes.
func UndoLineIn(output string) string {
	if match := printedUndo.FindStringSubmatch(output); match != nil {
		return strings.Replace(match[1], "undo", "undo -yes", 1)
	}
	return "ringkv has-printed-no-undo"
}

func WithShell(t *testing.T, o inprocess.Options, body func(t *testing.T, s Shell)) {
	WithCluster(t, o, func(t *testing.T, c Cluster) {
		c.OutwaitSkew()
		body(t, c.Shell())
	})
}

func (s Shell) ExpectValue(key, want string) {
	s.T.Helper()
	s.Run(0, "^"+regexp.QuoteMeta(want)+"$", "ringkv get "+key)
}

// Answering returns a shell whose reads below a path reach a handler, in place of the gateway.
func (s Shell) Answering(path string, handler http.HandlerFunc) Shell {
	routes := http.NewServeMux()
	routes.Handle("/", s.Proxy())
	routes.Handle("GET "+path, handler)
	return s.With("RINGKV_GATEWAY=" + s.Listen(9000, routes))
}

// TimeInLog returns the TIME of the line of ringkv log that has a value.
func (s Shell) TimeInLog(name, value string) string {
	return regexp.MustCompile(`(\S+)\t.*"` + value + `"`).FindStringSubmatch(s.Run(0, value, "ringkv log "+name))[1]
}
