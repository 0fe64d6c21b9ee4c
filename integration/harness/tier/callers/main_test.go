package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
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
	want := []string{"FuzzMethod", "TestDirect", "TestHelper", "open", "outer"}
	if got := callersOf([]string{"tier.Long"}, []*ast.File{file}); !slices.Equal(got, want) {
		t.Errorf("the callers are %q, want %q", got, want)
	}
}

// This test calls only consultest.Start, which calls tier.Need.
func TestCallersAreFoundThroughFixtures(t *testing.T) {
	tier.Long(t)
	args, err := goTestArguments([]string{"tier.Need"}, []string{"ringkv/integration/harness/fakeconsul", "ringkv/hashring"})
	if err != nil || len(args) != 3 || args[0] != "ringkv/integration/harness/fakeconsul" || !strings.Contains(args[2], "TestContract") {
		t.Errorf("the arguments are %q (%v), want the package fakeconsul with TestContract", args, err)
	}
}
