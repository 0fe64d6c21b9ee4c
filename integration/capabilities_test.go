package integration

import (
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const capabilityFile = "hashring/capability/capability.go"

var (
	// A release by its commit, or by its number after a word that introduces one. "of 0.5 s" is a quantity.
	namedRelease = regexp.MustCompile(`(?i)\b(?:3470fe2|f621583|3b7a25c|9779ff6|262088a)|\breleases? [0-9a-f]{7,}\b|` +
		`\b(?:releases?|ringkv|of|in|before|after|since|until|from|to|under|than|by) v?0\.\d+\b(?: (m?s|%|[KMG]i?B)\b)?`)
	namedCapability = regexp.MustCompile(`\bcapability\.([A-Z]\w*)`)
)

// releaseIn returns the first words of text that name a release, or "".
func releaseIn(text string) string {
	for _, match := range namedRelease.FindAllStringSubmatch(strings.Join(strings.Fields(text), " "), -1) {
		if unit := match[1]; unit == "" {
			return match[0]
		}
	}
	return ""
}

func TestReleasesAreToldFromOtherNumbers(t *testing.T) {
	for text, want := range map[string]string{
		"Release\n0.4 lacks it.":     "Release 0.4",
		"as in 0.2":                  "in 0.2",
		"nodes before 0.5 send none": "before 0.5",
		"Nodes of f621583 ignore it": "f621583",
		"a pause of 0.5 s":           "",
		"from 10.0.0.7":              "",
		"segment format 5":           "",
	} {
		if got := releaseIn(text); got != want {
			t.Errorf("releaseIn(%q) = %q, want %q", text, got, want)
		}
	}
}

// Tests run old releases, and so may name them. So may messages to users.
func TestCommentsNameCapabilitiesAndNotReleases(t *testing.T) {
	list := filepath.Join(root, capabilityFile)
	declared := read(t, list)
	for _, file := range repositoryFiles(t, ".go") {
		if file == list || strings.HasSuffix(file, "_test.go") || strings.Contains(file, "/testdata/") {
			continue
		}
		positions := token.NewFileSet()
		parsed, err := parser.ParseFile(positions, file, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, comment := range parsed.Comments {
			at, text := positions.Position(comment.Pos()), comment.Text()
			if release := releaseIn(text); release != "" {
				t.Errorf("%s: the comment names a release (%q): name a capability of %s", at, release, capabilityFile)
			}
			for _, match := range namedCapability.FindAllStringSubmatch(text, -1) {
				if name := match[1]; !strings.Contains(declared, "\t"+name+" = ") && !strings.Contains(declared, "func "+name+"(") {
					t.Errorf("%s: the comment names %s, which %s lacks", at, match[0], capabilityFile)
				}
			}
		}
	}
}
