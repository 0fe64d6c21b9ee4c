package main

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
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

func TestOnlyTheClientLinksS3AndAge(t *testing.T) {
	tier.CI(t)
	for program, want := range map[string]bool{".": true, "ringkv/node": false, "ringkv/gateway": false} {
		out, err := exec.Command("go", "list", "-deps", program).Output()
		if err != nil {
			t.Fatalf("go list -deps %s: %v", program, err)
		}
		for _, library := range []string{"github.com/minio/", "filippo.io/age"} {
			if got := strings.Contains(string(out), "\n"+library); got != want {
				t.Errorf("%s links %s: %v, want %v", program, library, got, want)
			}
		}
	}
}
