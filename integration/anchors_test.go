package integration

import (
	"flag"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var recordAnchorsOf = flag.String("record-anchors", "", "record the anchors of the manual of this release's `commit`")

// releasedAnchors has a file for each recorded release, with a line PAGE#ANCHOR for each anchor of its manual.
const releasedAnchors = "testdata/anchors"

// Released programs, alerts and manifests link to the manual, and so do users' runbooks. So each page of a released
// manual keeps all its anchors, even if nothing in the repository links to them. To add a release:
//
//	go test ./integration -run TestReleasedAnchorsStay -record-anchors COMMIT
func TestReleasedAnchorsStay(t *testing.T) {
	if *recordAnchorsOf != "" {
		recordAnchors(t, *recordAnchorsOf)
	}
	lists, err := filepath.Glob(filepath.Join(releasedAnchors, "*.txt"))
	if err != nil || len(lists) == 0 {
		t.Fatalf("%s has no list of anchors: %v", releasedAnchors, err)
	}
	anchorsByPage := map[string]map[string]bool{}
	for _, list := range lists {
		for _, target := range strings.Fields(read(t, list)) {
			page, anchor, _ := strings.Cut(target, "#")
			if anchorsByPage[page] == nil {
				anchorsByPage[page] = anchorsOf(read(t, filepath.Join(root, page)))
			}
			if !anchorsByPage[page][anchor] {
				t.Errorf(`%s has %s, which is gone: put <a id=%q></a> where that topic is now`, list, target, anchor)
			}
		}
	}
}

// recordAnchors writes the list of a commit's anchors.
func recordAnchors(t *testing.T, commit string) {
	git := func(args ...string) string {
		out, err := exec.Command("git", append([]string{"-C", root}, args...)...).Output()
		if err != nil {
			t.Fatalf("git %s: %v", strings.Join(args, " "), err)
		}
		return string(out)
	}
	pages := git("ls-tree", "-r", "--name-only", commit, "README.md", "deploy/README.md", "deploy/CHANGELOG.md", "deploy/docs")
	var list strings.Builder
	for _, page := range strings.Fields(pages) {
		for _, anchor := range slices.Sorted(maps.Keys(anchorsOf(git("show", commit+":"+page)))) {
			list.WriteString(page + "#" + anchor + "\n")
		}
	}
	if err := os.WriteFile(filepath.Join(releasedAnchors, commit+".txt"), []byte(list.String()), 0o644); err != nil {
		t.Fatal(err)
	}
}
