//go:build integration

package containers

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

// A guide is a section of the manual, from which a test takes its commands.
type guide struct {
	t     *testing.T
	title string
	text  string
}

// readGuide returns the text from a heading of the second level to the next.
func readGuide(t *testing.T, page, title string) guide {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, "deploy/docs", page))
	_, section, found := strings.Cut(string(text), "\n## "+title+"\n")
	if !found {
		t.Fatalf("%s has no section %q (%v)", page, title, err)
	}
	section, _, _ = strings.Cut(section, "\n## ")
	return guide{t: t, title: title, text: section}
}

// script returns all indented code blocks.
func (g guide) script() string {
	return strings.Join(regexp.MustCompile(`(?m)^    .+\n`).FindAllString(g.text, -1), "")
}

// An example is a command of a guide.
type example struct {
	command string
	result  string // the last line of the output that the guide shows, if any
}

// example returns the first command that begins with prefix. It either follows a prompt, or is a line of a fenced block.
func (g guide) example(prefix string) example {
	g.t.Helper()
	command := regexp.QuoteMeta(prefix) + `.*`
	if found := regexp.MustCompile(`(?m)^ +\$ (` + command + `)\n((?: +[^ $\n].*\n)*)`).FindStringSubmatch(g.text); found != nil {
		output := strings.TrimSpace(found[2])
		return example{command: found[1], result: strings.TrimSpace(output[strings.LastIndex(output, "\n")+1:])}
	}
	found := regexp.MustCompile(`(?m)^` + command).FindString(g.text)
	if found == "" {
		g.t.Fatalf("the section %q has no command that begins with %q", g.title, prefix)
	}
	return example{command: found}
}

// with puts the reader's own names in place of the guide's. Its arguments are pairs of old and new.
func (e example) with(pairs ...string) example {
	names := strings.NewReplacer(pairs...)
	return example{command: names.Replace(e.command), result: names.Replace(e.result)}
}

// resultPattern matches the result with any numbers, and any width of its columns.
func (e example) resultPattern() *regexp.Regexp {
	pattern := regexp.MustCompile(`\d+(\\\.\d+)?`).ReplaceAllLiteralString(regexp.QuoteMeta(e.result), `[\d,.]+`)
	return regexp.MustCompile(strings.Join(strings.Fields(pattern), `\s+`))
}

// follow runs an example as the operator, and returns its output. It must succeed, and print what the guide shows.
func (m machine) follow(e example) string {
	m.t.Helper()
	return m.followAs(e, e.command)
}

// confirm is follow on a terminal, where the operator answers a question with yes.
func (m machine) confirm(e example) string {
	m.t.Helper()
	return m.followAs(e, "echo y | NO_COLOR=1 script --quiet --return --command '"+e.command+"' /dev/null")
}

func (m machine) followAs(e example, script string) string {
	m.t.Helper()
	out := m.run(asOperator + script)
	m.t.Logf("%s %s$ %s\n%s", time.Now().Format(time.TimeOnly), m.name, e.command, out)
	if !e.resultPattern().MatchString(out) {
		m.t.Errorf("%s doesn't print a line such as %q", e.command, e.result)
	}
	return out
}
