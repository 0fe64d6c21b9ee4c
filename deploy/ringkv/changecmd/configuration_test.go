package changecmd

import (
	"fmt"
	"maps"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/backupcmd"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

// These tests follow a team that keeps its configuration in keys and in Git.

// waysToWrite returns the command lines that give a key of app/ a value.
func waysToWrite(s clitest.Shell, name, value string) []string {
	dir := clitest.DirWithFile(s.T, name, value)
	s.Put("draft", value)
	return []string{"ringkv put app/" + name + " @" + dir + "/" + name, "ringkv apply -yes " + dir + " app/",
		"ringkv import -replace " + clitest.ExportFile(s.T, "app/"+name, value),
		"ringkv cp -replace draft app/" + name, "ringkv mv -replace draft app/" + name}
}

func TestEveryCommandNamesABrokenValue(t *testing.T) {
	clitest.Serial(t)
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		for _, tt := range []struct{ name, old, value, says string }{
			{"data", clitest.ValidYAML, clitest.BrokenYAML, `"app/data" is not valid YAML, at line 4`},
			{"limits", `{"a":1}`, "{\n\"a\":1,}", `"app/limits" is not valid JSON, at line 2`},
			{"new.yml", "", "a: 1\na: 2\n", `"app/new.yml" is not valid YAML, at line 2`},
			{"new", "", clitest.BrokenYAML, `"app/new" is not valid YAML, at line 4`},
			{"repair", clitest.BrokenYAML, "#\n" + clitest.BrokenYAML, `"app/repair" is not valid YAML, at line 5`},
			{"strict.json", "{}", "// a\n{}", `"app/strict.json" is not valid JSON, at line 1: .*first comment`},
			{"name.yml", clitest.ValidYAML, "config/name.yml", `"app/name.yml" is not valid YAML, at line 1: .*one string`},
			{"a.properties", "a=1\n", "<<<<<<< HEAD\na=2\n=======\na=3\n>>>>>>> main\n",
				`"app/a.properties" is not valid text, at line 1: a merge conflict`},
		} {
			for _, line := range waysToWrite(s, tt.name, tt.value) {
				s.Run(0, "", "ringkv rm -f app/"+tt.name)
				if tt.old != "" {
					s.Put("app/"+tt.name, tt.old)
				}
				before := s.Keys("")
				s.Run(1, tt.says, line+" -check")
				if !strings.HasPrefix(line, "ringkv put") {
					s.Run(1, "-check has found 1 broken value", line+" -check -dry-run")
				}
				s.ExpectKeys("", before)
				s.Run(0, tt.says, line+" -q")
				s.ExpectValue("app/"+tt.name, tt.value)
			}
		}
		dir := clitest.DirWithFile(t, "data", clitest.BrokenYAML)
		s.Put("app/data", clitest.ValidYAML)
		s.Run(1, "-check has found", "ringkv apply -check -dry-run -exit-if-no 0 "+dir+" app/")
		s.Run(1, "-check has found", "ringkv apply -check -yes -rollout web -consul "+s.Addr+" "+dir+" app/")
		s.With("EDITOR=cp "+dir+"/data").Run(1, "not valid YAML, at line 4", "ringkv edit app/data")
		s.With("EDITOR=cp "+dir+"/data").Run(1, "not valid YAML, at line 4", "ringkv edit app/repair")
		s.Run(1, "not valid YAML, at line 5", "ringkv cp -check app/repair app/copy")
		s.Run(1, "1 left alone", "ringkv import -check "+clitest.ExportFile(t, "app/data", clitest.BrokenYAML))

		large := clitest.ExportFile(t, "a", strings.Repeat("x", backupcmd.MaxImportCheckBytes), "app/data", clitest.BrokenYAML)
		s.Run(0, "only the first 1 value", "ringkv import -replace -dry-run "+large)
		s.Run(1, "at line 4", "ringkv import -replace -check "+large)

		blind := s.Answering("/v1/kv/", func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "denied", http.StatusForbidden)
		})
		blind.Run(1, "can't be checked", "ringkv put -check app/data x")
		s.ExpectValue("app/data", clitest.ValidYAML)
		blind.Run(0, "can't be checked", "ringkv put app/data x")
	})
}

func TestValidValuesProseAndTemplatesRaiseNoAlarm(t *testing.T) {
	const template = "{{ if .On }}\na: 1\n{{ end }}\n"
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		for _, tt := range []struct{ name, old, value string }{
			{"data", "\ufeff" + clitest.ValidYAML, "\ufeffa: &x 1\r\nb: *x\r\n---\r\nc: ${D}\r\n"},
			{"a.json", "\ufeff{}", "\ufeff{\r\n}\r\n"},
			{"note", "Note: closed", "Note: open: come in"},
			{"t.yaml", template, template + template},
			{"new.yaml", "", template},
			{"appsettings.json", "", "{\n  // a\n  \"b\": 1,\n}\n"},
			{"a.properties", "name: shop\nowner: web\n", "name: shop\nowner: web\nport=8080\n"},
		} {
			for _, line := range waysToWrite(s, tt.name, tt.value) {
				s.Run(0, "", "ringkv rm -f app/"+tt.name)
				if tt.old != "" {
					s.Put("app/"+tt.name, tt.old)
				}
				s.Run(0, `^(ringkv undo .*\n)?$`, line+" -check -q")
			}
		}
		s.Run(0, "7 of 7", "ringkv mv -r -yes -check app/ other/")
	})
}

