package integration

import (
	"go/parser"
	"go/token"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"
)

// A sourcePackage sums up the Go files of one directory, whatever their build tags.
type sourcePackage struct {
	lines       int      // not counting tests
	documented  bool     // a file that is no test has a package comment
	imports     []string // directories of the packages of this module that it imports
	testImports []string // the same for its _test files
}

// sourcePackages returns the packages of the main module by their directory, such as gateway/wire.
func sourcePackages(t *testing.T) map[string]*sourcePackage {
	t.Helper()
	all := map[string]*sourcePackage{}
	modules := repositoryFiles(t, ".mod")
	for _, file := range repositoryFiles(t, ".go") {
		dir := path.Dir(strings.TrimPrefix(file, root+"/"))
		if strings.Contains(file, "/testdata/") || slices.ContainsFunc(modules, func(mod string) bool {
			return path.Dir(mod) != root && strings.HasPrefix(file, path.Dir(mod)+"/")
		}) {
			continue
		}
		text := read(t, file)
		parsed, err := parser.ParseFile(token.NewFileSet(), file, text, parser.ImportsOnly|parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		if all[dir] == nil {
			all[dir] = &sourcePackage{}
		}
		imports := &all[dir].testImports
		if !strings.HasSuffix(file, "_test.go") {
			imports = &all[dir].imports
			all[dir].lines += strings.Count(text, "\n")
			all[dir].documented = all[dir].documented || parsed.Doc.Text() != ""
		}
		for _, spec := range parsed.Imports {
			if imported, ok := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), "ringkv/"); ok {
				*imports = append(*imports, imported)
			}
		}
	}
	if node := all["node"]; node == nil || node.lines == 0 || len(node.imports) == 0 {
		t.Fatalf("found %d packages, and nothing of node", len(all))
	}
	return all
}

func topFolder(dir string) string {
	top, _, _ := strings.Cut(dir, "/")
	return top
}

// The layers are hashring, gateway and node, from the bottom. None depends on one above it, neither
// directly nor through another folder. That includes tests, with one exception: the coordinator and
// what rests on it are tested against real replicas, since a fake would have to repeat the protocol's
// other half. The tests of other packages get those from clustertest, which only tests may import.
func TestImportsPointDown(t *testing.T) {
	above := map[string][]string{"hashring": {"gateway", "node"}, "gateway": {"node"}}
	const fixture = "gateway/internal/clustertest"
	all := sourcePackages(t)
	for dir, p := range all {
		if slices.Contains(p.imports, fixture) {
			t.Errorf("%s imports %s, which is only for tests", dir, fixture)
		}
		seen := map[string]bool{}
		var follow func(chain string, imports []string)
		follow = func(chain string, imports []string) {
			for _, next := range imports {
				if seen[next] || all[next] == nil || next == fixture && topFolder(dir) == "gateway" {
					continue
				}
				seen[next] = true
				if slices.Contains(above[topFolder(dir)], topFolder(next)) {
					t.Errorf("%s imports %s, which is in a higher layer", chain, next)
				} else {
					follow(chain+" imports "+next+", which", all[next].imports)
				}
			}
		}
		if dir != fixture {
			follow(dir, p.imports)
		}
		if dir != "gateway/coordinator" {
			follow("a test of "+dir, p.testImports)
		}
	}
}

// The architecture page names only the main packages, and leaves the others to their comments.
func TestEveryPackageHasAComment(t *testing.T) {
	all := sourcePackages(t)
	for _, dir := range slices.Sorted(maps.Keys(all)) {
		if p := all[dir]; p.lines > 0 && !p.documented {
			t.Errorf("%s has no package comment: say what it is for, and where to start reading", dir)
		}
	}
}
