package checkout

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
)

// withoutUserSettings returns a home directory without settings of Git.
func withoutUserSettings(t *testing.T) string {
	tier.NeedTools(t, tier.Installed("git", "git"))
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("XDG_CONFIG_HOME", "")
	t.Setenv("GIT_CONFIG_GLOBAL", home+"/.gitconfig")
	return home
}

func TestTheSameFilesAreIgnoredAsByGit(t *testing.T) {
	tier.CI(t)
	withoutUserSettings(t)
	files := map[string]string{}
	for _, name := range []string{"web1", "web1~", "pw.local", "Pw.LOCAL", "#a#", "!b", "c ", "a-1", "[x]", "tmp", "café",
		"db/tmp/a", "db/tmp/keep", "db/pw.local", "db/deep/er/x.log", "db/x.log", "other/db/x.log", "tracked/in/a.local"} {
		files["config/"+name] = "1"
	}
	top := directory(t, files)
	shell(t, top, "git init -q; git add config/web1 config/tracked; echo 1 >config/tracked/new; git config core.ignoreCase false")
	for _, patterns := range []string{"*~\n*.local", "\ufeff*~\r\n*.local  \r\n", "#a#", `\#a#` + "\n" + `\!b` + "\n" + `c\ `,
		"tmp/", "tmp", "/tmp\n/config/tmp", "tmp/\n!keep", "**/tmp/*\n!keep", "config/db/**\n!*/\n!*.log", "db/x.log",
		"config/**/x.log", "**/db/x.log", "config/*/x.log", "config/db/**/", "*\n!*/\n!*.log", "tracked", "?w.[!x]ocal",
		"*[[:digit:]]", "a[_-]1", `\[x]`, "caf*", "[", "**", "config/d**g", "*.local\n!config/db/*.local"} {
		for _, file := range []string{".gitignore", "config/db/.gitignore", ".git/info/exclude"} {
			path := filepath.Join(top, file)
			if err := os.WriteFile(path, []byte(patterns), 0o600); err != nil {
				t.Fatal(err)
			}
			want := strings.Split(shell(t, top+"/config", "git ls-files -z -c -o --exclude-standard"), "\x00")
			want = slices.DeleteFunc(want, func(name string) bool { return name == "" || isDotted(name) })
			slices.Sort(want)
			c, err := Open(t.Context(), top+"/config", "", Scope{})
			if err != nil {
				t.Fatal(err)
			}
			c.Close()
			if got := slices.Sorted(maps.Keys(c.files)); !slices.Equal(got, want) {
				t.Errorf("with %q in %s, the files are\n%q, want\n%q", patterns, file, got, want)
			}
			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestIgnoredFilesAreNotPublished(t *testing.T) {
	tier.CI(t)
	home := withoutUserSettings(t)
	const (
		leftOut   = `spared 0; leaving out what Git ignores: "pw.local"`
		published = `app/pw.local@0="s" spared 0`
		noFiles   = `has no files after leaving out what Git ignores: "a" "pw.local"`
		untrack   = "git rm -q --cached config/a; "
	)
	for name, tt := range map[string]struct{ script, key, want string }{
		"ignored":                {"", "", leftOut},
		"tracked":                {"git add -f config/pw.local", "", published},
		"a copy":                 {"rm -rf .git", "", "there is no .git to tell whether it is tracked"},
		"a copy of DIR":          {"rm -rf .git; mv .gitignore config", "", "there is no .git to tell"},
		"an archive":             {"rm -rf .git; echo '*.log' >.gitignore", "", published},
		"DIR is ignored":         {untrack + "echo config >.gitignore", "", published + "; Git ignores the directory"},
		"but has a tracked file": {"echo config/ >.gitignore", "", leftOut},
		"all of DIR":             {untrack + "echo '*' >config/.gitignore", "", noFiles},
		"an allow-list":          {untrack + `printf '*\n!*/\n!*.yml\n' >.gitignore`, "", noFiles},
		"an include": {"mv .gitignore '" + home + "/included'; cd '" + home + "'; git config -f more core.excludesFile " +
			"'~/included'; git config -f 'an include' include.path more", "", leftOut},
		"nothing else":    {"git rm -qf config/a", "", `has no files after leaving out what Git ignores: "pw.local"`},
		"it has a key":    {"", "pw.local", `Git ignores the file "pw.local", but the key "app/pw.local" exists`},
		"in a directory":  {"mkdir config/d.local; echo 1 >config/d.local/k", "d.local/k", `the key "app/d.local/k" exists`},
		"only a key":      {"", "gone.local", `"app/gone.local" would be deleted, but Git ignores the name "gone.local"`},
		"only its folder": {"echo logs/ >config/.gitignore", "a1/logs/deep/k", `but Git ignores the name "a1/logs"`},
		"another key":     {"echo logs/ >config/.gitignore", "logs", `app/logs@1="" ` + leftOut},
		"a deleted file": {"echo 1 >config/gone.local; git add -f config/gone.local; rm config/gone.local", "gone.local",
			`app/gone.local@1="" ` + leftOut},
		"a link":        {"ln -s pw.local config/link", "", `link to "pw.local", which Git ignores`},
		"a split index": {"git update-index --split-index", "", "doesn't tell whether it is tracked"},
		"another case":  {"echo '*.LOCAL' >.gitignore; git config core.ignoreCase true", "", leftOut},
		"the user's":    {"mv .gitignore '" + home + "/mine'; git config core.excludesFile '~/mine'", "", leftOut},
		"a linked tree": {"git commit -qm 1; mv .gitignore .git/info/exclude; mv config old; git worktree add -q config; " +
			"rm -r config/config; mv old/* config", "", leftOut},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("GIT_CONFIG_GLOBAL", filepath.Join(home, name)) // each case has a file of its own
			top := directory(t, map[string]string{"config/a": "1", "config/pw.local": "s", ".gitignore": "*.local"})
			shell(t, top, "git init -q; git add config; "+tt.script)
			keys := map[string]string{"a": "1"}
			if tt.key != "" {
				keys[tt.key] = "1"
			}
			got := plan(t, top+"/config", keys, true)
			if !strings.Contains(got, tt.want) || (!strings.HasPrefix(tt.want, published) && strings.Contains(got, `="s"`)) {
				t.Errorf("%s, want %s", got, tt.want)
			}
			if got := planIn(t, top+"/config", keys, Scope{AsIs: true}); !strings.Contains(got, `="s"`) {
				t.Errorf("as it is: %s", got)
			}
		})
	}
}

func TestSettingsApplyWithoutGit(t *testing.T) {
	withoutUserSettings(t)
	top := directory(t, map[string]string{"config/a": "1", "config/pw.local": "s", "mine": "*.LOCAL"})
	shell(t, top, "git init -q; git config core.excludesFile mine; git config core.ignoreCase true")
	t.Setenv("PATH", "")
	if got := plan(t, top+"/config", nil, false); !strings.Contains(got, `Git ignores: "pw.local"`) {
		t.Error(got)
	}
}
