package integration

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
)

// fakeGo knows its version and its setting, can download any toolchain unless it is offline, and builds nothing. A build
// ends with an error that names the toolchain which it would have used.
const fakeGo = `#!/bin/sh
setting=${GOTOOLCHAIN:-$GO_ENV_FILE}
case $setting in go1*) used=${setting%+*} ;; *) used=$LOCAL_GO ;; esac
[ "$used" = "$LOCAL_GO" ] || [ -z "$OFFLINE" ] || { echo "go: download $used: toolchain not available" >&2; exit 1; }
case $1$2 in
envGOTOOLCHAIN) echo "$setting" ;;
envGOVERSION | version) echo "$used" ;;
env* | list*) ;;
*) echo "would use <$used>" >&2; exit 1 ;;
esac
`

// makeWithoutGo runs make in a copy of the files that choose a toolchain. Its PATH has only what those need, and the
// scripts in bin.
type makeWithoutGo struct {
	t        *testing.T
	dir, bin string
}

func newMakeWithoutGo(t *testing.T) makeWithoutGo {
	m := makeWithoutGo{t, t.TempDir(), t.TempDir()}
	for _, tool := range strings.Fields("make sh sed grep rm mkdir") {
		tier.NeedTools(t, tier.Installed(tool, tool))
		path, _ := exec.LookPath(tool) // it is installed
		if err := os.Symlink(path, filepath.Join(m.bin, tool)); err != nil {
			t.Fatal(err)
		}
	}
	for _, file := range []string{"Makefile", "deploy/release.mk", "deploy/package/toolchain.sh", "deploy/lint/go.mod"} {
		m.write(filepath.Join(m.dir, file), read(t, filepath.Join(root, file)))
	}
	m.write(filepath.Join(m.dir, "deploy/consul/install.sh"), "#!/bin/sh\n")
	m.write(filepath.Join(m.dir, "deploy/run/build.sh"), "#!/bin/sh\ngo build\n")
	m.write(filepath.Join(m.dir, "integration/harness/tier/skipped.sh"), "#!/bin/sh\ngo test\n")
	return m
}

func (m makeWithoutGo) write(path, text string) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		m.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
		m.t.Fatal(err)
	}
}

// expect runs a line such as "NAME=VALUE make install", which must fail with a text.
func (m makeWithoutGo) expect(line, want string) {
	m.t.Helper()
	cmd := exec.CommandContext(m.t.Context(), filepath.Join(m.bin, "sh"), "-c", line)
	cmd.Dir, cmd.Env = m.dir, []string{"PATH=" + m.bin, "GO_ENV_FILE=auto", "LOCAL_GO=go1.26.8"}
	if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
		m.t.Errorf("%s ends with %v, want %q:\n%s", line, err, want, out)
	}
}

func TestWhatUsersGetIsBuiltWithAFixedGo(t *testing.T) {
	m := newMakeWithoutGo(t)
	m.write(filepath.Join(m.bin, "go"), fakeGo)
	const fixed = "go1.27.3"
	for _, target := range strings.Fields("install deb images release vulnerabilities") {
		m.expect("make "+target, "would use <"+fixed+">")
	}
	for _, target := range strings.Fields("demo test build") {
		m.expect("OFFLINE=1 make "+target, "would use <go1.26.8>")
	}
	m.expect("OFFLINE=1 make install", "add GOTOOLCHAIN=local")
	m.expect("OFFLINE=1 make deb GOTOOLCHAIN=local", "would use <go1.26.8>")
	m.expect("make -o programs build install BUILD=:", "would use <"+fixed+">") // as if make build had just run

	for setting, want := range map[string]string{
		"GOTOOLCHAIN=local": fixed, "GO_ENV_FILE=local": fixed, "GOTOOLCHAIN=path": fixed,
		"GOTOOLCHAIN=go1.26.8": "go1.26.8", "GO_ENV_FILE=go1.26.10": "go1.26.10", "GOTOOLCHAIN=go1.26.9+auto": "go1.26.9",
	} {
		m.expect(setting+" make deb", "would use <"+want+">")
	}
	lacking := strings.Fields("go1.21.13 go1.25.20 go1.26.8-X:nodwarf5 go1.27rc1 go1.27.0 go1.27.2 devel")
	for _, local := range append(strings.Fields("go1.26.9 go1.26.10 go1.26.9-X:nodwarf5 go1.27.10 go1.28.0"), lacking...) {
		want := local
		if slices.Contains(lacking, local) {
			want = fixed
		}
		m.expect("LOCAL_GO="+local+" make install", "would use <"+want+">")
	}
}

// Under sudo, Go may be out of reach, and make install takes the programs that are there.
func TestInstallWithoutGoChecksThePrograms(t *testing.T) {
	m := newMakeWithoutGo(t)
	m.write(filepath.Join(m.bin, "install"), "#!/bin/sh\necho would install; exit 1\n")
	builtWith := func(version string) {
		m.write(filepath.Join(m.dir, "bin/THIRD_PARTY_LICENSES"), "======== Go "+version+": the runtime ========\n")
	}
	const advice = "make build GOTOOLCHAIN=go1.27.3"
	m.expect("make install", advice)
	builtWith("go1.26.8")
	m.expect("make install", advice)
	m.expect("make install GOTOOLCHAIN=go1.26.8", "would install")
	builtWith("go1.26.9")
	m.expect("make install", "would install")
}
