package integration

import (
	"cmp"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	promisesTable = regexp.MustCompile(`(?s)\n## The promises\n(.*?)\n## `)
	rowOfATable   = regexp.MustCompile(`(?m)^\| ([^|]+) \| (.*) \|$`)
	nameOfATest   = regexp.MustCompile(`\bTest[A-Z]\w+`)
	bodyOfATest   = regexp.MustCompile(`(?ms)^func (Test\w+)\([^\n]*\{$.*?^}`)
	guarantee     = regexp.MustCompile(`(?m)^- \*\*(\w+)\.\*\*`)
	inFirstTier   = regexp.MustCompile(`^\.\./(node|gateway|hashring|integration/(inprocess|simulation))/`)
	needsMore     = regexp.MustCompile(`^//go:build .*(integration|!smallring)`)
)

// promiseOfGuarantee has the rows of the table of promises that have another name in the README.
var promiseOfGuarantee = map[string]string{"Atomicity": "Transactions", "Snapshots": "Lists", "Isolation": "Shares"}

// firstTiers returns the first tier of each test, by its own markers, its file's build tags and its folder.
func firstTiers(t *testing.T) map[string]string {
	tiers := map[string]string{}
	for _, file := range repositoryFiles(t, ".go") {
		source := read(t, file)
		for _, test := range bodyOfATest.FindAllStringSubmatch(source, -1) {
			body, name := test[0], test[1]
			switch {
			case strings.Contains(body, "\n\ttier.Verify("):
				tiers[name] = "verify"
			case strings.Contains(body, "\n\ttier.CI("), strings.Contains(body, "\n\ttier.Need("),
				needsMore.MatchString(source), !inFirstTier.MatchString(file):
				tiers[name] = "ci"
			default:
				tiers[name] = "test"
			}
		}
	}
	return tiers
}

// testsOfPromises returns the tests in each row of the table of promises.
func testsOfPromises(t *testing.T) map[string][]string {
	table := promisesTable.FindString(read(t, filepath.Join(root, "integration/README.md")))
	tests := map[string][]string{}
	for _, row := range rowOfATable.FindAllStringSubmatch(table, -1) {
		tests[row[1]] = nameOfATest.FindAllString(row[2], -1)
	}
	if len(tests) == 0 {
		t.Fatal("integration/README.md has no table of promises")
	}
	return tests
}

func TestCIHasATestOfEachPromise(t *testing.T) {
	tiers := firstTiers(t)
	for promise, tests := range testsOfPromises(t) {
		for _, name := range tests {
			switch {
			case tiers[name] == "":
				t.Errorf("the table of promises names %s, which doesn't exist", name)
			case tiers[name] == "verify" && name != "TestDrill":
				t.Errorf("%s tests the promise %q, and is left to make verify", name, promise)
			}
		}
	}
}

func TestTheFirstTierHasATestOfEachGuaranteeOfTheREADME(t *testing.T) {
	_, section, _ := strings.Cut(read(t, filepath.Join(root, "README.md")), "\n## Guarantees\n")
	section, _, _ = strings.Cut(section, "\n## ")
	guarantees := guarantee.FindAllStringSubmatch(section, -1)
	if len(guarantees) == 0 {
		t.Fatal("the README has no guarantees")
	}
	tiers, tests := firstTiers(t), testsOfPromises(t)
	for _, match := range guarantees {
		promise := cmp.Or(promiseOfGuarantee[match[1]], match[1])
		if !slices.ContainsFunc(tests[promise], func(name string) bool { return tiers[name] == "test" }) {
			t.Errorf("make test runs none of the tests of %s: %q", match[1], tests[promise])
		}
	}
}

// go test passes if -run names a test that doesn't exist. So a renamed test would silently leave a target.
func TestTheMakefileNamesNoTest(t *testing.T) {
	for _, file := range []string{"Makefile", "deploy/release.mk", ".ci/run"} {
		if names := nameOfATest.FindAllString(read(t, filepath.Join(root, file)), -1); len(names) > 0 {
			t.Errorf("%s names %q: let them declare their tiers", file, names)
		}
	}
}
