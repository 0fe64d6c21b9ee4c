// Package integration holds the tests of the whole. README.md says which one proves what.
package integration

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	named = regexp.MustCompile(`\bTest[A-Z]\w+`)

	// A Go file in a code span, by its name or by the end of its path.
	namedFile = regexp.MustCompile("`([\\w/]+\\.go)`")

	fencedCode = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	// An inline link with an optional title, or the definition of a reference link.
	linked         = regexp.MustCompile(`(?m)\]\(([^)\s]+)(?: "[^"]*")?\)|^\[[^\]^]+\]: +(\S+)`)
	markdownTitle  = regexp.MustCompile(`(?m)^#{1,6} +(.+?)(?: +#+)? *$`)
	explicitAnchor = regexp.MustCompile(`<a +(?:id|name)="([^"]+)"`)
	// Code spans, whose text is kept, and link targets and HTML tags, which a reader doesn't see.
	titleMarkup = regexp.MustCompile("`([^`]*)`" + `|\]\([^)]*\)|<[^>]*>`)
	notInAnchor = regexp.MustCompile(`[^\pL\pM\pN_ -]`)
	// A relative path of a page, outside of a URL, with an optional anchor.
	pageMention = regexp.MustCompile(`(?:^|[^\w./:-])([\w.][\w./-]*\.md(?:#[\w-]+)?)`)
)

// repositoryFiles returns the paths of all files that have one of the extensions.
func repositoryFiles(t *testing.T, extensions ...string) (paths []string) {
	t.Helper()
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains([]string{"../.git", "../bin", "../data"}, path):
			return filepath.SkipDir
		case !d.IsDir() && slices.Contains(extensions, filepath.Ext(path)):
			paths = append(paths, path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

// files returns the paths of all documents, and the text of all source code.
func files(t *testing.T) (documents []string, source string) {
	t.Helper()
	var code strings.Builder
	for _, path := range repositoryFiles(t, ".go") {
		code.WriteString(read(t, path))
	}
	return repositoryFiles(t, ".md"), code.String()
}

// linkTargets returns the targets of a document's links, apart from URLs.
func linkTargets(markdown string) (targets []string) {
	for _, link := range linked.FindAllStringSubmatch(fencedCode.ReplaceAllString(markdown, ""), -1) {
		if target := link[1] + link[2]; !strings.Contains(target, ":") {
			targets = append(targets, target)
		}
	}
	return targets
}

// anchorsOf returns a document's explicit anchors, and those that GitHub makes of its headings.
func anchorsOf(markdown string) map[string]bool {
	markdown = fencedCode.ReplaceAllString(markdown, "")
	anchors := map[string]bool{}
	for _, title := range markdownTitle.FindAllStringSubmatch(markdown, -1) {
		text := strings.ToLower(titleMarkup.ReplaceAllString(title[1], "$1"))
		base := strings.ReplaceAll(notInAnchor.ReplaceAllString(text, ""), " ", "-")
		anchor := base
		for n := 1; anchors[anchor]; n++ {
			anchor = fmt.Sprint(base, "-", n)
		}
		anchors[anchor] = true
	}
	for _, explicit := range explicitAnchor.FindAllStringSubmatch(markdown, -1) {
		anchors[explicit[1]] = true
	}
	return anchors
}

// checkLink returns an error if target, a path relative to the file from with an optional anchor,
// leads nowhere.
func checkLink(t *testing.T, from, target string) error {
	t.Helper()
	file, anchor, _ := strings.Cut(target, "#")
	path := from
	if file != "" {
		path = filepath.Join(filepath.Dir(from), file)
	}
	info, err := os.Stat(path)
	if err == nil && info.IsDir() && anchor != "" { // GitHub shows a directory's README
		path = filepath.Join(path, "README.md")
		_, err = os.Stat(path)
	}
	if err == nil && anchor != "" && filepath.Ext(path) == ".md" && !anchorsOf(read(t, path))[anchor] {
		err = fmt.Errorf("%s has no such heading or anchor", path)
	}
	return err
}

// TestDocumentsAreUpToDate looks for the files, anchors and tests that documents name.
func TestDocumentsAreUpToDate(t *testing.T) {
	documents, source := files(t)
	goFiles := strings.Join(repositoryFiles(t, ".go"), "\n") + "\n"
	for _, path := range documents {
		text := read(t, path)
		for _, target := range linkTargets(text) {
			if err := checkLink(t, path, target); err != nil {
				t.Errorf("%s links to %s: %v", path, target, err)
			}
		}
		for _, file := range namedFile.FindAllStringSubmatch(text, -1) {
			if !strings.Contains(goFiles, "/"+file[1]+"\n") {
				t.Errorf("%s names %s, which doesn't exist", path, file[1])
			}
		}
		for _, name := range named.FindAllString(text, -1) {
			if !strings.Contains(source, name) {
				t.Errorf("%s names %s, which isn't in the source any more", path, name)
			}
		}
	}
}

// Errors, comments, alarms and manifests send readers to the manual. This checks each mention that
// has an anchor, or names the changelog or a page in deploy/docs. It may be relative to the repository or to its file.
func TestMentionsOfTheManualLeadSomewhere(t *testing.T) {
	checked := 0
	for _, path := range repositoryFiles(t, ".go", ".yaml", ".yml", ".hcl", ".json") {
		if strings.Contains(path, "/lint/testdata/") { // an earlier release's manifests point into its own manual
			continue
		}
		for line := range strings.Lines(read(t, path)) {
			if !strings.Contains(line, ".md") { // far quicker than the regular expression
				continue
			}
			for _, mention := range pageMention.FindAllStringSubmatch(line, -1) {
				target := mention[1]
				isManualPage := strings.HasPrefix(target, "deploy/docs/") || target == "deploy/CHANGELOG.md"
				if !strings.Contains(target, "#") && !isManualPage {
					continue
				}
				checked++
				err := checkLink(t, filepath.Join(root, "README.md"), target)
				if err != nil && checkLink(t, path, target) != nil {
					t.Errorf("%s mentions %s: %v", path, target, err)
				}
			}
		}
	}
	if checked == 0 {
		t.Error("found no mention of the manual, though each alarm has one")
	}
}

func TestAnchorsFollowGitHubsRules(t *testing.T) {
	got := slices.Sorted(maps.Keys(anchorsOf("# Clients of Consul's KV\n## Limits\n### Limits ##\n" +
		"## `-trust`, TLS & `<a_b>`\n## [Größe](x) <b>2</b>\n```\n# comment\n```\n    # indented\n" +
		`<a id="Old"></a>`)))
	want := []string{"-trust-tls--a_b", "Old", "clients-of-consuls-kv", "größe-2", "limits", "limits-1"}
	if !slices.Equal(got, want) {
		t.Errorf("the anchors are %q, want %q", got, want)
	}
}
