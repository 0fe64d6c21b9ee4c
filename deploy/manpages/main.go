// Manpages writes the man pages of the Debian package, from what the programs print for -h:
//
//	manpages PROGRAMS PAGES
//
// The directory PROGRAMS has kvnode, kvgateway and ringkv. PAGES gets a page for each of them, and one for each
// command of ringkv, such as ringkv-put.1.gz.
package main

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: manpages PROGRAMS PAGES")
	}
	if err := writePages(os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

// listedCommand matches a command in the help of ringkv.
var listedCommand = regexp.MustCompile(`(?m)^  ringkv ([a-z]+) `)

func writePages(programs, pages string) error {
	if err := os.MkdirAll(pages, 0o755); err != nil {
		return err
	}
	for todo := [][]string{{"kvnode"}, {"kvgateway"}, {"ringkv"}}; len(todo) > 0; todo = todo[1:] {
		words := todo[0]
		cmd := exec.Command(filepath.Join(programs, words[0]), append(words[1:], "-h")...)
		cmd.Env = []string{} // variables would show as the defaults of flags
		help, err := cmd.Output()
		if err != nil {
			return fmt.Errorf("%v: %w", cmd, err)
		}
		name := strings.Join(words, "-")
		if name == "ringkv" {
			for _, m := range listedCommand.FindAllStringSubmatch(string(help), -1) {
				todo = append(todo, []string{"ringkv", m[1]})
			}
		}
		var page bytes.Buffer
		zip := gzip.NewWriter(&page)
		_, err = zip.Write([]byte(roff(name, string(help))))
		if err = errors.Join(err, zip.Close(), os.WriteFile(filepath.Join(pages, name+".1.gz"), page.Bytes(), 0o644)); err != nil {
			return err
		}
	}
	return nil
}

var (
	// escape keeps characters as they are typed, so that examples can be copied.
	escape = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "~", `\(ti`, "^", `\(ha`, "…", "...",
		"\n", "\n\\&").Replace
	// flagEntry matches a flag as package flag prints it: its name, its argument, and its help.
	flagEntry = regexp.MustCompile(`(?m)^  (-\S+)( \S+)?((?:\n?(?:    )?\t.*)+)`)
	// summary matches the first sentence of a description, and has what follows its subject.
	summary = regexp.MustCompile(`(?s)^\S+ (?:is )?(.*?)\.(?:\s|$)`)
)

// roff returns the man page for a help text. The text has a line of usage, unless it is that of ringkv itself, then
// paragraphs, and then the flags. Paragraphs with indentation or columns keep their lines.
func roff(name, help string) string {
	text, flags, _ := strings.Cut(help, "\nFlags:\n")
	paragraphs, usage := strings.Split(strings.TrimSpace(text), "\n\n"), "ringkv COMMAND [flags] [ARGUMENTS]"
	if name != "ringkv" {
		paragraphs, usage = paragraphs[1:], strings.TrimPrefix(paragraphs[0], "Usage: ")
	}
	oneLine := func(text string) string { return escape(strings.Join(strings.Fields(text), " ")) }
	page := fmt.Sprintf(".TH %s 1 \"\" ringkv\n.nh\n.ad l\n.SH NAME\n%s \\- %s\n.SH SYNOPSIS\n%s\n.SH DESCRIPTION\n",
		strings.ToUpper(name), name, oneLine(summary.FindStringSubmatch(paragraphs[0])[1]), escape(usage))
	for _, p := range paragraphs {
		if strings.Contains(p, "  ") {
			page += ".PP\n.nf\n\\&" + escape(p) + "\n.fi\n"
		} else {
			page += ".PP\n\\&" + oneLine(p) + "\n"
		}
	}
	if flags != "" {
		page += ".SH OPTIONS\n"
	}
	for _, f := range flagEntry.FindAllStringSubmatch(flags, -1) {
		page += fmt.Sprintf(".TP\n\\fB%s\\fI%s\\fR\n\\&%s\n", escape(f[1]), escape(f[2]), oneLine(f[3]))
	}
	return page + ".SH SEE ALSO\nringkv(1), a page such as ringkv\\-put(1) for each of its commands, kvnode(1), " +
		"kvgateway(1), and the manual in /usr/share/doc/ringkv/README.md\n"
}
