package changecmd

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/integration/inprocess"
)

// The commands that change keys by a plan, on one cluster. Each part has folders of its own. The cases that need ACLs are
// in TestTokensOpenKeys of integration/processes.
func TestCopyMoveDeleteAndEdit(t *testing.T) {
	clitest.Serial(t)
	o := inprocess.Options{GatewayArgs: []string{"RINGKV_FROM_CONSUL=old/", "RINGKV_MAX_VALUE=256KiB"}}
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		c.OutwaitSkew()
		s := c.Shell().With("EDITOR=echo new >")
		checkPutAndRestore(s) // its backup has all keys, so it goes first
		checkGuards(s)
		checkCopies(s)
		checkUndoLines(s)
		checkKeyByKey(s)
		checkEdits(s)
	})
}

// through returns a shell whose commands reach the gateway by a proxy. It calls intercept in place of forward for each
// request to /undo/, and to /apply/ if it has keys.
func through(s clitest.Shell, intercept func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler)) clitest.Shell {
	s.T.Helper()
	forward := &httputil.ReverseProxy{Transport: &http.Transport{DialContext: s.DialContext}, ErrorLog: log.New(io.Discard, "", 0),
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: s.Address(s.T, "g1")}) }}
	*s.Proxies++
	listener, err := s.Machine().Listen(fmt.Sprint(":", 9000+*s.Proxies))
	if err != nil {
		s.T.Fatal(err)
	}
	proxy := http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if r.Body = io.NopCloser(bytes.NewReader(body)); strings.HasPrefix(r.URL.Path, "/undo/") ||
			(strings.HasPrefix(r.URL.Path, "/apply/") && bytes.Contains(body, []byte(`"key"`))) {
			intercept(w, r, string(body), forward)
		} else {
			forward.ServeHTTP(w, r)
		}
	})}
	go func() { _ = proxy.Serve(listener) }() // it only ends with Close
	s.T.Cleanup(func() { _ = proxy.Close() })
	return s.With("RINGKV_GATEWAY=" + listener.Addr().String())
}

// beforeCommit returns a shell in which do is called between a command's plan and its first write. If do returns true,
// the response to that write is lost.
func beforeCommit(s clitest.Shell, do func() (loseResponse bool)) clitest.Shell {
	var called atomic.Bool
	return through(s, func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
		if !r.URL.Query().Has("dry-run") && !called.Swap(true) && do() {
			forward.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}
		forward.ServeHTTP(w, r)
	})
}

