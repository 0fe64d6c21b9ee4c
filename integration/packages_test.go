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

// A sourcePackage sums up the Go files of one directory, whatever their build tags. It leaves out tests.
type sourcePackage struct {
	lines      int
	documented bool     // a file has a package comment
	imports    []string // directories of the packages of this module that it imports
}

// sourcePackages returns the packages of the main module by their directory, such as hashring/protocol/wire.
func sourcePackages(t *testing.T) map[string]*sourcePackage {
	t.Helper()
	all := map[string]*sourcePackage{}
	modules := repositoryFiles(t, ".mod")
	for _, file := range repositoryFiles(t, ".go") {
		dir := path.Dir(strings.TrimPrefix(file, root+"/"))
		isTest := strings.HasSuffix(file, "_test.go") || strings.Contains(file, "/testdata/")
		if isTest || slices.ContainsFunc(modules, func(mod string) bool {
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
		all[dir].lines += strings.Count(text, "\n")
		all[dir].documented = all[dir].documented || parsed.Doc.Text() != ""
		for _, spec := range parsed.Imports {
			if imported, ok := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), "ringkv/"); ok {
				all[dir].imports = append(all[dir].imports, imported)
			}
		}
	}
	if node := all["node"]; node == nil || node.lines == 0 || len(node.imports) == 0 {
		t.Fatalf("found %d packages, and nothing of node", len(all))
	}
	return all
}

// layers has the groups of packages from the top down. deploy/docs/architecture.md says what each is for.
var layers = []string{
	"integration", "deploy", "node",
	"gateway", "gateway/server", "gateway/program", "gateway/migration", "gateway/handlers", "gateway/monitor",
	"gateway/httpapi", "gateway/auth", "gateway/core", "gateway/formats", "gateway/client",
	"hashring/protocol", "hashring/membership", "hashring/registry", "hashring/placement", "hashring/base", "hashring",
}

// nodeFrontEnd has the packages of node/ that may import gateway/, whose code serves a node's keys to clients, each with
// the highest layer that it may import of that.
var nodeFrontEnd = map[string]string{
	"node":        "gateway/program",
	"node/server": "gateway/server",
	"node/api":    "gateway/program",
	"node/repair": "gateway/core",
}

// commandFixtures is a part of the command only because it imports that one's internal packages.
const commandFixtures = "deploy/ringkv/internal/clitest"

// layerOf returns the position in layers of a package, or -1. The layers gateway and hashring are one package each.
func layerOf(dir string) int {
	if dir == commandFixtures {
		return slices.Index(layers, "integration")
	}
	return slices.IndexFunc(layers, func(layer string) bool {
		return dir == layer || (layer != "gateway" && layer != "hashring" && strings.HasPrefix(dir, layer+"/"))
	})
}

// Tests may import any layer. Product code can't import a fixture of integration/harness, which is at the top.
func TestImportsPointDown(t *testing.T) {
	for dir, p := range sourcePackages(t) {
		if layerOf(dir) < 0 {
			t.Errorf("%s is in no layer: move it into the group of its job", dir)
		}
		for _, imported := range p.imports {
			if layer := layerOf(imported); 0 <= layer && layer < layerOf(dir) {
				t.Errorf("%s imports %s, which is in a higher layer", dir, imported)
			}
			if !strings.HasPrefix(dir+"/", "node/") || !strings.HasPrefix(imported, "gateway/") {
				continue
			}
			switch highest := nodeFrontEnd[dir]; {
			case highest == "":
				t.Errorf("%s imports %s, but of node/ only %v may import gateway/", dir, imported,
					slices.Sorted(maps.Keys(nodeFrontEnd)))
			case layerOf(imported) < layerOf(highest):
				t.Errorf("%s imports %s, but may import nothing of gateway/ above %s", dir, imported, highest)
			}
		}
	}
}

// commandLayers has the packages of deploy/ringkv from the top down, except for main. Those of one line don't import
// each other.
var commandLayers = []string{
	"readcmd changecmd historycmd clustercmd backupcmd mirrorcmd migrationcmd",
	"guards rollouts",
	"keyspace",
	"backups",
	"cli plan mirror",
	"client blobstore checkout waves",
	"input",
	"output",
	"linediff",
}

func TestImportsPointDownWithinTheCommand(t *testing.T) {
	const command = "deploy/ringkv/"
	layerOf := func(dir string) int {
		return slices.IndexFunc(commandLayers, func(line string) bool { return slices.Contains(strings.Fields(line), path.Base(dir)) })
	}
	for dir, p := range sourcePackages(t) {
		if !strings.HasPrefix(dir, command) || dir == commandFixtures {
			continue
		}
		if layerOf(dir) < 0 {
			t.Errorf("%s is missing from commandLayers", dir)
		}
		for _, imported := range p.imports {
			if strings.HasPrefix(imported, command) && layerOf(imported) <= layerOf(dir) {
				t.Errorf("%s imports %s, which is in no lower layer of the command", dir, imported)
			}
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
