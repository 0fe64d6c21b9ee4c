// Command callers prints the arguments with which go test runs only the tests that call one of some functions,
// directly or through helpers and fixtures:
//
//	go test $(go run ./integration/harness/tier/callers tier.Long+tier.Need ./...)
//
// It goes by the names of functions and methods, so it may select too many tests. It misses a call that is only
// in a method of another package's fixture, or in a variable.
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
		fmt.Fprintln(os.Stderr, "usage: callers FUNCTION[+FUNCTION...] PACKAGE...")
		os.Exit(2)
	}
	args, err := goTestArguments(strings.Split(os.Args[1], "+"), os.Args[2:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "callers:", err)
		os.Exit(1)
	}
	fmt.Println(strings.Join(args, " "))
}

// A listedPackage is a part of what go list -json prints.
type listedPackage struct {
	ImportPath, Name, Dir              string
	GoFiles, TestGoFiles, XTestGoFiles []string
}

func goTestArguments(functions, patterns []string) ([]string, error) {
	tested, err := listPackages(patterns...)
	if err != nil {
		return nil, err
	}
	all, err := listPackages("-deps", "ringkv/...") // each package comes after those that it imports
	if err != nil {
		return nil, err
	}
	for _, p := range all {
		if !strings.HasPrefix(p.ImportPath, "ringkv/") {
			continue
		}
		files, err := parse(p.Dir, p.GoFiles)
		if err != nil {
			return nil, err
		}
		for _, fixture := range callersOf(functions, files) {
			functions = append(functions, p.Name+"."+fixture)
		}
	}
	var packages, tests []string
	for _, p := range tested {
		files, err := parse(p.Dir, slices.Concat(p.TestGoFiles, p.XTestGoFiles))
		if err != nil {
			return nil, err
		}
		found := slices.DeleteFunc(callersOf(functions, files), func(name string) bool { return !testName.MatchString(name) })
		if len(found) > 0 {
			packages = append(packages, p.ImportPath)
			tests = append(tests, found...)
		}
	}
	if len(tests) == 0 {
		return nil, errors.New("no test calls " + functions[0])
	}
	return append(packages, "-run", "^("+strings.Join(tests, "|")+")$"), nil
}

func listPackages(args ...string) (packages []listedPackage, _ error) {
	const fields = "-json=ImportPath,Name,Dir,GoFiles,TestGoFiles,XTestGoFiles"
	list := exec.Command("go", append([]string{"list", fields}, args...)...)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	for in := json.NewDecoder(bytes.NewReader(out)); in.More(); {
		var p listedPackage
		if err := in.Decode(&p); err != nil {
			return nil, err
		}
		packages = append(packages, p)
	}
	return packages, nil
}

func parse(dir string, names []string) (files []*ast.File, _ error) {
	for _, name := range names {
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	return files, nil
}

// callersOf returns the sorted names of the functions in files from which a chain of mentions leads to one of targets.
func callersOf(targets []string, files []*ast.File) []string {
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
	for queue := slices.Clone(targets); len(queue) > 0; queue = queue[1:] {
		for _, caller := range mentionedBy[queue[0]] {
			if !callers[caller] {
				callers[caller] = true
				queue = append(queue, caller)
			}
		}
	}
	return slices.Sorted(maps.Keys(callers))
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
