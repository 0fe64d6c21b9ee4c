//go:build integration && linux

package processes

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/past"
)

// The commands that change keys by a plan, on one cluster. Each part has folders of its own.
func TestCopyMoveDeleteAndEdit(t *testing.T) {
	t.Parallel()
	c := newGuarded(t, "loopback", Options{Gateways: 1,
		GatewayEnv: []string{"RINGKV_CONSUL_KEYS=pinned/", "RINGKV_MAX_VALUE=256KiB"}})
	c.waitForPast(t, func(since time.Time) bool { return time.Since(since) > past.Skew })
	for name, part := range map[string]func(shell){"guards": shell.guards, "copies": shell.copies,
		"undo lines": shell.undoLines, "key by key": shell.keyByKey, "edit": shell.edits, "put and restore": shell.putAndRestore} {
		t.Run(name, func(t *testing.T) { part(shell{T: t, c: c}) })
	}
}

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
	s.send("POST", "/import?replace&include-shadowed", string(line))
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

// through returns a shell whose commands reach the gateway by a proxy. It calls intercept in place of forward for each
// request to /undo/, and to /apply/ if it has keys.
func (s shell) through(intercept func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler)) shell {
	forward := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: s.c.Address(s, "g1")})
	}}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if r.Body = io.NopCloser(bytes.NewReader(body)); strings.HasPrefix(r.URL.Path, "/undo/") ||
			strings.HasPrefix(r.URL.Path, "/apply/") && bytes.Contains(body, []byte(`"key"`)) {
			intercept(w, r, string(body), forward)
		} else {
			forward.ServeHTTP(w, r)
		}
	}))
	s.Cleanup(proxy.Close)
	return s.with("RINGKV_GATEWAY=" + proxy.URL)
}

// beforeCommit returns a shell in which do is called between a command's plan and its first write. If do returns true,
// the response to that write is lost.
func (s shell) beforeCommit(do func() (loseResponse bool)) shell {
	var called atomic.Bool
	return s.through(func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
		if !r.URL.Query().Has("dry-run") && !called.Swap(true) && do() {
			forward.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}
		forward.ServeHTTP(w, r)
	})
}

func (s shell) acquire(key string) {
	s.Helper()
	session, _, err := s.c.Consul.Client.Session().CreateNoChecks(&api.SessionEntry{}, nil)
	if err != nil {
		s.Fatal(err)
	}
	root := "&token=" + s.c.Consul.Grant(`key_prefix "" { policy = "write" } session_prefix "" { policy = "write" }`).SecretID
	if got := s.send("PUT", "/v1/kv/"+key+"?acquire="+session+root, "held"); strings.TrimSpace(got) != "true" {
		s.Fatalf("acquire %s: %s", key, got)
	}
}

