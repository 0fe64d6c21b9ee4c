package main

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// One type from a package that serves routes is enough to link gin and all of its codecs.
func TestTheClientLinksNoHTTPServer(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", ".").Output()
	packages := strings.Fields(string(out))
	if err != nil || !slices.Contains(packages, "net/http") {
		t.Fatalf("go list -deps: %v: %s", err, out)
	}
	if slices.Contains(packages, "github.com/gin-gonic/gin") {
		t.Error("ringkv links gin: move what it needs into a package that doesn't import gateway/httpapi")
	}
}
