//go:build integration

package containers

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/testcontainers/testcontainers-go"
	inside "github.com/testcontainers/testcontainers-go/exec"

	"ringkv/integration/load"
	"ringkv/integration/tier"
)

// The Debian package from its installation to its end, on a machine that has nothing else.
func TestPackage(t *testing.T) {
	tier.Long(t)
	run := debian(t)
	// Like systemd, systemctl returns before the programs listen.
	waitServing := func() {
		t.Helper()
		load.Eventually(t, time.Minute, "the gateway serves", func() error {
			if why := run("ringkv status >/tmp/status 2>&1 || tail /tmp/status /var/log/ringkv-*"); why != "" {
				return errors.New(why)
			}
			return nil
		})
	}
	key := func() string {
		t.Helper()
		waitServing()
		return run("ringkv export 2>/dev/null") // without its progress messages
	}

	run("dpkg -i /ringkv.deb")
	if got := run("systemd-analyze verify ringkv-node.service ringkv-gateway.service " +
		"ringkv-backup.service ringkv-backup.timer"); got != "" {
		t.Errorf("the units are wrong: %s", got)
	}
	for _, program := range []string{"kvnode", "kvgateway", "ringkv"} {
		if got := run(program + " -version"); !strings.HasPrefix(got, program+" ") {
			t.Errorf("%s -version prints %q", program, got)
		}
	}
	run(`for program in node gateway; do
		printf 'RINGKV_NODES=127.0.0.1:5000\nRINGKV_REPLICAS=1\n' >>/etc/default/ringkv-$program
	done`)
	run("systemctl start ringkv-node ringkv-gateway")
	waitServing()
	run(`echo '{"key":"a","value":"written"}' >/tmp/keys; ringkv import /tmp/keys`)
	before, node := key(), run("cat /run/ringkv-node")

	run(`printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d
		dpkg -i /ringkv.deb; rm /usr/sbin/policy-rc.d`)
	if got := run("cat /run/ringkv-node"); got != node {
		t.Error("the upgrade has restarted the node, though policy-rc.d forbids that")
	}
	run("dpkg -i /ringkv.deb")
	if got := run("cat /run/ringkv-node"); got == node {
		t.Error("the upgrade hasn't restarted the node")
	}
	if got := key(); got != before {
		t.Errorf("after the upgrade, the keys are %q, want %q", got, before)
	}

	run("dpkg --remove ringkv")
	if got := run("ls /run/ringkv-*  2>/dev/null || true"); got != "" {
		t.Errorf("programs run after their removal: %s", got)
	}
	run("dpkg -i /ringkv.deb; systemctl start ringkv-node ringkv-gateway")
	if got := key(); got != before {
		t.Errorf("after the removal and another installation, the keys are %q, want %q", got, before)
	}
	run("dpkg --purge ringkv")
	if got := run("ls -d /var/lib/ringkv /etc/default/ringkv-* 2>/dev/null || true"); got != "" {
		t.Errorf("a purge leaves %s", got)
	}
}

func TestPackageVersionsGrow(t *testing.T) {
	if _, err := exec.LookPath("dpkg"); err != nil {
		cannot(t, "there is no dpkg")
	}
	before := "0~20261224000000+3b7a25c"
	for _, tag := range []string{"v1.0.0-alpha", "v1.0.0-beta.2", "v1.0.0-rc1", "v1.0.0-rc1-3-gabcdef0",
		"v1.0.0-rc2", "v1.0.0", "v1.0.0-3-gabcdef0-dirty", "v1.0.1"} {
		show := exec.Command("make", "-s", "--eval=show: ; @echo '$(DEBIAN)'", "show", "VERSION="+tag)
		show.Dir = root
		out, err := show.Output()
		version := strings.TrimSpace(string(out))
		if err != nil || exec.Command("dpkg", "--compare-versions", before, "lt", version).Run() != nil {
			t.Errorf("%s becomes %q (%v), which is no upgrade from %s", tag, version, err, before)
		}
		before = version
	}
}

