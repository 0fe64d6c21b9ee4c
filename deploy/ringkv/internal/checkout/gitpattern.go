package checkout

import (
	"path"
	"slices"
	"strings"
)

// This file matches the patterns of .gitignore and .gitattributes, as gitignore(5) describes them.

// A gitPattern selects paths below the directory of its file.
type gitPattern struct {
	parts    []string // for path.Match, or anyDepth
	onlyDirs bool
	negated  bool
}

const anyDepth = "**"

// globDialect turns Git's globs into those of path.Match.
var globDialect = strings.NewReplacer(`\\`, `\\`, `\[`, `\[`, "[!", "[^", "[:digit:]", "0-9", "[:lower:]", "a-z",
	"[:upper:]", "A-Z", "[:alpha:]", "a-zA-Z", "[:alnum:]", "a-zA-Z0-9", "[:xdigit:]", "0-9a-fA-F", "[:space:]", " \t",
	"[-", `[\-`, `\-`, `\-`, "-]", `\-]`)

// parseGitPattern parses a line that is no comment.
func parseGitPattern(line string) (p gitPattern) {
	for strings.HasSuffix(line, " ") && !strings.HasSuffix(line, `\ `) {
		line = line[:len(line)-1]
	}
	line, p.negated = strings.CutPrefix(line, "!")
	line, p.onlyDirs = strings.CutSuffix(line, "/")
	if !strings.Contains(line, "/") {
		line = anyDepth + "/" + line
	}
	p.parts = strings.Split(globDialect.Replace(strings.TrimPrefix(line, "/")), "/")
	if p.parts[len(p.parts)-1] == anyDepth { // what is in a directory, and not the directory
		p.parts = append(p.parts, "*")
	}
	return p
}

// matches reports whether the pattern selects a relative path itself. Its parents don't count.
func (p gitPattern) matches(name string, isDir bool) bool {
	if p.onlyDirs && !isDir {
		return false
	}
	names := strings.Split(name, "/")
	// reached[i] says that the parts so far can match the first i names.
	reached := make([]bool, len(names)+1)
	reached[0] = true
	for _, part := range p.parts {
		if part == anyDepth {
			for i := range names {
				reached[i+1] = reached[i+1] || reached[i]
			}
			continue
		}
		for i, name := range slices.Backward(names) {
			reached[i+1] = false
			if reached[i] {
				reached[i+1], _ = path.Match(part, name) // an invalid pattern selects nothing
			}
		}
		reached[0] = false
	}
	return reached[len(names)]
}
