package integration

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	ciClusterTests = regexp.MustCompile(`(?s)\nCI_CLUSTER_TESTS :=(.*?[^\\])\n`)
	leftToVerify   = regexp.MustCompile(`(?s)\nLEFT_TO_VERIFY :=(.*?[^\\])\n`)
	ciRacedTests   = regexp.MustCompile(`(?s)\nCI_RACED_TESTS :=(.*?[^\\])\n`)
	promisesTable  = regexp.MustCompile(`(?s)\n## The promises\n(.*?)\n## `)
	nameOfATest    = regexp.MustCompile(`\bTest\w+`)
	bodyOfATest    = regexp.MustCompile(`(?ms)^func (Test\w+)\(.*?^}`)
)

// go test passes if -run names a test that doesn't exist. So a renamed test would silently leave CI.
func TestCIHasATestOfEachPromise(t *testing.T) {
	namesIn := func(file string, part *regexp.Regexp) []string {
		names := nameOfATest.FindAllString(part.FindString(read(t, filepath.Join(root, file))), -1)
		if len(names) == 0 {
			t.Fatalf("%s names no tests in %s", file, part)
		}
		return names
	}
	exists, isLongClusterTest := map[string]bool{}, map[string]bool{}
	for _, file := range repositoryFiles(t, ".go") {
		hasRealClusters := strings.Contains(file, "/integration/processes/") || strings.Contains(file, "/integration/containers/")
		for _, test := range bodyOfATest.FindAllStringSubmatch(read(t, file), -1) {
			exists[test[1]] = true
			if hasRealClusters && strings.Contains(test[0], "tier.Long(") {
				isLongClusterTest[test[1]] = true
			}
		}
	}

	listed := namesIn("Makefile", ciClusterTests)
	for _, name := range listed {
		if !isLongClusterTest[name] {
			t.Errorf("CI_CLUSTER_TESTS has %s, which is no long test of real clusters", name)
		}
	}
	skipped := namesIn("Makefile", leftToVerify)
	for _, name := range slices.Concat(skipped, namesIn("Makefile", ciRacedTests)) {
		if !exists[name] {
			t.Errorf("the Makefile lists %s, which doesn't exist", name)
		}
	}
	for _, name := range namesIn("integration/README.md", promisesTable) {
		switch {
		case slices.Contains(skipped, name):
			t.Errorf("%s tests a promise, and LEFT_TO_VERIFY has it", name)
		case !exists[name]:
			t.Errorf("the table of promises names %s, which doesn't exist", name)
		case isLongClusterTest[name] && name != "TestDrill" && !slices.Contains(listed, name):
			t.Errorf("%s tests a promise, and CI_CLUSTER_TESTS lacks it", name)
		}
	}
}
