//go:build unix

package main

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/harness/tier"
)

func TestCandidates(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.MkdirAll("dir/sub", 0o700); err != nil {
		t.Fatal(err)
	}
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `["a b","a\u001b","a\\","a\u0060","app/"`)
		for i := 0; r.URL.Path == client.ConsulKV && i < maxCompletions; i++ {
			fmt.Fprintf(w, `,"many%04d"`, i)
		}
		fmt.Fprint(w, "]")
	}))
	defer gateway.Close()
	const files = "(files)"
	for line, want := range map[string]string{
		"l": "ls log", "help gr": "grep", "grep -gateway GW x ap": "app/", "grep ": "",
		"nothing ": "", "completion z": "zsh", "status ": "",
		"undo -": "-all -by -change -dry-run -exit-if-no -gateway -include-locked -json " +
			"-key-by-key -m -p -q -to -yes",
		"put k --t": "--trim --ttl", "undo -to ": "",
		"apply ": files, "apply -gateway GW dir a": "app/",
		"import ": files, "export -data ": files, "export -data=d": files, "export > k": files,
		"put k <": files, "put k ": "", "put k @d": "@dir/", "import @dir/": "@dir/sub/",
		"get -gateway GW a": "a b app/", `rm -gateway=GW a\ `: "a b", "ls -gateway GW -r 'ap": "app/",
		"put <file -gateway GW ap": "app/", "get -gateway GW ": "", "get -gateway GW a ": "",
		"mirror -from GW a": "app/", "mirror -gateway GW a": "", "mirror -gateway GW app/ a": "app/",
		"promote -gateway GW a": "app/",
		"adopt -gateway GW a":   "app/", "release -gateway GW app/ ": "",
		"export -gateway GW -data d a": "", "backup ": files, "backup -k": "-keep-days",
		"restore -check ": files, "restore -identity ": files, "restore -only ": "",
	} {
		status, out, _ := clitest.Run(t, "__complete", "zsh",
			"ringkv "+strings.Replace(line, "GW", gateway.URL, 1))
		got := strings.TrimSpace(strings.NewReplacer("+", "", "\n", " ").Replace(out))
		if status == errShellCompletesFiles.Status {
			got = files
		}
		if got != want {
			t.Errorf("%q is completed to %q, want %q", line, got, want)
		}
	}
}

// An interactive bash gets lines with tabs in them, and runs what it has completed.
func TestCompletionInBash(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	bash, err := exec.LookPath("bash")
	if err != nil || exec.Command(bash, "-c", "type compopt").Run() != nil {
		tier.NeedTools(t, errors.New("it needs Bash 4 or later"))
	}
	ctx, outside, dir := t.Context(), clitest.NewBridge(t), t.TempDir()
	self, err := os.Executable()
	if err == nil {
		err = os.Symlink(self, filepath.Join(dir, "ringkv")) // see clitest.Main
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "some file"), []byte(`{"key":"k","value":"."}`), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	clitest.WithCluster(t, clitest.InMemory, func(t *testing.T, c clitest.Cluster) {
		typed, want := `eval "$(ringkv completion bash)"`+"\n", ""
		for _, tt := range []struct{ key, typed string }{
			{"app/db/host", "ap\t\t\t"},
			{"b $(touch ran) ;touch ran&*!!'\"~{a,b}#é", "b\t"},
			{"c:d=e@f", "c:d=\t"},
			{"d $HOME", "'d\t"},
			{"e f'", "\"e\t"},
			{"f g", "f\\\t"},
			{"g:h@i/j", "g\t\t"},
		} {
			c.Put("/kv/"+clitest.EscapeKey(tt.key), "", []byte(tt.key+"\n"))
			typed, want = typed+"ringkv ge\t"+tt.typed+"\n", want+tt.key+"\n"
		}
		// Within quotes, these keys aren't offered.
		c.Put("/kv/"+clitest.EscapeKey("h'$(touch ran)'"), "", nil)
		typed += "ringkv get 'h\t'\nringkv get \"h\t\"\n"
		typed += "ringkv import -rep\tso\t\nringkv put x @so\t\nringkv get x\n"
		want += "1 keys stored, 0 left alone since they were there, 0 expired\n" + `{"key":"k","value":"."}`

		shell := exec.CommandContext(ctx, bash, "--norc", "--noprofile", "-i")
		shell.Env = []string{"PATH=" + dir + ":" + os.Getenv("PATH"), "HOME=" + dir, "INPUTRC=/dev/null",
			"TERM=dumb", "LC_ALL=C.UTF-8", "RINGKV_GATEWAY=" + outside.Addr}
		var out, screen strings.Builder
		shell.Dir, shell.Stdin, shell.Stdout, shell.Stderr = dir, strings.NewReader(typed), &out, &screen
		shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // away from the terminal of `go test`
		if err := outside.Run(c, shell); err != nil || out.String() != want {
			t.Errorf("bash prints (%v)\n%s\nwant\n%s\nThe screen has:\n%s", err, &out, want, &screen)
		}
		if _, err := os.Stat(filepath.Join(dir, "ran")); err == nil {
			t.Error("bash has run the text of a key")
		}
	})
}