// Each command meets each guard. All of them change, copy or move the key FOLDER/from/KEY.
func checkGuards(s clitest.Shell) {
	commands := map[string]string{
		"apply": "apply -yes $DIR $F/from/",
		"rm -r": "rm -r -yes $F/from/",
		"cp -r": "cp -r -yes $F/from/ $F/to/",
		"mv -r": "mv -r -yes $F/from/ $F/to/",
		"cp":    "cp $F/from/$K $F/to/",
		"mv":    "mv $F/from/$K $F/to/",
		"edit":  "edit $F/from/$K",
	}
	dir := s.T.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "k"), []byte("new"), 0o600); err != nil {
		s.T.Fatal(err)
	}
	for _, guard := range []struct {
		name, root, key string
		// arrange follows the creation of the key, and returns the shell for the command.
		arrange func(s clitest.Shell, folder, key string) clitest.Shell
		says    string
		passes  string // the commands that the guard doesn't stop, with commas
		after   string // the keys' values afterwards, if they aren't those before
	}{
		{name: "none", passes: "apply,rm -r,cp -r,mv -r,cp,mv,edit"},
		{name: "a held lock", says: "because of locks", arrange: func(s clitest.Shell, _, key string) clitest.Shell {
			s.GatewayKeys().Lock(key, "held", api.SessionBehaviorRelease)
			return s
		}},
		{name: "a held destination", says: "because of locks", passes: "apply,rm -r,edit",
			arrange: func(s clitest.Shell, folder, _ string) clitest.Shell {
				s.GatewayKeys().Lock(folder+"/to/k", "held", api.SessionBehaviorRelease)
				return s
			}},
		{name: "a semaphore", key: ".lock", says: "because of locks", passes: "apply"}, // which leaves out dot files
		{name: "another value at the destination", says: "add -replace", passes: "apply,rm -r,edit",
			arrange: func(s clitest.Shell, folder, _ string) clitest.Shell {
				s.Put(folder+"/to/k", "other")
				return s
			}},
		{name: "a key in Consul", root: "old", says: "in Consul", arrange: func(s clitest.Shell, _, key string) clitest.Shell {
			if _, err := s.ConsulClient(s.T, inprocess.ConsulAddress).KV().Put(&api.KVPair{Key: key}, nil); err != nil {
				s.T.Error(err)
			}
			return s
		}},
		{name: "a protected key", root: ".ringkv/writers", says: "nothing was changed"},
		{name: "an odd name", key: "a\x1bb", says: "control characters", passes: "apply,rm -r,edit"},
		{name: "a value that fills a transaction", says: "-max-value", passes: "apply,rm -r",
			arrange: func(s clitest.Shell, _, key string) clitest.Shell {
				s.Put(key, strings.Repeat("v ", 128<<10))
				return s
			}},
		{name: "a write after the plan", says: "k stays: somebody changed it", after: "theirs",
			arrange: func(s clitest.Shell, _, key string) clitest.Shell {
				return beforeCommit(s, func() bool { s.Put(key, "theirs"); return false })
			}},
		{name: "a lost response", passes: "apply,rm -r,cp -r,mv -r,cp,mv,edit",
			arrange: func(s clitest.Shell, _, _ string) clitest.Shell {
				return beforeCommit(s, func() bool { return true })
			}},
	} {
		for name, line := range commands {
			folder := cmp.Or(guard.root, strings.ReplaceAll(guard.name, " ", "-")) + "/" + strings.ReplaceAll(name, " ", "")
			key, user := folder+"/from/"+cmp.Or(guard.key, "k"), s
			if guard.root == ".ringkv/writers" { // only a gateway creates such keys
				line = strings.NewReplacer("$F/from/", guard.root+"/", "$F/to/", "protected/").Replace(line)
				folder, key = "protected", regexp.MustCompile(`writers/\w+`).FindString(s.Keys(guard.root))
			} else if guard.root != "old" {
				s.Put(key, "old")
			}
			if guard.arrange != nil {
				user = guard.arrange(s, folder, key)
			}
			line = strings.NewReplacer("$DIR", dir, "$F", folder, "$K", filepath.Base(key)).Replace(line)
			before := s.Keys(folder + "/")
			if slices.Contains(strings.Split(guard.passes, ","), name) {
				undo := clitest.UndoLineIn(user.Run(0, `(?m)^1 of 1 key`, "ringkv "+line))
				if s.Keys(folder+"/") == before {
					s.T.Errorf("nothing has changed in %s", folder)
				}
				s.Run(0, "", undo)
			} else {
				user.Run(1, guard.says, "ringkv "+line)
			}
			s.ExpectKeys(folder+"/", strings.ReplaceAll(before, "old", cmp.Or(guard.after, "old")))
		}
	}
}

