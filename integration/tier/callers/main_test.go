package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"testing"
)

func TestCallersAreFoundThroughHelpers(t *testing.T) {
	const source = `package p
		func TestDirect(t *testing.T)     { tier.Long(t) }
		func TestHelper(t *testing.T)     { t.Run("", outer) }
		func FuzzMethod(f *testing.F)     { fixture{}.open(f) }
		func TestOtherTier(t *testing.T)  { tier.RealRing(t); other.Long(t) }
		func outer(t *testing.T)          { fixture{}.open(t); outer(t) }
		func (fixture) open(t testing.TB) { tier.Long(t) }`
	file, err := parser.ParseFile(token.NewFileSet(), "", source, 0)
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"FuzzMethod", "TestDirect", "TestHelper"}
	if got := testsThatCall("tier.Long", []*ast.File{file}); !slices.Equal(got, want) {
		t.Errorf("the callers are %q, want %q", got, want)
	}
}
