package checkout

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"ringkv/hashring/protocol/record"
)

// directory creates files. A value that begins with -> is a symbolic link, and | is a named pipe.
func directory(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "dir")
	err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(dir+"/../outside", nil, 0o600))
	for name, value := range files {
		name = filepath.Join(dir, name)
		err = errors.Join(err, os.MkdirAll(filepath.Dir(name), 0o700))
		if target, isLink := strings.CutPrefix(value, "->"); isLink {
			err = errors.Join(err, os.Symlink(strings.ReplaceAll(target, "DIR", dir), name))
		} else if value == "|" {
			err = errors.Join(err, syscall.Mkfifo(name, 0o600))
		} else {
			err = errors.Join(err, os.WriteFile(name, []byte(value), 0o600))
		}
	}
	if errors.Is(err, syscall.EILSEQ) {
		t.Skip("this file system takes only UTF-8")
	} else if err != nil {
		t.Fatal(err)
	}
	return dir
}

// plan returns the steps from keys below app/ to the files in dir, or the error. A step may have 100 bytes
// for each of its 1,024 keys.
func plan(t *testing.T, dir string, keys map[string]string, deletes bool) string {
	return planIn(t, dir, keys, Scope{Delete: deletes})
}

func planIn(t *testing.T, dir string, keys map[string]string, in Scope) string {
	const maxBytes = 102400
	c, err := Open(t.Context(), dir, "app/", in)
	if err != nil {
		return err.Error()
	}
	defer c.Close()
	err = c.CheckSizes(maxBytes)
	for name, value := range keys {
		now := record.Record{Key: "app/" + name, Value: []byte(value), Version: record.Version{HLC: 1}}
		if name == "ttl" {
			now.Expires = 1
		}
		err = errors.Join(err, c.Compare(now, in))
	}
	if err != nil {
		return err.Error()
	}
	steps, err := c.Plan(maxBytes, in)
	if err != nil {
		return err.Error()
	}
	text := ""
	for _, s := range steps {
		if s.Delete == (s.Value != nil) {
			t.Errorf("the step %+v has both or neither of a value and a deletion", s)
		}
		text += fmt.Sprintf("%s@%d=%q ", s.Key, s.Version.HLC, s.Value)
	}
	return text + fmt.Sprint("spared ", c.Spared) + strings.Join(append([]string{""}, c.Remarks...), "; ")
}

func TestPlan(t *testing.T) {
	dir := directory(t, map[string]string{"same": "1", "other": "2", "crlf": "a\r\n", "empty": "", "ttl": "t",
		"sub/binary": "\xff\x00", "sub/link": "->../same", "absolute": "->DIR/other", ".env": "secret",
		".git/pipe": "|", "sub/.swp": "x"})
	keys := map[string]string{"same": "1", "other": "1", "crlf": "a\n", "ttl": "t", "": "", "sub/": "",
		"gone": "x", "gone/": "", ".lock": "", "gone/.git/x": ""}
	const begin, end = `app/absolute@0="2" app/crlf@1="a\r\n" app/empty@0="" `,
		`app/other@1="2" app/sub/binary@0="\xff\x00" app/sub/link@0="1" app/ttl@1="t" `
	for deletes, want := range map[bool]string{false: begin + end + "spared 2",
		true: begin + `app/gone@1="" app/gone/@1="" ` + end + "spared 0"} {
		if got := plan(t, dir, keys, deletes); got != want {
			t.Errorf("deletes is %v:\n%s, want\n%s", deletes, got, want)
		}
	}
}

func TestRefusals(t *testing.T) {
	large := strings.Repeat("x", 60_000)
	for want, files := range map[string]map[string]string{
		"has no files":                     {".git/HEAD": "x"},
		"outside of the directory":         {"a": "->../outside"},
		"dot files stay out":               {"a": "->b", "b": "->.git/config", ".git/config": "token"},
		"link to a directory":              {"a": "->."},
		"broken symbolic link":             {"a": "->a"},
		"a pipe":                           {"a": "|"},
		`"a\x1b[2J" can't be`:              {"a\x1b[2J": ""},
		"a key is valid UTF-8":             {"caf\xe9/a": ""},
		`"a" has 120000 bytes`:             {"a": large + large},
		"an atomic change may write 10240": {"a": large, "b": large},
	} {
		t.Run(want, func(t *testing.T) {
			if got := plan(t, directory(t, files), map[string]string{"k": ""}, true); !strings.Contains(got, want) {
				t.Error(got)
			}
		})
	}
	dir := directory(t, map[string]string{"a": "", "pipe": "|"})
	for _, name := range []string{"", dir + "/missing", dir + "/a", dir + "/pipe"} {
		if _, err := Open(t.Context(), name, "app/", Scope{}); err == nil {
			t.Errorf("%q passes for a directory", name)
		}
	}
}

