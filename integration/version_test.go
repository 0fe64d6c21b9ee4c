package integration

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
)

const versionFile = "gateway/program/settings/version.go"

var versionNumber = regexp.MustCompile(`const number = "(\d+\.\d+\.\d+(?:-dev)?)"`)

func TestProgramsPrintTheVersionNumber(t *testing.T) {
	number := versionNumber.FindStringSubmatch(read(t, filepath.Join(root, versionFile)))
	if number == nil {
		t.Fatalf("%s has no line that matches %s", versionFile, versionNumber)
	}
	for name := range programs {
		want := "^" + name + " " + regexp.QuoteMeta(number[1]) + `(\+[0-9a-f]{7}(-dirty)?)?\n$`
		if got, _ := runProgram(t, name+" -version"); !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("%s -version prints %q, want %s", name, got, want)
		}
	}
}

// TestVersionsOfBuildsGrow takes the Makefile through two releases in a repository of its own. Each
// Debian package must be an upgrade from the one before.
func TestVersionsOfBuildsGrow(t *testing.T) {
	tier.CI(t)
	for _, tool := range []string{"git", "make", "dpkg"} {
		tier.NeedTools(t, tier.Installed(tool, tool))
	}
	dir := t.TempDir()
	shell := func(script string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
		// Nothing is inherited from a make or git that has started the test, and go stores no telemetry.
		cmd.Dir, cmd.Env = dir, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "XDG_CONFIG_HOME=" + os.DevNull}
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	commit := func(number, date string) string {
		return `echo 'const number = "` + number + `"' >` + versionFile + "; git add .; " +
			"GIT_COMMITTER_DATE=" + date +
			" git -c user.name=t -c user.email=t commit -qm t --allow-empty"
	}
	shell("git init -q; mkdir -p deploy " + filepath.Dir(versionFile))
	for _, file := range []string{"Makefile", "deploy/release.mk"} {
		text := read(t, filepath.Join(root, file))
		if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	before := "0~20261224000000+3b7a25c" // the form of packages without a version number
	for _, step := range []struct{ do, args, want string }{
		{commit("0.4.0-dev", "2027-01-01T12:00:00+0900"), "", "0.4.0-dev+COMMIT"},
		{commit("0.4.0-dev", "2027-01-01T04:00:00+0000"), "", "0.4.0-dev+COMMIT"}, // an hour later
		{"echo >>Makefile", "", "0.4.0-dev+COMMIT-dirty"},
		{commit("0.4.0-dev", "2027-01-02T00:00:00Z"), "VERSION=mine", "mine"},
		{"true", "VERSION=0.4.0-alpha", "0.4.0-alpha"},
		{"true", "VERSION=0.4.0", "0.4.0"},
		{commit("0.4.0", "2027-01-03T00:00:00Z"), "", "0.4.0+COMMIT"},
		{commit("0.5.0-dev", "2027-01-04T00:00:00Z"), "", "0.5.0-dev+COMMIT"},
		{"git tag v0.5.0-rc1", "", "v0.5.0-rc1"},
		{commit("0.5.0-dev", "2027-01-05T00:00:00Z"), "", "v0.5.0-rc1-1-gCOMMIT"},
		{"git tag v0.5.0", "", "v0.5.0"},
		{"git tag -d v0.5.0-rc1 v0.5.0; " + commit("0.9.0-dev", "2027-01-06T00:00:00Z"), "", "0.9.0-dev+COMMIT"},
		{commit("0.10.0-dev", "2027-01-07T00:00:00Z"), "", "0.10.0-dev+COMMIT"}, // as text, it sorts before 0.9
		{"git tag v0.10.0", "", "v0.10.0"},
		{"true", "VERSION=v1.2.3", "v1.2.3"},
	} {
		shell(step.do)
		version, debian, _ := strings.Cut(
			shell(`echo 'show: ; @echo "$(VERSION) $(DEBIAN)"' | make -s -f Makefile -f - show `+step.args), " ")
		want := strings.ReplaceAll(step.want, "COMMIT", shell("git rev-parse --short=7 HEAD"))
		if version != want {
			t.Errorf("the version is %q, want %q", version, want)
		}
		out, err := exec.Command("dpkg", "--compare-versions", before, "lt", debian).CombinedOutput()
		if err != nil || len(out) > 0 { // dpkg only warns of a malformed version
			t.Errorf("%s is packaged as %q, which is no upgrade from %s: %s",
				version, debian, before, out)
		}
		before = debian
	}
}
