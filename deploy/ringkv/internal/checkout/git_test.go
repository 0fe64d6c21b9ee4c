package checkout

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
)

// shell runs a script without the user's settings of Git, and returns its output.
func shell(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", `git() { command git -c user.name=a -c user.email=a@b `+
		`-c protocol.file.allow=always "$@"; }; `+script)
	cmd.Dir, cmd.Env = dir, []string{"PATH=" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=1"}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// Each case runs a script in a clone of a repository, and then plans with deletions. The keys are equal to the
// repository's files.
func TestWhatGitHasLeftOutOrReplaced(t *testing.T) {
	tier.CI(t)
	tier.NeedTools(t, tier.Installed("git", "git"))
	origin := t.TempDir()
	shell(t, origin, `git init sub; cd sub; printf 1 >s; git add .; git commit -m 1; cd ..
		git init top; cd top; mkdir -p config/dir; cd config; printf 1 >a; printf 1 >dir/b; ln -s a link
		cd ..; git submodule add ../sub 'config/the sub'; git add .; git commit -m 1`)
	keys := map[string]string{"a": "1", "dir/b": "1", "link": "1", "the sub/s": "1", "the sub/": ""}
	const (
		all       = "git submodule update --init; "
		submodule = `would be deleted, but the submodule "the sub" isn't checked out`
		sparse    = `the key "app/dir/b" would be deleted, but this sparse checkout leaves out "dir`
	)
	for name, tt := range map[string]struct{ script, want string }{
		"whole":             {all, "spared 0"},
		"a removed file":    {all + "git rm -r config/dir", `app/dir/b@1="" spared 0`},
		"a removed module":  {"git rm 'config/the sub'", `app/the sub/@1="" app/the sub/s@1="" spared 0`},
		"an emptied module": {all + "cd config/the*; git rm s", `app/the sub/s@1="" spared 0`},
		"a submodule":       {"", submodule},
		"without its dir":   {"rmdir config/the*", submodule},
		"an archive":        {"rm -rf .git", submodule},
		"a split index":     {"git update-index --split-index", submodule},
		"SHA-256": {"rm -rf .git .gitmodules; git init --object-format=sha256; git add .; git update-index " +
			"--add --cacheinfo 160000," + strings.Repeat("1", 64) + ",'config/the sub'", submodule},
		"sparse":         {all + "git sparse-checkout set config/other", sparse},
		"a sparse index": {all + "git sparse-checkout set --sparse-index config/other", sparse},
		"version 4":      {all + "git sparse-checkout set config/other; git update-index --index-version 4", sparse},
		"sparse and split": {all + "git sparse-checkout set config/other; git update-index --split-index",
			"would be deleted, but this sparse checkout may leave out any"},
		"no checkout": {"from=$(git remote get-url origin); rm -rf .git* config; git clone -n $from .; mkdir config; " +
			"printf 1 >config/a", "would be deleted, but this clone has never been checked out"},
		"no commit": {all + "rm -rf .git config/dir; git init", `app/dir/b@1="" spared 0`},
		"no longer sparse": {all + "git config core.sparseCheckout true; git sparse-checkout disable; " +
			"git update-index --split-index", "spared 0"},
		"export-ignore": {all + "echo '/config/dir/ export-ignore' >.gitattributes; rm -rf .git config/*/.git config/dir",
			`git archive leaves out "/config/dir/"`},
		"by a name": {all + "echo 'b* text export-ignore' >config/.gitattributes; rm -rf .git config/*/.git config/dir",
			`git archive leaves out "b*"`},
		"not left out": {all + "echo '/* export-ignore' >.gitattributes; rm -rf .git config/*/.git config/dir",
			`app/dir/b@1="" spared 0`},
		"no archive": {all + "echo 'dir export-ignore' >config/.gitattributes; git rm -r config/dir",
			`app/dir/b@1="" spared 0`},
		"bare": {"rm -rf .git* config; git init --bare --template= config", `"HEAD" is Git's own`},
		"no links": {all + "rm config/link; git -c core.symlinks=false checkout .",
			`"link" is a symbolic link that Git has written as text`},
		"a replaced link": {all + "rm config/link; printf 22 >config/link", `app/link@1="22" spared 0`},
		"a conflict": {all + "printf 2 >config/dir/b; git stash; printf 3 >config/dir/b; git commit -am 3; " +
			"! (git stash pop)", `"dir/b" is in a merge conflict`}, // Bash 3.2 would exit inside the function
		"LFS": {all + `printf 'version https://git-lfs.github.com/spec/v1\noid sha256:4d\nsize 1\n' >config/new`,
			`"new" is a pointer of Git LFS`},
		"git-annex": {all + `echo /annex/objects/SHA256E-s1--4d >config/a`, `"a" is a pointer of git-annex`},
		"git-fat":   {all + `echo '#$# git-fat 4d 1' >config/a`, `"a" is a pointer of git-fat`},
		"a path":    {all + `printf /annex/objects/a >config/dir/b`, `app/dir/b@1="/annex/objects/a" spared 0`},
		"git-crypt": {all + `printf '\0GITCRYPT\0\377' >config/dir/b`, `"dir/b" is encrypted by git-crypt`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clone := t.TempDir()
			shell(t, clone, "git clone '"+origin+"/top' .; "+tt.script)
			dir := filepath.Join(clone, "config")
			got, refused := plan(t, dir, keys, true), !strings.HasSuffix(tt.want, "spared 0")
			if (!refused && got != tt.want) || (refused && !strings.Contains(got, tt.want)) {
				t.Errorf("%s, want %s", got, tt.want)
			}
			if got := planIn(t, dir, keys, Scope{Delete: true, AsIs: true}); !strings.HasSuffix(got, "spared 0") {
				t.Errorf("as it is: %s", got)
			}
			got = plan(t, dir, keys, false)
			if strings.Contains(tt.want, "deleted") && !strings.HasPrefix(got, "spared 0; publishing only a part") {
				t.Errorf("without deletions: %s", got)
			}
		})
	}
}

func FuzzParseIndex(f *testing.F) {
	for _, version := range "\x02\x04" {
		f.Add([]byte("DIRC\x00\x00\x00" + string(version) + "\x00\x00\x00\x02" + strings.Repeat("\x00", 61) +
			"\x01\x00a" + strings.Repeat("\x00", 90)))
	}
	f.Fuzz(func(_ *testing.T, index []byte) { parseIndex(index, 20) })
}