func TestOnlyChangesCount(t *testing.T) {
	files := map[string]string{}
	for i := range 1100 {
		files[fmt.Sprint(i)] = strings.Repeat("v", 100)
	}
	dir := directory(t, files)
	got := plan(t, dir, nil, false)
	if !strings.Contains(got, "1100 keys differ, and an atomic change takes at most 1024") {
		t.Errorf("all are new: %.200s", got)
	}
	if got := planIn(t, dir, nil, Scope{KeyByKey: true}); strings.Count(got, "@0=") != 1100 {
		t.Errorf("key by key: %.200s", got)
	}
	files["7"] = "old"
	if got, want := plan(t, dir, files, true), `app/7@1="`+files["8"]+`" spared 0`; got != want {
		t.Errorf("one differs: %.200s", got)
	}
}

func TestAMountedConfigMap(t *testing.T) {
	files := map[string]string{}
	for _, at := range []string{"", "secret/"} {
		maps.Copy(files, map[string]string{at + "..2026_01_01.1/host": "db1", at + "..2026_01_01.1/sub/port": "1",
			at + "..data": "->..2026_01_01.1", at + "host": "->..data/host", at + "sub": "->..data/sub"})
	}
	const want = `app/host@0="db1" app/secret/host@0="db1" app/secret/sub/port@0="1" app/sub/port@0="1" spared 0`
	if got := plan(t, directory(t, files), nil, true); got != want {
		t.Errorf("%s, want %s", got, want)
	}
	for _, links := range []map[string]string{{"..data": "->.git"}, {"..data": "->..x", "..x": "->.git"},
		{"..data": "->..x/../.git", "..x/a": ""}, {"..data": "->..x", "..x/config": "->../.git/config"}} {
		links["config"], links[".git/config"] = "->..data/config", "token"
		if got := plan(t, directory(t, links), nil, true); !strings.Contains(got, "dot files stay out") {
			t.Errorf("%v: %s", links, got)
		}
	}
}

func TestUnicodeForms(t *testing.T) {
	const nfc, nfd = "caf\u00e9", "cafe\u0301"
	const forms = `"app/cafe\u0301" (NFD), which only looks like the key "app/caf\u00e9" (NFC)`
	dir, created := directory(t, map[string]string{nfd: "2"}), "app/"+nfd+`@0="2" `
	for _, tt := range []struct {
		keys         map[string]string
		in           Scope
		begins, says string
	}{
		{map[string]string{nfc: "1"}, Scope{Delete: true}, "a file is named", forms},
		{map[string]string{nfc: "1"}, Scope{}, created, forms},
		{map[string]string{nfc: "1"}, Scope{Delete: true, AsIs: true}, created + "app/" + nfc + `@1=""`, ""},
		{map[string]string{nfc: "1", nfd: "2"}, Scope{Delete: true}, "app/" + nfc + `@1=""`, ""},
		{nil, Scope{Delete: true}, created, ""},
	} {
		got := planIn(t, dir, tt.keys, tt.in)
		if !strings.HasPrefix(got, tt.begins) || strings.Contains(got, forms) != (tt.says != "") {
			t.Errorf("%+q, %+v: %s", tt.keys, tt.in, got)
		}
	}
}

func TestFolder(t *testing.T) {
	for prefix, want := range map[string]string{"app": "app/", "a/b/": "a/b/", "": "", "/": "", "/app": "",
		".": "", "./app": "", "a//": "", "a/../b": "", "a\n": ""} {
		if got, err := Folder(prefix); got != want || (err == nil) != (want != "") {
			t.Errorf("Folder(%q) = %q, %v, want %q", prefix, got, err, want)
		}
	}
}