func checkCopies(s clitest.Shell) {
	line := func(key string) string {
		return `{"key":"` + key + `","value_base64":"/wA=","type":"image/png","flags":7,"expires":9000000000}` + "\n"
	}
	s.SendToGateway("POST", "/import", line("c/src/a")+line("c/src/sub/b")+`{"key":"c/srcs","value":""}`)
	s.Run(0, "2 keys would change", "ringkv cp -r -dry-run c/src c/dst")
	s.Run(1, "Add -yes", "ringkv cp -r c/src c/dst")
	s.Run(0, "2 of 2 keys copied", "ringkv cp -r -yes c/src c/dst")
	s.ExpectKeys("c/dst", line("c/dst/a")+line("c/dst/sub/b"))
	s.Run(0, "c/dst/ is up to date", "ringkv cp -r c/src c/dst")
	s.Run(0, `{"key":"c/srcs","action":"copy","to":"c/dst/a",.*\n(?s:.*){"planned":1,"changed":1,.*"undo":"ringkv undo -change`,
		"ringkv cp -replace -json c/srcs c/dst/a")
	s.Run(0, "", "ringkv mv -r -yes c/dst/sub/ c/dst/")
	s.ExpectKeys("c/dst", `{"key":"c/dst/a","value":""}`+"\n"+line("c/dst/b"))
	s.Run(0, "has the same value", "ringkv mv c/dst/b c/src/a")
	s.Put("c/in/in/x", "x")
	before := s.Keys("c/")
	for says, line := range map[string]string{
		"inside of c/src/": "mv -r -yes c/src c/src/old", "both c/src/": "mv -r -yes c/src c/src/", "both c/src/a": "mv c/src/a c/src/",
		"is empty": "cp -r c/src ''", "KEY is empty": "rm -r ''", "add -r": "cp c/src/ c/x", "go with -r": "rm -dry-run c/srcs",
	} {
		s.Run(2, says, "ringkv "+line)
	}
	for says, line := range map[string]string{
		"add -r": "cp c/src c/x", "write c/dst/ to": "cp c/srcs c/dst", "leave out -r": "rm -r -yes c/srcs", "no key c/typo": "mv c/typo c/x",
		"no key that begins": "rm -r -yes c/sr", "leading slash": "cp c/srcs /c/x", "UTF-8": `cp c/srcs $'c/\xff'`,
		"in the source folder": "mv -r -yes c/in/ c/",
	} {
		s.Run(1, says, "ringkv "+line)
	}
	s.ExpectKeys("c/", before)

	s.Put("from-doc/a", "1")
	beforeCommit(s, func() bool { s.Put("from-doc/late", "1"); return false }).Run(0, "isn't empty", "ringkv rm -r -yes from-doc")
}

// The printed undo takes back the command's own writes, and nothing else.
func checkUndoLines(s clitest.Shell) {
	for _, name := range []string{"-it's $(odd) `x`", "line\u202ebreak"} {
		s.Put(name+"/a", "1")
		s.Put(name+"/b", "2")
		before := s.Keys(name)
		out := s.With("F="+name, "G="+s.Address(s.T, "g1"), "RINGKV_GATEWAY=").Run(0, "2 of 2 keys moved",
			`ringkv mv -r -yes -gateway "$G" -- "$F" moved`)
		s.Put("moved/theirs", "3")
		s.With("RINGKV_GATEWAY=").Run(0, "4 of 4 keys changed", clitest.UndoLineIn(out))
		s.ExpectKeys(name, before)
		s.ExpectKeys("moved/", `{"key":"moved/theirs","value":"3"}`+"\n")
		s.Run(0, "nothing to roll back", clitest.UndoLineIn(out))
	}
	s.Put("u/a", "1")
	copied, moved := s.Run(0, "", "ringkv cp u/a u/b"), s.Run(0, "", "ringkv mv u/b u/c")
	s.Put("u/b", "theirs")
	s.Run(1, "(?s)changed again.*nothing was changed", clitest.UndoLineIn(moved))
	s.Run(0, "", "ringkv rm u/b")
	s.Run(0, "2 of 2", clitest.UndoLineIn(moved))
	s.Run(0, `"changed":1`, clitest.UndoLineIn(copied)+" -json")
	s.ExpectKeys("u/", `{"key":"u/a","value":"1"}`+"\n")
	s.Run(1, "no key there was written", strings.Replace(clitest.UndoLineIn(copied), "u/b", "u/a", 1))

	// The destination of a move may contain its source.
	s.Put("up/old/a", "1")
	s.Put("up/old/b", "2")
	before := s.Keys("up/")
	moved = s.Run(0, "2 of 2 keys moved", "ringkv mv -r -yes up/old/ up/")
	s.Put("up/old/a", "theirs")
	after := s.Keys("up/")
	s.Run(1, "(?s)changed again.*nothing was changed.*neither place", clitest.UndoLineIn(moved))
	s.ExpectKeys("up/", after)
	s.Run(0, "", "ringkv rm up/old/a")
	s.Run(0, "4 of 4 keys changed", clitest.UndoLineIn(moved))
	s.ExpectKeys("up/", before)
}