func TestASecondImport(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		s.Run(0, "2 keys stored", "ringkv import "+clitest.ExportFile(t, "app/db", "old", "app/same", "1"))
		file := clitest.ExportFile(t, "app/db", "new", "app/same", "1", "app/added", "2")
		before, same := s.Keys(""), s.Run(0, "version", "ringkv get -json app/same")
		s.Run(0, "would be left alone:\nringkv:   app/db\n.*-replace\n1 keys would be stored", "ringkv import -dry-run "+file)
		s.Run(0, "3 keys would be stored", "ringkv import -dry-run -replace "+file)
		s.ExpectKeys("", before)
		s.Run(1, "than in the file, and was left alone:\nringkv:   app/db\n.*-replace\n$", "ringkv import -q "+file)
		s.Run(0, "3 keys stored, 0 left alone", "ringkv import -replace "+file)
		s.ExpectValue("app/db", "new")
		s.Run(0, regexp.QuoteMeta(same), "ringkv get -json app/same")
		for _, metadata := range []string{"", `,"flags":1`, "", `,"type":"a/b"`, "", `,"expires":9000000000`, ""} {
			line := `{"key":"empty","value":""` + metadata + "}\n"
			s.SendToGateway("POST", "/import?replace", line)
			s.ExpectKeys("empty", line)
		}
	})
}

func TestUndoTakesTheTimeOfALine(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		for _, key := range []string{"u/a", "u/b", "u/c"} {
			s.Put(key, "good")
		}
		s.Put("u/a", "bad")
		s.Put("u/d", "later")
		want, at := strings.Replace(s.Keys("u/"), "bad", "good", 1), s.TimeInLog("u/", "bad")
		s.Run(0, "give its TIME to -change", "ringkv undo -yes -to "+at+" u/a")
		s.Run(2, "whole TIME", "ringkv undo -change 14:05 u/")
		s.Run(1, "copy the TIME", "ringkv undo -change "+at+" u/d")
		s.Run(0, "1 of 1 key changed", "ringkv undo -yes -change "+at+" u/")
		s.ExpectKeys("u/", want)

		s.GatewayKeys().SetAll("both", "u/a", "u/b")
		at = s.TimeInLog("u/", "both")
		// Two gateways can date their writes alike.
		s.Answering("/log/", func(w http.ResponseWriter, r *http.Request) {
			maps.Copy(w.Header(), s.Send("GET", r.URL.String(), "", nil))
			log := s.SendToGateway("GET", r.URL.String(), "")
			_, _ = fmt.Fprint(w, regexp.MustCompile(`("u/b".*"version":"\w+-)\w+`).ReplaceAllString(log, "${1}0000000000000001"))
		}).Run(1, "separate changes of u/a and u/b", "ringkv undo -yes -change "+at+" u/")
		s.Run(0, "2 of 2 keys changed", "ringkv undo -yes -change "+at+" u/")
		s.ExpectKeys("u/", want)
	})
}

func TestAPipeGetsWholeDiffs(t *testing.T) {
	clitest.Serial(t)
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		const lines = 300 // more than a terminal shows
		long := strings.Repeat("added\n", lines)
		dir := clitest.DirWithFile(t, "k", long)
		s.Put("app/k", long)
		s.Put("src/k", "short\n")
		time.Sleep(time.Second)
		then := clitest.TimeArgument()
		s.OutwaitSkew()
		s.Put("app/k", "short\n")
		s.Put("src/k", long)
		for _, line := range []string{"apply -dry-run " + dir + " app/", "apply -q -dry-run " + dir + " new/",
			"cp -replace -dry-run src/k app/", "mv -r -replace -dry-run src/ app/", "edit -dry-run app/k",
			"undo -dry-run -to " + then + " app/", "diff -since " + then + " src/", "diff none/ src/"} {
			s, line := s.With("EDITOR=cp "+dir+"/k"), "ringkv "+line+" -exit-if-no 0"
			plain, whole := s.Run(0, "", line), s.Run(0, "", line+" -p")
			if strings.Contains(plain, "+added") || strings.Count(whole, "    +added\n") != lines {
				t.Errorf("%s prints\n%.500s\nand with -p\n%.500s", line, plain, whole)
			}
			row := regexp.MustCompile(`.*\t.*`)
			withAnyValues := strings.Replace(regexp.QuoteMeta(row.FindString(plain)), `\(not shown\)`, `[^\t]+`, 1)
			if !regexp.MustCompile("^" + withAnyValues + "$").MatchString(row.FindString(whole)) {
				t.Errorf("%s: -p changes the row to %q", line, row.FindString(whole))
			}
			s.Run(2, "leave out -p, or -json", line+" -p -json")
		}
	})
}

