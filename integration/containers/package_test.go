//go:build integration

package containers

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ringkv/integration/tier"
)

// The Debian package from its installation to its end, on a machine that has nothing else.
func TestPackage(t *testing.T) {
	tier.Long(t)
	m := startMachines(t, 1)[0]
	run := m.run
	key := func() string {
		t.Helper()
		m.await("ringkv status")                // a restart of both may end before the gateway has found the node again
		return run("ringkv export 2>/dev/null") // without its progress messages
	}

	run("dpkg -i ringkv_*.deb")
	// No test can wait for as long as a large directory takes to load.
	if got := run("systemctl show --value --property TimeoutStartUSec ringkv-node"); got != "infinity" {
		t.Errorf("systemd kills a node that loads its data for %s", got)
	}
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
	m.await("ringkv status")
	run(`echo '{"key":"a","value":"written"}' >/tmp/keys; ringkv import /tmp/keys`)
	before, node := key(), m.pid("ringkv-node")

	wantTrust := func(when, want string) {
		t.Helper()
		for _, unit := range []string{"ringkv-node", "ringkv-gateway"} {
			if got := run("grep -z ^RINGKV_TRUST= /proc/" + m.pid(unit) + "/environ | tr -d '\\0'"); got != "RINGKV_TRUST="+want {
				t.Errorf("%s, %s has %s, want %s", when, unit, got, want)
			}
		}
	}
	wantTrust("after the first installation", "auto")

	run(`printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d
		dpkg -i ringkv_*.deb; rm /usr/sbin/policy-rc.d`)
	if got := m.pid("ringkv-node"); got != node {
		t.Error("the upgrade has restarted the node, though policy-rc.d forbids that")
	}
	run("dpkg -i ringkv_*.deb")
	if got := m.pid("ringkv-node"); got == node {
		t.Error("the upgrade hasn't restarted the node")
	}
	if got := key(); got != before {
		t.Errorf("after the upgrade, the keys are %q, want %q", got, before)
	}

	wantTrust("after an upgrade", "auto")

	// An installation that began with 0.5 lacks this file, and keeps its setting.
	const dropIn = "/etc/systemd/system/ringkv-.service.d/00-trust.conf"
	run("mv " + dropIn + " /root/; dpkg -i ringkv_*.deb")
	wantTrust("after an upgrade of an older installation", "loopback")

	run("dpkg --remove ringkv")
	if got := run("grep -ls '^kv' /proc/[0-9]*/comm || true"); got != "" {
		t.Errorf("programs run after their removal: %s", got)
	}
	run("dpkg -i ringkv_*.deb; systemctl start ringkv-node ringkv-gateway")
	if got := key(); got != before {
		t.Errorf("after the removal and another installation, the keys are %q, want %q", got, before)
	}
	wantTrust("after the removal of an older installation, and another installation", "loopback")
	run("mv /root/00-trust.conf " + dropIn + "; systemctl daemon-reload")
	run("echo RINGKV_TRUST=127.0.0.1 | tee -a /etc/default/ringkv-{node,gateway}; systemctl restart ringkv-node ringkv-gateway")
	wantTrust("with a setting in /etc/default", "127.0.0.1")
	key()
	run("echo RINGKV_BACKUP=/var/backups/ringkv >>/etc/default/ringkv-backup; systemctl start ringkv-backup")

	// An upgrade is complete even if a program doesn't start afterwards.
	run("echo RINGKV_REPLICAS=0 >>/etc/default/ringkv-node; dpkg -i ringkv_*.deb; systemctl is-failed ringkv-node")

	run("dpkg --purge ringkv; ls /var/backups/ringkv/ringkv-*")
	if got := run("ls -d /var/lib/ringkv /etc/default/ringkv-* /etc/systemd/system/ringkv-* 2>/dev/null || true"); got != "" {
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
	images := 0
	err = filepath.WalkDir(docs, func(page string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(page) != ".md" {
			return err
		}
		text, err := os.ReadFile(page)
		for _, image := range regexp.MustCompile(`!\[[^]]*\]\(([^):]+)\)`).FindAllSubmatch(text, -1) {
			images++
			if _, err := os.Stat(filepath.Join(filepath.Dir(page), string(image[1]))); err != nil {
				t.Errorf("an image of %s isn't installed: %v", page, err)
			}
		}
		return err
	})
	if err != nil || images == 0 {
		t.Errorf("the installed pages show %d images: %v", images, err)
	}
}
