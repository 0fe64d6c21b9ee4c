package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// These tests follow a team that keeps its configuration in keys and in Git.

const (
	validYAML  = "server:\n  port: 8080\n  host: one\n"
	brokenYAML = "server:\n  port: 8080\nssl: true\n  host: one\n"
)

func dirWithFile(t *testing.T, name, text string) string {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

// exportFile returns the name of an export with some keys, each followed by its value.
func exportFile(t *testing.T, pairs ...string) string {
	var lines []byte
	for i := 0; i < len(pairs); i += 2 {
		line, _ := json.Marshal(map[string]string{"key": pairs[i], "value": pairs[i+1]})
		lines = append(append(lines, line...), '\n')
	}
	return dirWithFile(t, "export", string(lines)) + "/export"
}

func withShell(t *testing.T, o inprocess.Options, body func(t *testing.T, s clusterShell)) {
	withCluster(t, o, func(t *testing.T, c testCluster) {
		c.outwaitSkew()
		body(t, clusterShell{testCluster: c, interrupted: t.Context(), proxies: new(0),
			env: []string{"VISUAL=", "TMPDIR=" + t.TempDir()}})
	})
}

func (s clusterShell) expectValue(key, want string) {
	s.t.Helper()
	s.run(0, "^"+regexp.QuoteMeta(want)+"$", "ringkv get "+key)
}

// answering returns a shell whose reads below a path reach a handler, in place of the gateway.
func (s clusterShell) answering(path string, handler http.HandlerFunc) clusterShell {
	routes := http.NewServeMux()
	routes.Handle("/", s.proxy())
	routes.Handle("GET "+path, handler)
	return s.with("RINGKV_GATEWAY=" + s.listen(9000, routes))
}

// waysToWrite returns the command lines that give a key of app/ a value.
func (s clusterShell) waysToWrite(name, value string) []string {
	dir := dirWithFile(s.t, name, value)
	s.put("draft", value)
	return []string{"ringkv put app/" + name + " @" + dir + "/" + name, "ringkv apply -yes " + dir + " app/",
		"ringkv import -replace " + exportFile(s.t, "app/"+name, value),
		"ringkv cp -replace draft app/" + name, "ringkv mv -replace draft app/" + name}
}

func TestEveryCommandNamesABrokenValue(t *testing.T) {
	tier.CI(t)
	withShell(t, smallCluster, func(t *testing.T, s clusterShell) {
		for _, tt := range []struct{ name, old, value, says string }{
			{"data", validYAML, brokenYAML, `"app/data" is not valid YAML, at line 4`},
			{"limits", `{"a":1}`, "{\n\"a\":1,}", `"app/limits" is not valid JSON, at line 2`},
			{"new.yml", "", "a: 1\na: 2\n", `"app/new.yml" is not valid YAML, at line 2`},
			{"new", "", brokenYAML, `"app/new" is not valid YAML, at line 4`},
			{"repair", brokenYAML, "#\n" + brokenYAML, `"app/repair" is not valid YAML, at line 5`},
			{"strict.json", "{}", "// a\n{}", `"app/strict.json" is not valid JSON, at line 1: .*first comment`},
			{"name.yml", validYAML, "config/name.yml", `"app/name.yml" is not valid YAML, at line 1: .*one string`},
			{"a.properties", "a=1\n", "<<<<<<< HEAD\na=2\n=======\na=3\n>>>>>>> main\n",
				`"app/a.properties" is not valid text, at line 1: a merge conflict`},
		} {
			for _, line := range s.waysToWrite(tt.name, tt.value) {
				s.run(0, "", "ringkv rm -f app/"+tt.name)
				if tt.old != "" {
					s.put("app/"+tt.name, tt.old)
				}
				before := s.keys("")
				s.run(1, tt.says, line+" -check")
				if !strings.HasPrefix(line, "ringkv put") {
					s.run(1, "-check has found 1 broken value", line+" -check -dry-run")
				}
				s.expectKeys("", before)
				s.run(0, tt.says, line+" -q")
				s.expectValue("app/"+tt.name, tt.value)
			}
		}
		dir := dirWithFile(t, "data", brokenYAML)
		s.put("app/data", validYAML)
		s.run(1, "-check has found", "ringkv apply -check -dry-run -exit-if-no 0 "+dir+" app/")
		s.run(1, "-check has found", "ringkv apply -check -yes -rollout web -consul "+s.addr+" "+dir+" app/")
		s.with("EDITOR=cp "+dir+"/data").run(1, "not valid YAML, at line 4", "ringkv edit app/data")
		s.with("EDITOR=cp "+dir+"/data").run(1, "not valid YAML, at line 4", "ringkv edit app/repair")
		s.run(1, "not valid YAML, at line 5", "ringkv cp -check app/repair app/copy")
		s.run(1, "1 left alone", "ringkv import -check "+exportFile(t, "app/data", brokenYAML))

		large := exportFile(t, "a", strings.Repeat("x", maxImportCheckBytes), "app/data", brokenYAML)
		s.run(0, "only the first 1 value", "ringkv import -replace -dry-run "+large)
		s.run(1, "at line 4", "ringkv import -replace -check "+large)

		blind := s.answering("/v1/kv/", func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "denied", http.StatusForbidden)
		})
		blind.run(1, "can't be checked", "ringkv put -check app/data x")
		s.expectValue("app/data", validYAML)
		blind.run(0, "can't be checked", "ringkv put app/data x")
	})
}

