package disk_test

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"ringkv/integration/harness/tier"
	"ringkv/node/store/disk"
)

// When a file system has become read-only, its files can still be read. The test makes a directory
// so for a second process, which runs the test again.
func TestReadOnlyFileSystemsCanBeRead(t *testing.T) {
	const variable, isReadOnly = "RINGKV_TEST_READ_ONLY", `mount --bind "$1" "$1" &&
		mount -o remount,bind,ro "$1"`
	if dir := os.Getenv(variable); dir != "" {
		d, err := disk.OpenOS(dir)
		must(t, err)
		if f, err := d.Create("b"); err == nil {
			t.Fatalf("%v was made, so this shows nothing", f)
		}
		text, err := disk.ReadFile(d, "a", 10)
		if err != nil || string(text) != "text" {
			t.Errorf("the file has %q, %v", text, err)
		}
		return
	}
	dir := t.TempDir()
	must(t, os.WriteFile(dir+"/a", []byte("text"), 0o600))
	run := func(then string) ([]byte, error) {
		c := exec.CommandContext(t.Context(), "unshare", "--map-root-user", "--mount", "sh", "-c",
			isReadOnly+" && "+then, os.Args[0], dir)
		c.Env = append(os.Environ(), variable+"="+dir)
		return c.CombinedOutput()
	}
	out, err := run("true")
	if err != nil {
		err = fmt.Errorf("it needs to mount a directory in a user namespace: %w: %s", err, out)
	}
	tier.Need(t, err)
	if out, err := run(`"$0" -test.run='^` + t.Name() + `$'`); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