// Each command meets each guard. All of them change, copy or move the key FOLDER/from/KEY.
func (s shell) guards() {
	commands := map[string]string{
		"apply": "apply -yes $DIR $F/from/",
		"rm -r": "rm -r -yes $F/from/",
		"cp -r": "cp -r -yes $F/from/ $F/to/",
		"mv -r": "mv -r -yes $F/from/ $F/to/",
		"cp":    "cp $F/from/$K $F/to/",
		"mv":    "mv $F/from/$K $F/to/",
		"edit":  "edit $F/from/$K",
	}
	rules := `key_prefix "partial/" { policy = "write" }  key_prefix "readonly/" { policy = "read" }`
	for name := range commands {
		rules += fmt.Sprintf(` key "partial/%s/from/k2" { policy = "deny" }`, strings.ReplaceAll(name, " ", ""))
	}
	token := s.c.Consul.Grant(rules)
	withToken := func(s shell) shell {
		return s.with("RINGKV_GATEWAY="+s.c.Away(s.T, "g1"), "CONSUL_HTTP_TOKEN="+token.SecretID)
	}
	for _, guard := range []struct {
		name, root, key string
		// arrange follows the creation of the key, and returns the shell for the command.
		arrange func(s shell, folder, key string) shell
		says    string
		passes  string // the commands that the guard doesn't stop, with commas
		after   string // the keys' values afterwards, if they aren't those before
	}{
		{name: "none", passes: "apply,rm -r,cp -r,mv -r,cp,mv,edit"},
		{name: "a held lock", says: "because of locks", arrange: func(s shell, _, key string) shell {
			s.acquire(key)
			return s
		}},
		{name: "a held destination", says: "because of locks", passes: "apply,rm -r,edit",
			arrange: func(s shell, folder, _ string) shell {
				s.acquire(folder + "/to/k")
				return s
			}},
		{name: "a semaphore", key: ".lock", says: "because of locks", passes: "apply"}, // which leaves out dot files
		{name: "another value at the destination", says: "add -replace", passes: "apply,rm -r,edit",
			arrange: func(s shell, folder, _ string) shell {
				s.put(folder+"/to/k", "other")
				return s
			}},
		{name: "a token that reads a part", root: "partial", says: "can't read all", passes: "cp,mv,edit",
			arrange: func(s shell, _, key string) shell {
				s.put(key+"2", "secret")
				return withToken(s)
			}},
		{name: "a token that only reads", root: "readonly", says: "nothing was changed: .*key:write",
			arrange: func(s shell, _, _ string) shell { return withToken(s) }},
		{name: "a shadowed key", root: "pinned", says: "nothing was changed: .*stored in Consul"},
		{name: "a key in Consul", root: "pinned/only", says: "in Consul", arrange: func(s shell, _, key string) shell {
			s.send("DELETE", "/kv/"+key, "")
			if _, err := s.c.Consul.Client.KV().Put(&api.KVPair{Key: key}, nil); err != nil {
				s.Error(err)
			}
			return s.with("CONSUL_HTTP_TOKEN=" + s.c.Consul.Grant(`key_prefix "" { policy = "write" }`).SecretID)
		}},
		{name: "a protected key", root: ".ringkv/writers", says: "nothing was changed"},
		{name: "an odd name", key: "a\x1bb", says: "control characters", passes: "apply,rm -r,edit"},
		{name: "a value that fills a transaction", says: "-max-value", passes: "apply,rm -r",
			arrange: func(s shell, _, key string) shell {
				s.put(key, strings.Repeat("v ", 128<<10))
				return s
			}},
		{name: "an old gateway", says: "the gateway is too old", passes: "apply,rm -r", arrange: func(s shell, _, _ string) shell {
			return s.through(func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler) {
				r.Body = io.NopCloser(strings.NewReader(strings.NewReplacer(`"check"`, `"chec_"`, `"type"`, `"typ_"`).Replace(body)))
				forward.ServeHTTP(w, r)
			})
		}},
		{name: "a write after the plan", says: "k stays: somebody changed it", after: "theirs",
			arrange: func(s shell, _, key string) shell {
				return s.beforeCommit(func() bool { s.put(key, "theirs"); return false })
			}},
		{name: "a lost response", passes: "apply,rm -r,cp -r,mv -r,cp,mv,edit", arrange: func(s shell, _, _ string) shell {
			return s.beforeCommit(func() bool { return true })
		}},
	} {
		var running sync.WaitGroup
		for name, line := range commands {
			running.Go(func() {
				s.Run(guard.name+"/"+name, func(t *testing.T) {
					s, dir := shell{T: t, c: s.c}, t.TempDir()
					folder := cmp.Or(guard.root, strings.ReplaceAll(guard.name, " ", "-")) + "/" + strings.ReplaceAll(name, " ", "")
					key, user := folder+"/from/"+cmp.Or(guard.key, "k"), s
					if err := os.WriteFile(filepath.Join(dir, "k"), []byte("new"), 0o600); err != nil {
						t.Fatal(err)
					}
					if guard.root == ".ringkv/writers" { // only a gateway creates such keys
						line = strings.NewReplacer("$F/from/", guard.root+"/", "$F/to/", "protected/").Replace(line)
						folder, key = "protected", regexp.MustCompile(`writers/\w+`).FindString(s.keys(guard.root))
					} else {
						s.put(key, "old")
					}
					if guard.arrange != nil {
						user = guard.arrange(s, folder, key)
					}
					user, before := user.with("DIR="+dir, "F="+folder, "K="+filepath.Base(key)), s.keys(folder+"/")
					if slices.Contains(strings.Split(guard.passes, ","), name) {
						undo := undoIn(user.run(0, `(?m)^1 of 1 key`, "ringkv "+line))
						if s.keys(folder+"/") == before {
							t.Error("nothing has changed")
						}
						s.run(0, "", undo)
					} else {
						user.run(1, guard.says, "ringkv "+line)
					}
					s.expectKeys(folder+"/", strings.ReplaceAll(before, "old", cmp.Or(guard.after, "old")))
				})
			})
		}
		running.Wait()
	}
}