func TestValidValuesProseAndTemplatesRaiseNoAlarm(t *testing.T) {
	const template = "{{ if .On }}\na: 1\n{{ end }}\n"
	withShell(t, smallCluster, func(t *testing.T, s clusterShell) {
		for _, tt := range []struct{ name, old, value string }{
			{"data", "\ufeff" + validYAML, "\ufeffa: &x 1\r\nb: *x\r\n---\r\nc: ${D}\r\n"},
			{"a.json", "\ufeff{}", "\ufeff{\r\n}\r\n"},
			{"note", "Note: closed", "Note: open: come in"},
			{"t.yaml", template, template + template},
			{"new.yaml", "", template},
			{"appsettings.json", "", "{\n  // a\n  \"b\": 1,\n}\n"},
			{"a.properties", "name: shop\nowner: web\n", "name: shop\nowner: web\nport=8080\n"},
		} {
			for _, line := range s.waysToWrite(tt.name, tt.value) {
				s.run(0, "", "ringkv rm -f app/"+tt.name)
				if tt.old != "" {
					s.put("app/"+tt.name, tt.old)
				}
				s.run(0, `^(ringkv undo .*\n)?$`, line+" -check -q")
			}
		}
		s.run(0, "7 of 7", "ringkv mv -r -yes -check app/ other/")
	})
}

func TestASecondImport(t *testing.T) {
	withShell(t, smallCluster, func(t *testing.T, s clusterShell) {
		s.run(0, "2 keys stored", "ringkv import "+exportFile(t, "app/db", "old", "app/same", "1"))
		file := exportFile(t, "app/db", "new", "app/same", "1", "app/added", "2")
		before, same := s.keys(""), s.run(0, "version", "ringkv get -json app/same")
		s.run(0, "would be left alone:\nringkv:   app/db\n.*-replace\n1 keys would be stored", "ringkv import -dry-run "+file)
		s.run(0, "3 keys would be stored", "ringkv import -dry-run -replace "+file)
		s.expectKeys("", before)
		s.run(1, "than in the file, and was left alone:\nringkv:   app/db\n.*-replace\n$", "ringkv import -q "+file)
		s.run(0, "3 keys stored, 0 left alone", "ringkv import -replace "+file)
		s.expectValue("app/db", "new")
		s.run(0, regexp.QuoteMeta(same), "ringkv get -json app/same")
		for _, metadata := range []string{"", `,"flags":1`, "", `,"type":"a/b"`, "", `,"expires":9000000000`, ""} {
			line := `{"key":"empty","value":""` + metadata + "}\n"
			s.sendToGateway("POST", "/import?replace", line)
			s.expectKeys("empty", line)
		}
	})
}

// timeInLog returns the TIME of the line of ringkv log that has a value.
func (s clusterShell) timeInLog(name, value string) string {
	return regexp.MustCompile(`(\S+)\t.*"` + value + `"`).FindStringSubmatch(s.run(0, value, "ringkv log "+name))[1]
}

