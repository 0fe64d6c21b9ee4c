package integration

import (
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	declaration = regexp.MustCompile(`\.Declare\(\s*("\w+")?`)
	limitRow    = regexp.MustCompile("(?m)^\\| `(\\w+)` \\|")
)

// The manual has a row for each limit that `ringkv status` may name, and for no other.
func TestLimitsAreInTheManual(t *testing.T) {
	_, table, _ := strings.Cut(read(t, "../deploy/docs/reference-limits.md"), "\n## Capacity limits\n")
	table, _, _ = strings.Cut(table, "\n## ")
	inManual, declared := map[string]bool{}, map[string]bool{}
	for _, row := range limitRow.FindAllStringSubmatch(table, -1) {
		inManual[row[1]] = true
	}
	for _, root := range []string{"../gateway", "../node", "../hashring"} {
		if err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
			if filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
				return err
			}
			for _, call := range declaration.FindAllStringSubmatch(read(t, path), -1) {
				name := strings.Trim(call[1], `"`) // empty if it is no literal
				if declared[name] = true; !inManual[name] {
					t.Errorf("%s declares the limit %q: add a row to deploy/docs/reference-limits.md",
						path, name)
				}
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
	for name := range inManual {
		if !declared[name] {
			t.Errorf("the manual has the limit %s, which nothing declares", name)
		}
	}
	if len(declared) == 0 {
		t.Error("found no limit")
	}
}