func (s shell) copies() {
	line := func(key string) string {
		return `{"key":"` + key + `","value_base64":"/wA=","type":"image/png","flags":7,"expires":9000000000}` + "\n"
	}
	s.send("POST", "/import", line("c/src/a")+line("c/src/sub/b")+`{"key":"c/srcs","value":""}`)
	s.run(0, "2 keys would change", "ringkv cp -r -dry-run c/src c/dst")
	s.run(1, "Add -yes", "ringkv cp -r c/src c/dst")
	s.run(0, "2 of 2 keys copied", "ringkv cp -r -yes c/src c/dst")
	s.expectKeys("c/dst", line("c/dst/a")+line("c/dst/sub/b"))
	s.run(0, "c/dst/ is up to date", "ringkv cp -r c/src c/dst")
	s.run(0, `{"key":"c/srcs","action":"copy","to":"c/dst/a",.*\n(?s:.*){"planned":1,"changed":1,.*"undo":"ringkv undo -change`,
		"ringkv cp -replace -json c/srcs c/dst/a")
	s.run(0, "", "ringkv mv -r -yes c/dst/sub/ c/dst/")
	s.expectKeys("c/dst", `{"key":"c/dst/a","value":""}`+"\n"+line("c/dst/b"))
	s.run(0, "has the same value", "ringkv mv c/dst/b c/src/a")
	s.put("c/in/in/x", "x")
	before := s.keys("c/")
	for says, line := range map[string]string{
		"inside of c/src/": "mv -r -yes c/src c/src/old", "both c/src/": "mv -r -yes c/src c/src/", "both c/src/a": "mv c/src/a c/src/",
		"is empty": "cp -r c/src ''", "KEY is empty": "rm -r ''", "add -r": "cp c/src/ c/x", "go with -r": "rm -dry-run c/srcs",
	} {
		s.run(2, says, "ringkv "+line)
	}
	for says, line := range map[string]string{
		"add -r": "cp c/src c/x", "write c/dst/ to": "cp c/srcs c/dst", "leave out -r": "rm -r -yes c/srcs", "no key c/typo": "mv c/typo c/x",
		"no key that begins": "rm -r -yes c/sr", "leading slash": "cp c/srcs /c/x", "UTF-8": `cp c/srcs $'c/\xff'`,
		"in the source folder": "mv -r -yes c/in/ c/",
	} {
		s.run(1, says, "ringkv "+line)
	}
	s.expectKeys("c/", before)

	s.put("from-doc/a", "1")
	token := s.c.Consul.Grant(`key_prefix "from-doc/" { policy = "read" }  key_prefix "to-app/" { policy = "write" }`)
	reader := s.with("RINGKV_GATEWAY="+s.c.Away(s.T, "g1"), "CONSUL_HTTP_TOKEN="+token.SecretID)
	reader.run(0, "1 of 1 key copied", "ringkv cp -r -yes from-doc to-app")
	reader.run(1, "key:read", "ringkv cp c/srcs to-app/")
	// A check would tell a key's version.
	if r := s.c.client.Do(s.Context(), "POST", s.c.Away(s.T, "g1"), "/apply/", new(`{"keys":[{"key":"c/srcs","check":true}]}`),
		tokenHeader(token)); r.Status != http.StatusForbidden {
		s.Errorf("the check of an unreadable key = %v", r)
	}
	s.beforeCommit(func() bool { s.put("from-doc/late", "1"); return false }).run(0, "isn't empty", "ringkv rm -r -yes from-doc")
}