func checkKeyByKey(s clitest.Shell) {
	var lines strings.Builder
	for i := range 1025 {
		fmt.Fprintf(&lines, `{"key":"many/%d","value":""}`+"\n", i)
	}
	s.SendToGateway("POST", "/import", lines.String())
	s.Run(1, "add -key-by-key", "ringkv cp -r -yes many few")
	s.Run(0, "1025 keys would change", "ringkv rm -r -dry-run many")
	all, user := s.Keys("many/"), s
	var interrupt context.CancelFunc
	user.Interrupted, interrupt = context.WithCancel(s.T.Context())
	defer interrupt()
	stopped := beforeCommit(user, func() bool { interrupt(); return false }).
		Run(1, `stopped when \d+ of 1025 keys were moved`, "ringkv mv -r -yes -key-by-key many half")
	s.Run(0, "keys changed", clitest.UndoLineIn(stopped))
	s.ExpectKeys("many/", all)
	s.ExpectKeys("half/", "")
	s.Run(0, "", "ringkv rm many/0")
	s.Run(0, "(?s)change atomically.*1024 of 1024 keys copied", "ringkv cp -r -yes many copies")

	for _, name := range []string{"a", "b", "c"} {
		s.Put("few/"+name, "old")
	}
	before := s.Keys("few/")
	out := through(s, func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler) {
		if !r.URL.Query().Has("dry-run") && strings.Contains(body, "few/b") {
			s.SendToGateway("PUT", "/kv/few/b?token=another-client", "theirs")
		}
		forward.ServeHTTP(w, r)
	}).Run(1, "few/b stays: somebody changed it.*\n2 of 3 keys moved", "ringkv mv -r -yes -key-by-key few some")
	s.ExpectKeys("some/b", "")
	s.Run(0, "4 of 4 keys changed", clitest.UndoLineIn(out))
	s.ExpectKeys("few/", strings.Replace(before, `b","value":"old`, `b","value":"theirs`, 1))
	s.ExpectKeys("some/", "")

	// An undo deletes no moved key before all keys are back at the source.
	s.Put("back/from/a", "1")
	s.Put("back/from/b", "2")
	undo := clitest.UndoLineIn(s.Run(0, "2 of 2 keys moved", "ringkv mv -r -yes back/from back/to"))
	moved := s.Keys("back/to/")
	through(s, func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
		if r.URL.Path == "/undo/back/from/a" {
			s.Put("back/from/a", "theirs")
		}
		forward.ServeHTTP(w, r)
	}).Run(1, "(?s)back/from/a stays.*destination stays", undo+" -key-by-key")
	s.ExpectKeys("back/to/", moved)
	s.Run(0, "", "ringkv rm back/from/a")
	s.Run(0, "keys changed", undo+" -key-by-key")
	s.ExpectKeys("back/", strings.ReplaceAll(moved, "/to/", "/from/"))
}