func TestInstall(t *testing.T) {
	tier.Long(t)
	dir := t.TempDir()
	install := exec.Command("make", "install", "DESTDIR="+dir, "PREFIX=/opt/kv")
	install.Dir = root
	if out, err := install.CombinedOutput(); err != nil {
		t.Fatalf("make install: %v: %s", err, out)
	}
	for _, program := range []string{"kvnode", "kvgateway", "ringkv"} {
		out, err := exec.Command(filepath.Join(dir, "opt/kv/bin", program), "-version").Output()
		if err != nil || !strings.HasPrefix(string(out), program+" ") {
			t.Errorf("%s -version: %q, %v", program, out, err)
		}
	}
	for _, script := range []string{"bash-completion/completions/ringkv", "zsh/site-functions/_ringkv"} {
		if _, err := os.Stat(filepath.Join(dir, "opt/kv/share", script)); err != nil {
			t.Errorf("a completion script is missing: %v", err)
		}
	}
	docs := filepath.Join(dir, "opt/kv/share/doc/ringkv")
	manual, err := os.ReadFile(filepath.Join(docs, "README.md"))
	links := regexp.MustCompile(`\]\(([^#):]+)[#)]`).FindAllSubmatch(manual, -1)
	if err != nil || len(links) == 0 {
		t.Fatalf("the installed manual has %d links to files: %v", len(links), err)
	}
	for _, link := range links {
		if _, err := os.Stat(filepath.Join(docs, string(link[1]))); err != nil {
			t.Errorf("a link of the installed manual leads nowhere: %v", err)
		}
	}
}

// debian starts a container with Debian and the package, and returns what runs a command there.
func debian(t *testing.T) func(command string) string {
	t.Helper()
	if _, err := exec.LookPath("mmdebstrap"); err != nil {
		cannot(t, "there is no mmdebstrap: apt-get install mmdebstrap")
	}
	c, dir := connect(t), t.TempDir()
	output := func(name string, args ...string) string {
		t.Helper()
		cmd := exec.Command(name, args...)
		cmd.Dir = root
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %v: %s", cmd, err, out)
		}
		return string(out)
	}
	output("mmdebstrap", "--variant=essential", "--include=adduser,systemd", "stable",
		filepath.Join(dir, "debian.tar"))
	built := regexp.MustCompile(`created package: (\S+)`).FindStringSubmatch(output("make", "deb"))
	c.must("copy the package", copyFile(filepath.Join(dir, "ringkv.deb"), filepath.Join(root, built[1])))
	c.must("copy systemctl", copyFile(filepath.Join(dir, "systemctl"), "testdata/systemctl"))
	c.must("write a Dockerfile", os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte(
		"FROM scratch AS debian\nADD debian.tar /\nCOPY ringkv.deb /\nCOPY systemctl /usr/local/bin/\n"+
			"RUN mkdir -p /run/systemd/system\n"), 0o600))
	image, err := buildImage(dir, "debian")
	c.must("build an image of Debian", err)
	ctr, err := testcontainers.Run(t.Context(), image, testcontainers.WithCmd("sleep", "infinity"),
		testcontainers.WithHostConfigModifier(func(host *container.HostConfig) {
			host.Init = new(true) // removes what has ended
		}))
	testcontainers.CleanupContainer(t, ctr, testcontainers.StopTimeout(0))
	c.must("start Debian", err)
	return func(command string) string {
		t.Helper()
		status, out, err := ctr.Exec(t.Context(), []string{"sh", "-ec", command}, inside.Multiplexed())
		c.must(command, err)
		text, err := io.ReadAll(out)
		c.must(command, err)
		if status != 0 {
			t.Fatalf("%s: exit status %d: %s", command, status, text)
		}
		return strings.TrimSpace(string(text))
	}
}