func TestUndoTakesTheTimeOfALine(t *testing.T) {
	withShell(t, smallCluster, func(t *testing.T, s clusterShell) {
		for _, key := range []string{"u/a", "u/b", "u/c"} {
			s.put(key, "good")
		}
		s.put("u/a", "bad")
		s.put("u/d", "later")
		want, at := strings.Replace(s.keys("u/"), "bad", "good", 1), s.timeInLog("u/", "bad")
		s.run(0, "give its TIME to -change", "ringkv undo -yes -to "+at+" u/a")
		s.run(2, "whole TIME", "ringkv undo -change 14:05 u/")
		s.run(1, "copy the TIME", "ringkv undo -change "+at+" u/d")
		s.run(0, "1 of 1 key changed", "ringkv undo -yes -change "+at+" u/")
		s.expectKeys("u/", want)

		s.gatewayKeys().setAll("both", "u/a", "u/b")
		at = s.timeInLog("u/", "both")
		// Two gateways can date their writes alike.
		s.answering("/log/", func(w http.ResponseWriter, r *http.Request) {
			maps.Copy(w.Header(), s.send("GET", r.URL.String(), "", nil))
			log := s.sendToGateway("GET", r.URL.String(), "")
			_, _ = fmt.Fprint(w, regexp.MustCompile(`("u/b".*"version":"\w+-)\w+`).ReplaceAllString(log, "${1}0000000000000001"))
		}).run(1, "separate changes of u/a and u/b", "ringkv undo -yes -change "+at+" u/")
		s.run(0, "2 of 2 keys changed", "ringkv undo -yes -change "+at+" u/")
		s.expectKeys("u/", want)
	})
}

func TestUndoOfALineWhoseOldValuePrecedesTheHistory(t *testing.T) {
	o := smallCluster
	o.NodeArgs = withTightHistory.NodeArgs
	withShell(t, o, func(t *testing.T, s clusterShell) {
		s.put("k", "good")
		s.beat(4000, 3*tightHistory/2)
		s.put("k", "bad")
		s.run(1, "give its TIME to -change", "ringkv undo -yes -to "+s.timeInLog("k", "good")+" k")
		s.run(1, "Only changes since", "ringkv undo -yes -change "+s.timeInLog("k", "good")+" k")
		s.run(0, "1 of 1", "ringkv undo -yes -change "+s.timeInLog("k", "bad")+" k")
		s.expectValue("k", "good")
	})
}

func TestAPipeGetsWholeDiffs(t *testing.T) {
	withShell(t, smallCluster, func(t *testing.T, s clusterShell) {
		const lines = 300 // more than a terminal shows
		long := strings.Repeat("added\n", lines)
		dir := dirWithFile(t, "k", long)
		s.put("app/k", long)
		s.put("src/k", "short\n")
		time.Sleep(time.Second)
		then := timeArgument()
		s.outwaitSkew()
		s.put("app/k", "short\n")
		s.put("src/k", long)
		for _, line := range []string{"apply -dry-run " + dir + " app/", "apply -q -dry-run " + dir + " new/",
			"cp -replace -dry-run src/k app/", "mv -r -replace -dry-run src/ app/", "edit -dry-run app/k",
			"undo -dry-run -to " + then + " app/", "diff -since " + then + " src/", "diff none/ src/"} {
			s, line := s.with("EDITOR=cp "+dir+"/k"), "ringkv "+line+" -exit-if-no 0"
			plain, whole := s.run(0, "", line), s.run(0, "", line+" -p")
			if strings.Contains(plain, "+added") || strings.Count(whole, "    +added\n") != lines {
				t.Errorf("%s prints\n%.500s\nand with -p\n%.500s", line, plain, whole)
			}
			row := regexp.MustCompile(`.*\t.*`)
			withAnyValues := strings.Replace(regexp.QuoteMeta(row.FindString(plain)), `\(not shown\)`, `[^\t]+`, 1)
			if !regexp.MustCompile("^" + withAnyValues + "$").MatchString(row.FindString(whole)) {
				t.Errorf("%s: -p changes the row to %q", line, row.FindString(whole))
			}
			s.run(2, "leave out -p, or -json", line+" -p -json")
		}
	})
}