func checkEdits(s clitest.Shell) {
	line := func(value string) string {
		return fmt.Sprintf(`{"key":"e/a.json","value":%q,"type":"application/json","flags":7,"expires":9000000000}`+"\n", value)
	}
	s.SendToGateway("POST", "/import", line(`{"a":1}`))
	s.With("EDITOR=false", "VISUAL=ls -l").Run(0, `-rw-------.*/a.json\n.*unchanged`, "ringkv edit e/a.json")
	s.With("EDITOR=false").Run(1, "nothing was stored: the editor", "ringkv edit e/a.json")
	s.With("EDITOR=echo >>").Run(0, "unchanged", "ringkv edit e/a.json")
	// edit runs the command with an editor, and wants the file that it leaves behind to have a text, or no file.
	edit := func(s clitest.Shell, editor string, status int, says, left string) {
		s.T.Helper()
		dir := s.T.TempDir()
		s.With("EDITOR="+editor, "TMPDIR="+dir).Run(status, says, "ringkv edit e/a.json")
		if left == "" {
			if entries, err := os.ReadDir(dir); len(entries) > 0 || err != nil {
				s.T.Errorf("%s leaves %v (%v)", editor, entries, err)
			}
		} else if files, _ := filepath.Glob(filepath.Join(dir, "*", "*")); len(files) != 1 {
			s.T.Errorf("%s leaves the files %q, want one", editor, files)
		} else if text, err := os.ReadFile(files[0]); string(text) != left {
			s.T.Errorf("%s leaves %q (%v), want %q", editor, text, err, left)
		}
	}
	edit(s, "echo '[2]' >", 0, "1 of 1", "")
	edit(s, "echo '[3,' >", 1, "(?s)your edit is in .*not valid JSON", "[3,\n")
	huge := s.T.TempDir() // for a sparse file
	s.With("EDITOR=echo | dd bs=1048576 seek=100 2>/dev/null >", "TMPDIR="+huge).Run(1,
		"(?s)your edit is in .*the file has more than .*-max-value", "ringkv edit e/a.json")
	if kept, _ := filepath.Glob(filepath.Join(huge, "*", "a.json")); len(kept) != 1 {
		s.T.Errorf("an edit that is too large leaves the files %q, want one", kept)
	}
	s.ExpectKeys("e/", line("[2]"))

	// An editor can't reach this cluster, so the other write precedes the first request after the editor's start.
	opened := filepath.Join(s.T.TempDir(), "opened")
	edit(through(s, func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
		if os.Remove(opened) == nil {
			s.SendToGateway("PUT", "/kv/e/a.json", "theirs")
		}
		forward.ServeHTTP(w, r)
	}), "touch "+output.ShellWord(opened)+"; echo {} >", 1, "while you were editing", "{}\n")
	s.Run(0, "^theirs$", "ringkv get e/a.json")
}

func checkPutAndRestore(s clitest.Shell) {
	for _, key := range []string{"p/a", "p//odd"} {
		s.Run(0, `{"key":"`+key+`","size":1`, "ringkv put -json -if-absent "+key+" 1")
		s.Run(1, "the key exists", "ringkv put -if-absent "+key+" 2")
		version := strings.Split(clitest.VersionMember.FindString(s.SendToGateway("GET", "/export?key="+key, "")), `"`)[3]
		s.Run(0, `"version":"`, "ringkv put -json -if-version "+version+" "+key+" 3")
		s.Run(1, "has the version", "ringkv put -if-version "+version+" "+key+" 4")
		s.Run(1, "no such key", "ringkv put -if-version "+version+" p/none 4")
		s.Run(0, "^3$", "ringkv get "+key)
	}
	s.Run(2, "want a version", "ringkv put -if-version '' p/a 5")
	place := s.T.TempDir()
	s.Run(0, "", "ringkv backup "+place)
	s.Run(0, `{"deleted":true,"key":"p/a","undo":"ringkv undo -change \S+ p/a"}`, "ringkv rm -json p/a")
	s.Put("p//odd", "later")
	before := s.Keys("p/")
	s.Run(0, "1 keys would be stored, 1 left alone", "ringkv restore -dry-run -only p/ "+place)
	s.Run(0, `{"dry_run":true,"expired":0,"kept":0,"stored":2}`, "ringkv restore -dry-run -json -replace -only p/ "+place)
	s.ExpectKeys("p/", before)
}
