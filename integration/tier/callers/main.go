// Command callers prints the arguments with which go test runs only the tests that call a function of package tier,
// directly or through helpers in their package's test files:
//
//	go test $(go run ./integration/tier/callers RealRing ./...)
//
// It goes by the names of functions and methods, so it may select too many tests, but never too few.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var testName = regexp.MustCompile(`^(Test|Fuzz)`)

func main() {
	if len(os.Args) < 3 {
		fmt.Fprintln(os.Stderr, "usage: callers FUNCTION PACKAGE...")
		os.Exit(2)
	}
	args, err := goTestArguments(os.Args[1], os.Args[2:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "callers:", err)
		os.Exit(1)
	}
	fmt.Println(strings.Join(args, " "))
}

// A listedPackage is a part of what go list -json prints.
type listedPackage struct {
	ImportPath, Dir           string
	TestGoFiles, XTestGoFiles []string
}

func goTestArguments(function string, patterns []string) ([]string, error) {
	list := exec.Command("go", append([]string{"list", "-json=ImportPath,Dir,TestGoFiles,XTestGoFiles"}, patterns...)...)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	var packages, tests []string
	for in := json.NewDecoder(bytes.NewReader(out)); in.More(); {
		var p listedPackage
		if err := in.Decode(&p); err != nil {
			return nil, err
		}
		var files []*ast.File
		for _, name := range slices.Concat(p.TestGoFiles, p.XTestGoFiles) {
			file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				return nil, err
			}
			files = append(files, file)
		}
		if found := testsThatCall("tier."+function, files); len(found) > 0 {
			packages = append(packages, p.ImportPath)
			tests = append(tests, found...)
		}
	}
	if len(tests) == 0 {
		return nil, errors.New("no test calls tier." + function)
	}
	return append(packages, "-run", "^("+strings.Join(tests, "|")+")$"), nil
}

// testsThatCall returns the sorted names of the tests from which a chain of mentions leads to function.
func testsThatCall(function string, files []*ast.File) []string {
	mentionedBy := map[string][]string{}
	for _, file := range files {
		for _, declaration := range file.Decls {
			if f, ok := declaration.(*ast.FuncDecl); ok {
				for _, name := range mentions(f) {
					mentionedBy[name] = append(mentionedBy[name], f.Name.Name)
				}
			}
		}
	}
	callers := map[string]bool{}
	for queue := []string{function}; len(queue) > 0; queue = queue[1:] {
		for _, caller := range mentionedBy[queue[0]] {
			if !callers[caller] {
				callers[caller] = true
				queue = append(queue, caller)
			}
		}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(callers)), func(name string) bool { return !testName.MatchString(name) })
}

// mentions returns the identifiers in a function. For a selector such as tier.Long, it returns that form, too.
func mentions(f *ast.FuncDecl) (names []string) {
	ast.Inspect(f, func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.Ident:
			names = append(names, n.Name)
		case *ast.SelectorExpr:
			if x, ok := n.X.(*ast.Ident); ok {
				names = append(names, x.Name+"."+n.Sel.Name)
			}
		}
		return true
	})
	return names
}
