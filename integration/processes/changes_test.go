//go:build integration && linux

package processes

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A shell runs command lines as a user types them.
type shell struct {
	*testing.T
	c   *Cluster
	env []string
}

func (s shell) with(env ...string) shell {
	s.env = slices.Concat(s.env, env)
	return s
}

// run wants an exit status, and a match of a regular expression in the output, which it returns.
func (s shell) run(status int, says, line string) string {
	s.Helper()
	cmd := exec.CommandContext(s.Context(), "bash", "-c", line)
	cmd.Env = slices.Concat(os.Environ(), []string{"RINGKV_GATEWAY=" + s.c.Address(s, "g1"), "VISUAL=",
		"EDITOR=echo new >", "TMPDIR=" + s.TempDir(),
		"PATH=" + filepath.Dir(program("ringkv")) + ":" + os.Getenv("PATH")}, s.env)
	out, _ := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != status || !regexp.MustCompile(says).Match(out) {
		s.Errorf("%s: %v, want %d and %q:\n%.3000s", line, cmd.ProcessState, status, says, out)
	}
	return string(out)
}

func (s shell) send(method, path, body string) string {
	s.Helper()
	r := s.c.client.Do(s.Context(), method, s.c.Address(s, "g1"), path, &body)
	if r.Status != http.StatusOK {
		s.Errorf("%s %s = %v", method, path, r)
	}
	return r.Text
}

func (s shell) put(key, value string) {
	s.Helper()
	line, _ := json.Marshal(drillLine{Key: key, Value: value})
	s.send("POST", "/import?replace", string(line))
}

var versionField = regexp.MustCompile(`,"version":"[^"]*"`)

// keys returns the export of a prefix, without versions.
func (s shell) keys(prefix string) string {
	return versionField.ReplaceAllString(s.send("GET", "/export?locks&prefix="+url.QueryEscape(prefix), ""), "")
}

func (s shell) expectKeys(prefix, want string) {
	s.Helper()
	if got := s.keys(prefix); got != want {
		s.Errorf("%s has\n%.1000swant\n%.1000s", prefix, got, want)
	}
}

var undoCommand = regexp.MustCompile(`(?m)^  (ringkv undo .*)$`)

// undoIn returns the undo command in some output, with -yes.
func undoIn(output string) string {
	if match := undoCommand.FindStringSubmatch(output); match != nil {
		return strings.Replace(match[1], "undo", "undo -yes", 1)
	}
	return "ringkv has-printed-no-undo"
}

