package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOnlyAnAndWithinAnOrGetsParentheses(t *testing.T) {
	for condition, want := range map[string]string{
		"a && b && c":                 "a && b && c",
		"a && (b || c)":               "a && (b || c)",
		"(a && b) || c":               "(a && b) || c",
		"a && b || c":                 "(a && b) || c",
		"a || b && c && d || e && f":  "a || (b && c && d) || (e && f)",
		"a && f(b || c && d) || e":    "(a && f(b || (c && d))) || e",
		"a && b || // why\n\tc && !d": "(a && b) || // why\n\t(c && !d)",
	} {
		const start = "package p\n\nvar _ = "
		dir := t.TempDir()
		path := filepath.Join(dir, "p.go")
		if err := os.WriteFile(path, []byte(start+condition+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		var report strings.Builder
		err := run(dir, false, &report)
		if isBare := condition != want; (err != nil) != isBare || strings.Contains(report.String(), "p.go:3:") != isBare {
			t.Errorf("the check of %q reports %q, and returns %v", condition, &report, err)
		}
		if err := run(dir, true, &report); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(path); string(got) != start+want+"\n" {
			t.Errorf("%q becomes %q (%v), want %q", condition, got, err, want)
		}
	}
}