func TestAFinalNewline(t *testing.T) {
	withShell(t, smallCluster, func(t *testing.T, s clusterShell) {
		for _, tt := range []struct{ old, file, trimmed, warning string }{
			{"42", "42\n", "42", "only a final newline to app/k.*-trim drops"},
			{" 42 ", " 42 \r\n", " 42 ", "only a final newline to app/k.*-trim drops"},
			{"42", "43\n", "43", "also adds a final newline"},
			{"a\nb", "a\nb\n", "a\nb\n", "keeps it even with -trim"},
			{"42\n", "\n", "", `^(ringkv undo .*\n)?$`},
			{"\x00", "\x00\n", "\x00\n", `^(ringkv undo .*\n)?$`},
		} {
			dir := dirWithFile(t, "k", tt.file)
			for _, line := range []string{"ringkv put -q app/k @" + dir + "/k", "ringkv apply -q -yes " + dir + " app/"} {
				s.put("app/k", tt.old)
				s.run(0, tt.warning, line)
				s.expectValue("app/k", tt.file)
				s.run(0, "", line+" -trim")
				s.expectValue("app/k", tt.trimmed)
			}
			s.run(0, "up to date", "ringkv apply -dry-run -trim "+dir+" app/")
		}
	})
}

func TestDiffOfTwoSides(t *testing.T) {
	o := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"RINGKV_FROM_CONSUL=mixed/old/"}}
	withShell(t, o, func(t *testing.T, s clusterShell) {
		s.run(0, "", "ringkv import "+exportFile(t, "s/a", "1", "s/data", "x\ny\n", "s/same", "1", "s/é", "",
			"prod/b", "2", "prod/data", "x\nz\n", "prod/same", "1", "mixed/a", "1"))
		const want = "a\tonly in s/\t\"1\"\t-\nb\tonly in prod/\t-\t\"2\"\n" +
			"data\tdiffers\t\"x\\ny\\n\"\t\"x\\nz\\n\"\n    @@ -1,2 +1,2 @@\n     x\n    -y\n    +z\n" +
			"é\tonly in s/\t\"\"\t-\n"
		if got := s.expect(1, "", "diff", "s/", "prod/"); got != want {
			t.Errorf("diff prints\n%s\nwant\n%s", got, want)
		}
		s.run(7, `{"key":"b","was":null,"is":{"key":"prod/b"`, "ringkv diff -exit-if-no 7 -json s/ prod/")
		s.run(7, `\+z`, "ringkv diff -exit-if-no 7 s/data prod/data")
		s.run(7, "only in s/a", "ringkv diff -exit-if-no 7 s/a prod/a")
		s.run(0, "are equal", "ringkv diff s/same prod/same")
		s.sendToGateway("PUT", "/v1/kv/s/same?flags=3", "1")
		s.run(1, "flags 3", "ringkv diff s/same prod/same")
		s.run(2, "both end in a slash", "ringkv diff s/ prod")
		s.run(2, "leave out -since", "ringkv diff -since 1h s/ prod/")
		for sides, says := range map[string]string{"s prod": "is a folder", "x/ y/": "no key at x/", "x y": "no key at x",
			"s/ /prod/": "leading slash", "s/ mixed/": "in Consul: mixed/old/"} {
			s.run(1, says, "ringkv diff -exit-if-no 0 "+sides)
		}
	})
}

func TestExportToADirectory(t *testing.T) {
	withShell(t, smallCluster, func(t *testing.T, s clusterShell) {
		s.run(0, "", "ringkv import "+exportFile(t, "app/db/host", "one", "app/empty/", "", "apple", "1"))
		s.sendToGateway("PUT", "/kv/app/binary", "\xff\x00\n")
		dir := filepath.Join(t.TempDir(), "new", "dir")
		s.run(7, "no key", "ringkv export -exit-if-no 7 -dir "+dir+" none/")
		s.run(2, "name a folder", "ringkv export -dir "+dir)
		s.run(0, "wrote 2 files", "ringkv export -dir "+dir+" app")
		s.run(0, "up to date", "ringkv apply -delete -dry-run "+dir+" app/")
		s.run(1, "isn't empty", "ringkv export -dir "+dir+" app/")
		s.put("app/../up", "x")
		s.put("app/db", "x")
		s.run(0, "", "ringkv put -ttl 1h app/lease x")
		s.run(1, `(?s)app/\.\./up can't be a file.*app/db/host can't.*permanent: app/lease.*is missing the 2 keys`,
			"ringkv export -exit-if-no 0 -dir "+t.TempDir()+" app/")
	})
}
