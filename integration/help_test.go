package integration

import (
	"compress/gzip"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

// helpTexts returns the -h of each program and of each command of ringkv, by the name of its man page.
func helpTexts(t *testing.T) map[string]string {
	texts := map[string]string{}
	for program := range programs {
		texts[program], _ = runProgram(t, program+" -h")
	}
	for _, m := range regexp.MustCompile(`(?m)^  ringkv ([a-z]+)`).FindAllStringSubmatch(texts["ringkv"], -1) {
		texts["ringkv-"+m[1]], _ = runProgram(t, "ringkv help "+m[1])
	}
	return texts
}

func TestHelpFits100Columns(t *testing.T) {
	texts := helpTexts(t)
	for _, command := range []string{"kvnode leave", "kvnode remove", "kvnode stop-now"} {
		texts[command], _ = runProgram(t, command+" -h")
	}
	beforeTab := regexp.MustCompile(`^.{0,7}\t`)
	for name, text := range texts {
		for line := range strings.SplitSeq(text, "\n") {
			if n := utf8.RuneCountInString(beforeTab.ReplaceAllString(line, "        ")); n > 100 {
				t.Errorf("the help of %s has a line of %d columns: %s", name, n, line)
			}
		}
	}
}

func TestWaysToAskForHelp(t *testing.T) {
	for _, tt := range []struct {
		line, sameAs string
		status       int
	}{
		{"ringkv", "ringkv -h", 2},
		{"ringkv help", "ringkv -h", 0},
		{"ringkv help help", "ringkv -h", 0},
		{"ringkv help put", "ringkv put -h", 0},
		{"ringkv help del", "ringkv del", 2},
		{"ringkv version", "ringkv -version", 0},
	} {
		want, _ := runProgram(t, tt.sameAs)
		if got, status := runProgram(t, tt.line); got != want || status != tt.status {
			t.Errorf("%s exits with %d and prints\n%s\nwant %d and\n%s", tt.line, status, got, tt.status, want)
		}
	}
}

func TestManPagesHaveEachWordOfTheHelp(t *testing.T) {
	texts, dir := helpTexts(t), t.TempDir()
	generate := exec.Command("go", "run", "./deploy/manpages", binDir, dir)
	generate.Dir = root
	if out, err := generate.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", generate, err, out)
	}
	unescape := strings.NewReplacer(`\e`, `\`, `\-`, "-", `\(aq`, "'", `\(ga`, "`", `\(ti`, "~", `\(ha`, "^")
	for name, help := range texts {
		file, err := os.Open(filepath.Join(dir, name+".1.gz"))
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		zip, err := gzip.NewReader(file)
		if err != nil {
			t.Fatal(err)
		}
		source, err := io.ReadAll(zip)
		if err != nil {
			t.Fatal(err)
		}
		rest := unescape.Replace(string(source))
		for word := range strings.FieldsSeq(strings.NewReplacer("Usage:", "", "\nFlags:", "", "…", "...").Replace(help)) {
			var found bool
			if _, rest, found = strings.Cut(rest, word); !found {
				t.Errorf("the man page of %s lacks %q:\n%s", name, word, source)
				break
			}
		}
	}
}
