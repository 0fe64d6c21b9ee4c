package coordinator

import (
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/wire"
)

// A type that declares Silent and lacks an ability would take branches of the coordinator that no program takes. A
// wrapper inherits both if it embeds the type that it wraps, and not the interface.
func TestAllPeersOfTheRepositoryHaveAllAbilities(t *testing.T) {
	methods := declaredMethods(t, "../..")
	all, found := reflect.TypeFor[abilities](), 0
	for name, has := range methods {
		if !has["Silent"] {
			continue
		}
		found++
		for i := range all.NumMethod() {
			if ability := all.Method(i).Name; !has[ability] {
				t.Errorf("%s implements Peers, but lacks the method %s: see abilities.go", name, ability)
			}
		}
	}
	if found < 3 || all.NumMethod() == 0 {
		t.Errorf("found %d implementations of Peers and %d abilities, so the search is broken", found, all.NumMethod())
	}
}

// declaredMethods returns the names of the methods of each type, in the directories where some type declares Silent.
func declaredMethods(t *testing.T, root string) map[string]map[string]bool {
	t.Helper()
	sources, wanted := map[string][]byte{}, map[string]bool{}
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (entry.Name() == "bin" || entry.Name() == "testdata" || entry.Name() == ".git"):
			return fs.SkipDir
		case filepath.Ext(path) == ".go":
			sources[path], err = os.ReadFile(path)
			if bytes.Contains(sources[path], []byte(") Silent(")) {
				wanted[filepath.Dir(path)] = true
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	methods := map[string]map[string]bool{}
	for path, source := range sources {
		if !wanted[filepath.Dir(path)] {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, source, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && f.Recv != nil {
				name := filepath.Dir(path) + ": " + strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*")
				if methods[name] == nil {
					methods[name] = map[string]bool{}
				}
				methods[name][f.Name.Name] = true
			}
		}
	}
	return methods
}

type hearingPeers struct{ Peers }

func (hearingPeers) Unheard(string) time.Duration { return time.Hour }

// Implementations outside of the repository may have any of the abilities, or none.
func TestEachAbilityIsOptional(t *testing.T) {
	pool := new(wire.Pool)
	if got, want := abilitiesOf(pool), (abilities{pool, pool, pool, pool}); got != want {
		t.Errorf("a pool has the abilities %+v, want all", got)
	}
	bare := struct{ Peers }{pool}
	if got := abilitiesOf(bare); got.hears() || got != (abilities{lacking{}, lacking{}, lacking{}, lacking{}}) {
		t.Errorf("Peers without further methods have the abilities %+v, want none", got)
	}
	if got := abilitiesOf(hearingPeers{pool}); !got.hears() || got.Unheard("a") != time.Hour || got.AwaitsLarge("a") {
		t.Errorf("a Hearer has the abilities %+v, want only that one", got)
	}
}