// The printed undo takes back the command's own writes, and nothing else.
func (s shell) undoLines() {
	for _, name := range []string{"-it's $(odd) `x`", "line\u202ebreak"} {
		s.put(name+"/a", "1")
		s.put(name+"/b", "2")
		before := s.keys(name)
		out := s.with("F="+name, "G="+s.c.Address(s, "g1"), "RINGKV_GATEWAY=").run(0, "2 of 2 keys moved",
			`ringkv mv -r -yes -gateway "$G" -- "$F" moved`)
		s.put("moved/theirs", "3")
		s.with("RINGKV_GATEWAY=").run(0, "4 of 4 keys changed", undoIn(out))
		s.expectKeys(name, before)
		s.expectKeys("moved/", `{"key":"moved/theirs","value":"3"}`+"\n")
		s.run(0, "nothing to take back", undoIn(out))
	}
	s.put("u/a", "1")
	copied, moved := s.run(0, "", "ringkv cp u/a u/b"), s.run(0, "", "ringkv mv u/b u/c")
	s.put("u/b", "theirs")
	s.run(1, "(?s)changed again.*nothing was changed", undoIn(moved))
	s.run(0, "", "ringkv rm u/b")
	s.run(0, "2 of 2", undoIn(moved))
	s.run(0, `"changed":1`, undoIn(copied)+" -json")
	s.expectKeys("u/", `{"key":"u/a","value":"1"}`+"\n")
	s.run(1, "no key there was written", strings.Replace(undoIn(copied), "u/b", "u/a", 1))

	// The destination of a move may contain its source.
	s.put("up/old/a", "1")
	s.put("up/old/b", "2")
	before := s.keys("up/")
	moved = s.run(0, "2 of 2 keys moved", "ringkv mv -r -yes up/old/ up/")
	s.put("up/old/a", "theirs")
	after := s.keys("up/")
	s.run(1, "(?s)changed again.*nothing was changed.*neither place", undoIn(moved))
	s.expectKeys("up/", after)
	s.run(0, "", "ringkv rm up/old/a")
	s.run(0, "4 of 4 keys changed", undoIn(moved))
	s.expectKeys("up/", before)
}

func (s shell) keyByKey() {
	var lines strings.Builder
	for i := range 1025 {
		fmt.Fprintf(&lines, `{"key":"many/%d","value":""}`+"\n", i)
	}
	s.send("POST", "/import", lines.String())
	s.run(1, "add -key-by-key", "ringkv cp -r -yes many few")
	s.run(0, "will go key by key.*1025 keys", "ringkv rm -r -dry-run many")
	all, pidFile := s.keys("many/"), filepath.Join(s.TempDir(), "pid")
	stopped := s.beforeCommit(func() bool { s.run(0, "", "kill -INT $(cat "+pidFile+")"); return false }).
		run(1, `stopped when \d+ of 1025 keys were moved`, "echo $$ >"+pidFile+"; exec ringkv mv -r -yes -key-by-key many half")
	s.run(0, "keys changed", undoIn(stopped))
	s.expectKeys("many/", all)
	s.expectKeys("half/", "")
	s.run(0, "(?s)change atomically.*1024 of 1024 keys copied", "ringkv rm many/0 && ringkv cp -r -yes many copies")

	for _, name := range []string{"a", "b", "c"} {
		s.put("few/"+name, "old")
	}
	before := s.keys("few/")
	out := s.through(func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler) {
		if !r.URL.Query().Has("dry-run") && strings.Contains(body, "few/b") {
			s.with("RINGKV_GATEWAY="+s.c.Away(s.T, "g1"), "CONSUL_HTTP_TOKEN="+
				s.c.Consul.Grant(`key "few/b" { policy = "write" }`).SecretID).run(0, "", "ringkv put few/b theirs")
		}
		forward.ServeHTTP(w, r)
	}).run(1, "few/b stays: somebody changed it.*\n2 of 3 keys moved", "ringkv mv -r -yes -key-by-key few some")
	s.expectKeys("some/b", "")
	s.run(0, "4 of 4 keys changed", undoIn(out))
	s.expectKeys("few/", strings.Replace(before, `b","value":"old`, `b","value":"theirs`, 1))
	s.expectKeys("some/", "")

	// An undo deletes no moved key before all keys are back at the source.
	s.put("back/from/a", "1")
	s.put("back/from/b", "2")
	undo := undoIn(s.run(0, "2 of 2 keys moved", "ringkv mv -r -yes back/from back/to"))
	moved := s.keys("back/to/")
	limited := s.with("RINGKV_GATEWAY="+s.c.Away(s.T, "g1"), "CONSUL_HTTP_TOKEN="+s.c.Consul.Grant(
		`key_prefix "back/" { policy = "write" }  key "back/from/a" { policy = "read" }`).SecretID)
	limited.run(1, "(?s)nothing was changed.*key:write.*add -key-by-key", undo)
	limited.run(1, "(?s)stopped when [01] of 4.*key:write", undo+" -key-by-key")
	s.expectKeys("back/to/", moved)
	s.through(func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
		if r.URL.Path == "/undo/back/from/a" {
			s.put("back/from/a", "theirs")
		}
		forward.ServeHTTP(w, r)
	}).run(1, "(?s)back/from/a stays.*destination stays", undo+" -key-by-key")
	s.expectKeys("back/to/", moved)
	s.run(0, "keys changed", "ringkv rm back/from/a && "+undo+" -key-by-key")
	s.expectKeys("back/", strings.ReplaceAll(moved, "/to/", "/from/"))
	undo = undoIn(s.run(0, "", "ringkv mv back/from/a back/to/a"))
	limited.run(1, "(?s)nothing was changed.*key:write.*add -key-by-key", undo)
}

