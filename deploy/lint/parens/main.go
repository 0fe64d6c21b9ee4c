// Parens lists the conditions in which && meets || without parentheses, and exits with 1 if there are any. With -w, it
// adds the parentheses instead.
//
//	go run ./parens [-w] DIRECTORY
package main

import (
	"flag"
	"fmt"
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	write := flag.Bool("w", false, "add the parentheses to the files")
	flag.Parse()
	if err := run(flag.Arg(0), *write, os.Stderr); err != nil {
		fmt.Fprintln(os.Stderr, "parens:", err)
		os.Exit(1)
	}
}

// run checks or fixes the Go files below root, whatever their build tags.
func run(root string, write bool, report io.Writer) error {
	missing := 0
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && path != root && (entry.Name() == "testdata" || strings.HasPrefix(entry.Name(), ".")):
			return filepath.SkipDir
		case entry.IsDir() || filepath.Ext(path) != ".go":
			return nil
		}
		source, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		found, err := findBare(path, source)
		if err != nil || len(found) == 0 {
			return err
		}
		if write {
			return writeFixed(path, source, found)
		}
		missing += len(found)
		for _, operand := range found {
			if _, err := fmt.Fprintf(report, "%s: && within || needs parentheses\n", operand.start); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil && missing > 0 {
		return fmt.Errorf("%d pairs of parentheses are missing: run go run ./parens -w ../.. in deploy/lint", missing)
	}
	return err
}

// A span is the place of an expression in its file.
type span struct{ start, end token.Position }

// findBare returns the operands of || that are an && without parentheses.
func findBare(path string, source []byte) (found []span, _ error) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, path, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	for node := range ast.Preorder(file) {
		or, isBinary := node.(*ast.BinaryExpr)
		if !isBinary || or.Op != token.LOR {
			continue
		}
		for _, operand := range []ast.Expr{or.X, or.Y} {
			if and, isBinary := operand.(*ast.BinaryExpr); isBinary && and.Op == token.LAND {
				found = append(found, span{files.Position(and.Pos()), files.Position(and.End())})
			}
		}
	}
	return found, nil
}

// writeFixed writes a file with parentheses around the operands. It formats the result, since gofmt's spaces around an
// operator depend on its depth.
func writeFixed(path string, source []byte, operands []span) error {
	insertions := map[int]string{}
	for _, operand := range operands {
		insertions[operand.start.Offset] += "("
		insertions[operand.end.Offset] += ")"
	}
	for _, offset := range slices.Backward(slices.Sorted(maps.Keys(insertions))) {
		source = slices.Insert(source, offset, []byte(insertions[offset])...)
	}
	formatted, err := format.Source(source)
	if err != nil {
		return fmt.Errorf("format %s: %w", path, err)
	}
	return os.WriteFile(path, formatted, 0o644)
}
