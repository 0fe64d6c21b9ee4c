// Package released holds today's programs against the last release. Whatever users may have built
// on goes on working: flags, routes, headers, members of JSON, error names, metrics, names of
// limits, exit statuses and make targets. So does what deploy has.
//
// testdata has what that release showed, one thing a line, and behind the tab its properties.
// Others may join them. Take one out of the list only if users gain by that, and put the upgrade
// step into the changelog.
//
// For a new release, first add its new commands and routes to those that the test asks. Then, with
// its programs in DIR and its source in SOURCE, replace the list by
//
//	go test ./integration/released -programs DIR -source SOURCE -write testdata/COMMIT.txt
//
// A few members and metrics depend on timing. Write it several times, and keep what all runs show.
package released

import (
	"bufio"
	"bytes"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/tier"
)

var (
	programs = flag.String("programs", "", "`directory` of the programs; today's if empty")
	source   = flag.String("source", "../..", "`directory` of their source")
	write    = flag.String("write", "", "`file` to write what they show to")
)

// Facts are what programs show: for each name, such as "kvnode GET /status", its properties.
type facts map[string]map[string]bool

func (f facts) add(name string, properties ...string) {
	if f[name] == nil {
		f[name] = map[string]bool{}
	}
	for _, p := range properties {
		f[name][p] = true
	}
}

func (f facts) String() string {
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(f)) {
		fmt.Fprintf(&text, "%s\t%s\n", name, strings.Join(slices.Sorted(maps.Keys(f[name])), " "))
	}
	return text.String()
}

func read(t *testing.T, file string) facts {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	f := facts{}
	for lines := bufio.NewScanner(bytes.NewReader(text)); lines.Scan(); {
		name, properties, _ := strings.Cut(lines.Text(), "\t")
		f.add(name, strings.Fields(properties)...)
	}
	return f
}

func TestWhatWasReleasedGoesOn(t *testing.T) {
	_, missing := subprocess.FindConsul()
	tier.Need(t, missing) // before the programs are built
	dir := *programs
	if dir == "" {
		dir = build(t)
	}
	trust := []string{"any", "loopback"}
	if *write != "" {
		trust = trust[:1]
	}
	for _, trust := range trust {
		t.Run("-trust "+trust, func(t *testing.T) {
			t.Parallel()
			compare(t, dir, trust)
		})
	}
}

// compare holds the programs in dir against the list. Programs on their machine find no difference
// if it is trusted.
func compare(t *testing.T, dir, trust string) {
	t.Helper()
	today := facts{}
	today.targets(t)
	today.commands(t, dir)
	today.cluster(t, dir, trust)
	today.locksAndFolders(t, dir, trust)
	if *write != "" {
		if err := os.WriteFile(*write, []byte(today.String()), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	for name, properties := range read(t, "testdata/1be70d35.txt") {
		for p := range properties {
			if !today[name][p] {
				t.Errorf("the last release had %s: %s. Today it has: %s", name, p,
					strings.Join(slices.Sorted(maps.Keys(today[name])), " "))
			}
		}
	}
	today.serves(t, filepath.Join(*source, "deploy"))
}

func build(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for name, of := range map[string]string{
		"kvnode": "./node", "kvgateway": "./gateway", "ringkv": "./deploy/ringkv",
	} {
		cmd := exec.Command("go", "build", "-o", filepath.Join(dir, name), of)
		cmd.Dir = "../.."
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("build %s: %v: %s", name, err, out)
		}
	}
	return dir
}
