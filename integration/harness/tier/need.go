package tier

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Need declares that a test needs more than Go: Consul, Docker, root, a browser, or programs that it builds. Each error
// that isn't nil says what this machine lacks. Fixtures call Need, so that their tests don't have to.
//
// In make test, it skips the test whatever is installed, so that make test is the same on every machine. Otherwise it
// skips the test if something is missing, and tells skipped.sh. With CI=true, it fails the test instead.
func Need(t testing.TB, missing ...error) {
	t.Helper()
	if NeedsOnlyGo() {
		t.Skip("it needs more than Go: set TEST_TIER=ci")
	}
	NeedTools(t, missing...)
}

// NeedsOnlyGo reports whether this run leaves out the tests that call Need.
func NeedsOnlyGo() bool { return os.Getenv(variable) == "test" }

// NeedTools is Need for what nearly every machine has, such as Git, Bash and the GNU tools. In make test, the test runs
// unless something is missing.
func NeedTools(t testing.TB, missing ...error) {
	t.Helper()
	why := cmp.Or(missing...)
	if why == nil {
		return
	} else if os.Getenv("CI") == "true" && !NeedsOnlyGo() {
		t.Fatal(why)
	} else if err := noteSkipped(t.Name(), why); err != nil {
		t.Fatalf("%v. The file in TEST_SKIPPED can't say so: %v", why, err)
	}
	t.Skip(why)
}

// Installed returns an error for Need unless a program is on PATH.
func Installed(program, debianPackage string) error {
	if _, err := exec.LookPath(program); err != nil {
		return fmt.Errorf("it needs %s: apt-get install %s", program, debianPackage)
	}
	return nil
}

// noteSkipped appends a line to the file that TEST_SKIPPED names, since go test hides what skipped tests print.
func noteSkipped(test string, why error) error {
	name := os.Getenv("TEST_SKIPPED")
	if name == "" {
		return nil
	}
	f, err := os.OpenFile(name, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(f, "%s: %s\n", test, strings.Join(strings.Fields(why.Error()), " "))
	return errors.Join(err, f.Close())
}