func TestAFinalNewline(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		for _, tt := range []struct{ old, file, trimmed, warning string }{
			{"42", "42\n", "42", "only a final newline to app/k.*-trim drops"},
			{" 42 ", " 42 \r\n", " 42 ", "only a final newline to app/k.*-trim drops"},
			{"42", "43\n", "43", "also adds a final newline"},
			{"a\nb", "a\nb\n", "a\nb\n", "keeps it even with -trim"},
			{"42\n", "\n", "", `^(ringkv undo .*\n)?$`},
			{"\x00", "\x00\n", "\x00\n", `^(ringkv undo .*\n)?$`},
		} {
			dir := clitest.DirWithFile(t, "k", tt.file)
			for _, line := range []string{"ringkv put -q app/k @" + dir + "/k", "ringkv apply -q -yes " + dir + " app/"} {
				s.Put("app/k", tt.old)
				s.Run(0, tt.warning, line)
				s.ExpectValue("app/k", tt.file)
				s.Run(0, "", line+" -trim")
				s.ExpectValue("app/k", tt.trimmed)
			}
			s.Run(0, "up to date", "ringkv apply -dry-run -trim "+dir+" app/")
		}
	})
}

func TestDiffOfTwoSides(t *testing.T) {
	o := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"RINGKV_FROM_CONSUL=mixed/old/"}}
	clitest.WithShell(t, o, func(t *testing.T, s clitest.Shell) {
		s.Run(0, "", "ringkv import "+clitest.ExportFile(t, "s/a", "1", "s/data", "x\ny\n", "s/same", "1", "s/é", "",
			"prod/b", "2", "prod/data", "x\nz\n", "prod/same", "1", "mixed/a", "1"))
		const want = "a\tonly in s/\t\"1\"\t-\nb\tonly in prod/\t-\t\"2\"\n" +
			"data\tdiffers\t\"x\\ny\\n\"\t\"x\\nz\\n\"\n    @@ -1,2 +1,2 @@\n     x\n    -y\n    +z\n" +
			"é\tonly in s/\t\"\"\t-\n"
		if got := s.Expect(1, "", "diff", "s/", "prod/"); got != want {
			t.Errorf("diff prints\n%s\nwant\n%s", got, want)
		}
		s.Run(7, `{"key":"b","was":null,"is":{"key":"prod/b"`, "ringkv diff -exit-if-no 7 -json s/ prod/")
		s.Run(7, `\+z`, "ringkv diff -exit-if-no 7 s/data prod/data")
		s.Run(7, "only in s/a", "ringkv diff -exit-if-no 7 s/a prod/a")
		s.Run(0, "are equal", "ringkv diff s/same prod/same")
		s.SendToGateway("PUT", "/v1/kv/s/same?flags=3", "1")
		s.Run(1, "flags 3", "ringkv diff s/same prod/same")
		s.Run(2, "both end in a slash", "ringkv diff s/ prod")
		s.Run(2, "leave out -since", "ringkv diff -since 1h s/ prod/")
		for sides, says := range map[string]string{"s prod": "is a folder", "x/ y/": "no key at x/", "x y": "no key at x",
			"s/ /prod/": "leading slash", "s/ mixed/": "in Consul: mixed/old/"} {
			s.Run(1, says, "ringkv diff -exit-if-no 0 "+sides)
		}
	})
}

func TestExportToADirectory(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		s.Run(0, "", "ringkv import "+clitest.ExportFile(t, "app/db/host", "one", "app/empty/", "", "apple", "1"))
		s.SendToGateway("PUT", "/kv/app/binary", "\xff\x00\n")
		dir := filepath.Join(t.TempDir(), "new", "dir")
		s.Run(7, "no key", "ringkv export -exit-if-no 7 -dir "+dir+" none/")
		s.Run(2, "name a folder", "ringkv export -dir "+dir)
		s.Run(0, "wrote 2 files", "ringkv export -dir "+dir+" app")
		s.Run(0, "up to date", "ringkv apply -delete -dry-run "+dir+" app/")
		s.Run(1, "isn't empty", "ringkv export -dir "+dir+" app/")
		s.Put("app/../up", "x")
		s.Put("app/db", "x")
		s.Run(0, "", "ringkv put -ttl 1h app/lease x")
		s.Run(1, `(?s)app/\.\./up can't be a file.*app/db/host can't.*permanent: app/lease.*is missing the 2 keys`,
			"ringkv export -exit-if-no 0 -dir "+t.TempDir()+" app/")
	})
}