// changeWithFewRights runs the commands that change keys by a plan, with tokens that lack some of the rights for that.
// History must have begun. The other guards of these commands are tested in deploy/ringkv.
func (s shell) changeWithFewRights() {
	s.guardsOfTokens()

	s.put("from-doc/a", "1")
	s.put("hidden", "")
	token := s.c.Consul.Grant(`key_prefix "from-doc/" { policy = "read" }  key_prefix "to-app/" { policy = "write" }`)
	reader := s.withToken(token.SecretID)
	reader.run(0, "1 of 1 key copied", "ringkv cp -r -yes from-doc to-app")
	reader.run(1, "key:read", "ringkv cp hidden to-app/")
	// A check would tell a key's version.
	if r := s.c.client.Do(s.Context(), "POST", s.c.Away(s.T, "g1"), "/apply/", new(`{"keys":[{"key":"hidden","check":true}]}`),
		tokenHeader(token)); r.Status != http.StatusForbidden {
		s.Errorf("the check of an unreadable key = %v", r)
	}

	// A key that the token can't read never looks absent.
	s.put("from-doc/secret", "1")
	partial := s.withToken(s.c.Consul.Grant(`key_prefix "" { policy = "read" }  key "from-doc/secret" { policy = "deny" }`).SecretID)
	reader.run(7, "secret\tonly in from-doc/", "ringkv diff -exit-if-no 7 from-doc/ to-app/")
	partial.run(1, "can't read all", "ringkv diff -exit-if-no 7 from-doc/ to-app/")
	partial.run(1, "can't read all", "ringkv diff -exit-if-no 7 to-app/ from-doc/")
	partial.run(1, "key:read", "ringkv diff -exit-if-no 7 from-doc/secret to-app/a")
	partial.run(1, "can't read all", "ringkv export -dir "+s.TempDir()+" from-doc/")

	// An undo deletes no moved key before all keys are back at the source.
	s.put("back/from/a", "1")
	s.put("back/from/b", "2")
	undo := undoIn(s.run(0, "2 of 2 keys moved", "ringkv mv -r -yes back/from back/to"))
	moved := s.keys("back/to/")
	const rules = `key_prefix "back/" { policy = "write" }  key "back/from/a" { policy = "read" }`
	s.withToken(s.c.Consul.Grant(rules).SecretID).run(1, "nothing was changed.*only the current value", undo+" -key-by-key")
	limited := s.withToken(s.c.Consul.Grant(rules + ` key ".ringkv/backup" { policy = "write" }`).SecretID) // it gets old values
	limited.run(1, "(?s)nothing was changed.*key:write.*add -key-by-key", undo)
	limited.run(1, "(?s)stopped when [01] of 4.*key:write", undo+" -key-by-key")
	s.expectKeys("back/to/", moved)
	s.run(0, "keys changed", undo+" -key-by-key")
	s.expectKeys("back/", strings.ReplaceAll(moved, "/to/", "/from/"))
	undo = undoIn(s.run(0, "", "ringkv mv back/from/a back/to/a"))
	limited.run(1, "(?s)nothing was changed.*key:write.*add -key-by-key", undo)
}

// withToken returns a shell on another machine, which the gateway doesn't trust.
func (s shell) withToken(secret string) shell {
	return s.with("RINGKV_GATEWAY="+s.c.Away(s.T, "g1"), "CONSUL_HTTP_TOKEN="+secret)
}

// Each command changes, copies or moves FOLDER/from/k, with a token that reads a part of that folder, or only reads.
func (s shell) guardsOfTokens() {
	commands := map[string]string{
		"apply": "apply -yes $DIR $F/from/",
		"rm-r":  "rm -r -yes $F/from/",
		"cp-r":  "cp -r -yes $F/from/ $F/to/",
		"mv-r":  "mv -r -yes $F/from/ $F/to/",
		"cp":    "cp $F/from/k $F/to/",
		"mv":    "mv $F/from/k $F/to/",
		"edit":  "edit $F/from/k",
	}
	rules, dir := `key_prefix "partial/" { policy = "write" }  key_prefix "readonly/" { policy = "read" }`, s.TempDir()
	for name := range commands {
		rules += fmt.Sprintf(` key "partial/%s/from/k2" { policy = "deny" }`, name)
	}
	if err := os.WriteFile(filepath.Join(dir, "k"), []byte("new"), 0o600); err != nil {
		s.Fatal(err)
	}
	user := s.withToken(s.c.Consul.Grant(rules).SecretID).with("DIR=" + dir)
	for name, line := range commands {
		folder := "readonly/" + name
		s.put(folder+"/from/k", "old")
		before := s.keys(folder + "/")
		user.with("F="+folder).run(1, "nothing was changed: .*key:write", "ringkv "+line)
		s.expectKeys(folder+"/", before)

		folder = "partial/" + name
		s.put(folder+"/from/k", "old")
		s.put(folder+"/from/k2", "secret")
		before = s.keys(folder + "/")
		if strings.Contains(line, "/k") {
			undo := undoIn(user.with("F="+folder).run(0, `(?m)^1 of 1 key`, "ringkv "+line))
			if s.keys(folder+"/") == before {
				s.Errorf("nothing has changed in %s", folder)
			}
			s.run(0, "", undo)
		} else {
			user.with("F="+folder).run(1, "can't read all", "ringkv "+line)
		}
		s.expectKeys(folder+"/", before)
	}
}
