package checkout

import (
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
)

func TestAWriterNamesWhatACommitWouldLose(t *testing.T) {
	tier.CI(t)
	withoutUserSettings(t)
	keys := map[string]string{"a": "1", "empty/": "", "logs/level": "1", "env/region": "1", "tls/": "", "tls/ca.pem": "1"}
	const template = `printf 'logs\nenv/\n*.pem\n' >.gitignore; `
	for name, tt := range map[string]struct{ script, want string }{
		"no patterns":    {"git init -q", ""},
		"a template":     {template + "git init -q", "env/region logs/level tls/ca.pem"},
		"no .git yet":    {template + "true", "env/region logs/level tls/ca.pem"},
		"a tracked file": {template + "git init -q; mkdir -p config/logs; echo >config/logs/level; git add -f config; rm -r config", "env/region tls/ca.pem"},
		"DIR is ignored": {template + "git init -q; echo config >>.gitignore", ""},
	} {
		top := t.TempDir()
		shell(t, top, tt.script)
		w := newTestWriter(t, top+"/config")
		for key, value := range keys {
			if err := w.Write("app/"+key, []byte(value)); err != nil {
				t.Fatal(err)
			}
		}
		if err := w.KeepEmptyFolders(); err != nil {
			t.Fatal(err)
		}
		if got, err := w.Ignored(t.Context()); err != nil || strings.Join(got, " ") != tt.want {
			t.Errorf("%s: Git ignores %q (%v), want %q", name, got, err, tt.want)
		}
		if name == "no patterns" {
			shell(t, top, "git add -A; git commit -qm keys; git clone -q . clone")
			if got := plan(t, top+"/clone/config", keys, true); strings.Contains(got, "app/") {
				t.Errorf("the plan of a clone is %s, want no change", got)
			}
		}
	}
}