func (s shell) edits() {
	line := func(value string) string {
		return fmt.Sprintf(`{"key":"e/a.json","value":%q,"type":"application/json","flags":7,"expires":9000000000}`+"\n", value)
	}
	s.send("POST", "/import", line(`{"a":1}`))
	s.with("EDITOR=false", "VISUAL=stat -c %a:%n").run(0, `600:.*/a.json\n.*unchanged`, "ringkv edit e/a.json")
	s.with("EDITOR=false").run(1, "nothing was stored: the editor", "ringkv edit e/a.json")
	s.with("EDITOR=echo >>").run(0, "unchanged", "ringkv edit e/a.json")
	s.with("EDITOR=echo [2] >").run(0, "1 of 1", `set -f; ringkv edit e/a.json && test -z "$(ls $TMPDIR)"`)
	s.with("EDITOR=echo '[3,' >").run(0, `(?s)your edit is in .*no longer JSON.*\n\[3,\n$`, "! ringkv edit e/a.json && cat $TMPDIR/*/*")
	s.expectKeys("e/", line("[2]"))
	s.with("EDITOR=ringkv put e/a.json theirs; echo {} >").run(0, `(?s)while you were editing.*\n{}\n$`,
		"! ringkv edit e/a.json && cat $TMPDIR/*/*")
	s.run(0, "^theirs$", "ringkv get e/a.json")
}

func (s shell) putAndRestore() {
	for _, key := range []string{"p/a", "p//odd"} {
		s.run(0, `{"key":"`+key+`","size":1`, "ringkv put -json -if-absent "+key+" 1")
		s.run(1, "the key exists", "ringkv put -if-absent "+key+" 2")
		version := strings.Split(versionField.FindString(s.send("GET", "/export?key="+key, "")), `"`)[3]
		s.run(0, `"version":"`, "ringkv put -json -if-version "+version+" "+key+" 3")
		s.run(1, "has the version", "ringkv put -if-version "+version+" "+key+" 4")
		s.run(1, "no such key", "ringkv put -if-version "+version+" p/none 4")
		s.run(0, "^3$", "ringkv get "+key)
	}
	s.run(2, "want a version", "ringkv put -if-version '' p/a 5")
	place := s.TempDir()
	s.run(0, "", "ringkv backup "+place)
	s.run(0, `{"deleted":true,"key":"p/a"}`, "ringkv rm -json p/a")
	s.put("p//odd", "later")
	before := s.keys("p/")
	s.run(0, "1 keys would be stored, 1 left alone", "ringkv restore -dry-run -only p/ "+place)
	s.run(0, `{"dry_run":true,"expired":0,"kept":0,"stored":2}`, "ringkv restore -dry-run -json -replace -only p/ "+place)
	s.expectKeys("p/", before)
}
