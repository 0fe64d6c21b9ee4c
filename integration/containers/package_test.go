//go:build integration

package containers

import (
	"debug/buildinfo"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
)

// The Debian package from its installation to its end, and in place of released ones, on a machine that has nothing
// else.
func TestPackage(t *testing.T) {
	tier.Verify(t)
	testdata, err := filepath.Abs("testdata")
	if err != nil {
		t.Fatal(err)
	}
	m := startMachines(t, 1, testdata+":/released:ro")[0]
	m.run(buildReleasedPackages)
	// The steps above write a whole Debian and compile the programs. That would take the CPUs and the disk from the clusters
	// whose errors other tests count.
	t.Parallel()
	// Each part begins without the package, and ends with a purge.
	for _, part := range []struct {
		name string
		run  func(machine)
	}{
		{"from installation to purge", machine.installAndPurge},
		{"a mirror", machine.mirrorUnit},
		{"upgrade from 0.5", func(m machine) { m.upgradeAndGoBack("0.5.deb") }},
		{"upgrade from 0.6", func(m machine) { m.upgradeAndGoBack("0.6.deb") }},
		{"upgrade from 0.7", func(m machine) { m.upgradeAndGoBack("0.7.deb") }},
		{"upgrade from 0.9", func(m machine) { m.upgradeAndGoBack("0.9.deb") }},
		{"upgrade from 0.13", func(m machine) { m.upgradeAndGoBack("0.13.deb") }},
		{"after a question of dpkg", machine.upgradeAfterAQuestion},
		{"after the removal of a release", machine.installAfterRemovedRelease},
		{"settings before the installation", machine.installOverSettings},
	} {
		passed := t.Run(part.name, func(t *testing.T) {
			m := m
			m.t = t
			part.run(m)
			m.purge()
		})
		if !passed {
			return
		}
	}
}

// buildReleasedPackages writes 0.5.deb to 0.7.deb, 0.9.deb and 0.13.deb. They have the scripts and the settings of those
// releases, and otherwise today's files: TestUpgrade runs the released programs. The settings are conffiles up to 0.6.
const buildReleasedPackages = `dpkg-deb --raw-extract ringkv_*.deb tree
	rm -f tree/DEBIAN/md5sums
	build() { # NUMBER COMMIT MODE-OF-SETTINGS DIRECTORY-OF-SETTINGS
		install -m 755 /released/$2/{postinst,prerm,postrm} tree/DEBIAN
		install -m $3 -D -t tree/$4 /released/$2/ringkv-*
		sed -i "s/^Version: .*/Version: $1.0~~dev/" tree/DEBIAN/control
		dpkg-deb -Znone --build tree $1.deb
	}
	build 0.13 1be70d35 644 usr/share/ringkv/default
	build 0.9 1d4ffb03 644 usr/share/ringkv/default
	build 0.7 acfa3fe3 644 usr/share/ringkv/default
	rm -r tree/usr/share/ringkv/default
	printf '/etc/default/ringkv-%s\n' node gateway backup >tree/DEBIAN/conffiles
	build 0.6 33f96a0e 640 etc/default
	build 0.5 262088aa 640 etc/default`

const (
	// installToday fails if dpkg asks a question, since it has no terminal.
	installToday = "apt-get install -y ./ringkv_*.deb"
	// editSettings makes the machine a cluster of one node, whose data is not in the default directory.
	editSettings = `printf '%s\n' RINGKV_NODES=127.0.0.1:5000 RINGKV_REPLICAS=1 CONSUL_HTTP_TOKEN=secret |
			tee -a /etc/default/ringkv-{node,gateway}
		echo RINGKV_DATA=/var/lib/ringkv/elsewhere >>/etc/default/ringkv-node`
)

// keys returns the export of the machine's cluster.
func (m machine) keys() string {
	m.t.Helper()
	m.await("ringkv status")                  // a restart of both may end before the gateway has found the node again
	return m.run("ringkv export 2>/dev/null") // without its progress messages
}

// settings returns the names, modes and checksums of the files in /etc/default that match ringkv-*. It leaves out the
// copy of its own file that a downgrade puts beside the user's.
func (m machine) settings() string {
	m.t.Helper()
	return m.run(`find /etc/default -name 'ringkv-*' ! -name '*.dpkg-dist' -printf '%m %u:%g ' -exec md5sum {} \; |
		sort`)
}

// keepsSettings runs a script that must leave the package configured, and the settings as they were.
func (m machine) keepsSettings(script, want string) {
	m.t.Helper()
	m.run(script)
	if got := m.run("dpkg-query --show --showformat '${Status}' ringkv"); got != "install ok installed" {
		m.t.Errorf("after %s, the package's status is %q", script, got)
	}
	if got := m.settings(); got != want {
		m.t.Errorf("after %s, the settings are\n%s\nwant\n%s", script, got, want)
	}
}

// downgradeCommand returns the manual's command for the way back to a package.
func (m machine) downgradeCommand(deb string) string {
	m.t.Helper()
	page, err := os.ReadFile(filepath.Join(root, "deploy/docs/versions.md"))
	command := regexp.MustCompile(`machine-1\$ (apt .*)OLD-PACKAGE\.deb`).FindSubmatch(page)
	if command == nil {
		m.t.Fatalf("the manual has no command for a downgrade (%v)", err)
	}
	return string(command[1]) + deb + " -y"
}

func (m machine) purge() {
	m.t.Helper()
	m.run("dpkg --purge ringkv")
	left := m.run("ls -d /var/lib/ringkv /etc/default/ringkv-* /etc/systemd/system/ringkv-* 2>/dev/null || true")
	if left != "" {
		m.t.Errorf("a purge leaves %s", left)
	}
}

// upgradeAndGoBack upgrades a release whose programs run with edited settings, and goes back.
func (m machine) upgradeAndGoBack(deb string) {
	m.run("dpkg -i " + deb + "\n" + editSettings + "\nsystemctl start ringkv-node ringkv-gateway")
	m.await("ringkv put a written")
	settings, keys := m.settings(), m.keys()
	for _, command := range []string{installToday, m.downgradeCommand(deb)} {
		node := m.pid("ringkv-node")
		m.keepsSettings(command, settings)
		if m.pid("ringkv-node") == node {
			m.t.Errorf("%s hasn't restarted the node", command)
		}
		if got := m.keys(); got != keys {
			m.t.Errorf("after %s, the keys are %q, want %q", command, got, keys)
		}
	}
}

// upgradeAfterAQuestion repairs an upgrade from 0.5 to 0.6 that has stopped at dpkg's question about an edited file.
// That it stops also shows that this machine's dpkg has no option that would answer for the user.
func (m machine) upgradeAfterAQuestion() {
	m.run("dpkg -i 0.5.deb\n" + editSettings + "\nrm /etc/default/ringkv-backup")
	settings := m.settings()
	m.fails("apt-get install -y ./0.6.deb", "conffile prompt")
	m.keepsSettings(installToday, settings)
	m.run("test ! -e " + trustDropIn) // it is no first installation
}

func (m machine) installAfterRemovedRelease() {
	m.run("dpkg -i 0.5.deb\n" + editSettings + "\nrm /etc/default/ringkv-backup; dpkg --remove ringkv")
	m.keepsSettings(installToday, m.settings())
}

// installOverSettings installs the package after its settings, as configuration management may. On the way back, dpkg
// meets conffiles that it has never seen.
func (m machine) installOverSettings() {
	m.run(editSettings)
	settings := m.settings()
	m.run(installToday + "; mv /etc/default/ringkv-backup .")
	if got := m.settings(); got != settings {
		m.t.Errorf("after the installation, the settings are\n%s\nwant\n%s", got, settings)
	}
	m.run("mv ringkv-backup /etc/default")
	m.keepsSettings(m.downgradeCommand("0.6.deb"), m.settings())
}

const trustDropIn = "/etc/systemd/system/ringkv-.service.d/00-trust.conf"

func (m machine) installAndPurge() {
	t, run := m.t, m.run
	run("dpkg -i ringkv_*.deb")
	// They will hold tokens.
	if got := run("stat -c '%a %U:%G' /etc/default/ringkv-{node,gateway,backup} | uniq"); got != "640 root:root" {
		t.Errorf("the files of settings have the modes %q, want 640 root:root", got)
	}
	// No test can wait for as long as a large directory takes to load.
	if got := run("systemctl show --value --property TimeoutStartUSec ringkv-node"); got != "infinity" {
		t.Errorf("systemd kills a node that loads its data for %s", got)
	}
	if got := run("systemd-analyze verify ringkv-node.service ringkv-gateway.service " +
		"ringkv-backup.service ringkv-backup.timer ringkv-backup-changes.service ringkv-backup-changes.timer " +
		"ringkv-mirror@app.service"); got != "" {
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
	before, node := m.keys(), m.pid("ringkv-node")

	wantTrust := func(when, want string) {
		t.Helper()
		for _, unit := range []string{"ringkv-node", "ringkv-gateway"} {
			if got := run("sed -zn 's/^RINGKV_TRUST=//p' /proc/" + m.pid(unit) + "/environ | tr -d '\\0'"); got != want {
				t.Errorf("%s, %s has RINGKV_TRUST=%q, want %q", when, unit, got, want)
			}
		}
	}
	wantTrust("after the first installation", "")
	m.wantGuarded(5000)
	m.wantGuarded(8001)

	run(`printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d
		dpkg -i ringkv_*.deb; rm /usr/sbin/policy-rc.d`)
	if got := m.pid("ringkv-node"); got != node {
		t.Error("the upgrade has restarted the node, though policy-rc.d forbids that")
	}
	run("dpkg -i ringkv_*.deb")
	if got := m.pid("ringkv-node"); got == node {
		t.Error("the upgrade hasn't restarted the node")
	}
	if got := m.keys(); got != before {
		t.Errorf("after the upgrade, the keys are %q, want %q", got, before)
	}

	wantTrust("after an upgrade", "")

	// An installation that began with 0.6 to 0.12 has this file, which its user may have edited.
	run("mkdir -p $(dirname " + trustDropIn + `); printf '[Service]\nEnvironment=RINGKV_TRUST=loopback\n' >` + trustDropIn)
	run("dpkg -i ringkv_*.deb")
	wantTrust("after an upgrade of an older installation", "loopback")

	run("dpkg --remove ringkv")
	if got := run("grep -ls '^kv' /proc/[0-9]*/comm || true"); got != "" {
		t.Errorf("programs run after their removal: %s", got)
	}
	run("dpkg -i ringkv_*.deb; systemctl start ringkv-node ringkv-gateway")
	if got := m.keys(); got != before {
		t.Errorf("after the removal and another installation, the keys are %q, want %q", got, before)
	}
	wantTrust("after the removal of an older installation, and another installation", "loopback")
	run("echo RINGKV_TRUST=127.0.0.1 | tee -a /etc/default/ringkv-{node,gateway}; systemctl restart ringkv-node ringkv-gateway")
	wantTrust("with a setting in /etc/default", "127.0.0.1")
	m.keys()
	run("echo RINGKV_BACKUP=/var/backups/ringkv >>/etc/default/ringkv-backup; systemctl start ringkv-backup")

	// An upgrade is complete even if a program doesn't start afterwards.
	run("echo RINGKV_REPLICAS=0 >>/etc/default/ringkv-node; dpkg -i ringkv_*.deb; systemctl is-failed ringkv-node")

	m.purge()
	run("ls /var/backups/ringkv/ringkv-*")
}

func TestPackageVersionsGrow(t *testing.T) {
	tier.Need(t, tier.Installed("dpkg", "dpkg"))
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
	tier.Verify(t)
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
	licenses, err := os.ReadFile(filepath.Join(docs, "THIRD_PARTY_LICENSES"))
	if err != nil {
		t.Error(err)
	}
	for _, program := range []string{"kvnode", "kvgateway", "ringkv"} {
		built, err := buildinfo.ReadFile(filepath.Join(dir, "opt/kv/bin", program))
		if err != nil {
			t.Fatal(err)
		}
		for _, module := range built.Deps {
			if !strings.Contains(string(licenses), "= "+module.Path+" "+module.Version+" ") {
				t.Errorf("%s links %s %s, whose license isn't installed", program, module.Path, module.Version)
			}
		}
	}
	manual, err := os.ReadFile(filepath.Join(docs, "README.md"))
	relativeLink := regexp.MustCompile(`\]\(([^#):]+)[#)]`)
	links := relativeLink.FindAllSubmatch(manual, -1)
	if err != nil || len(links) == 0 {
		t.Fatalf("the installed manual has %d links to files: %v", len(links), err)
	}
	for _, link := range links {
		if _, err := os.Stat(filepath.Join(docs, string(link[1]))); err != nil {
			t.Errorf("a link of the installed manual leads nowhere: %v", err)
		}
	}
	targets := map[string]bool{}
	err = filepath.WalkDir(docs, func(page string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(page) != ".md" {
			return err
		}
		text, err := os.ReadFile(page)
		for _, link := range relativeLink.FindAllSubmatch(text, -1) {
			targets[filepath.Base(string(link[1]))] = true
			if _, err := os.Stat(filepath.Join(filepath.Dir(page), string(link[1]))); err != nil {
				t.Errorf("a link of %s leads nowhere: %v", page, err)
			}
		}
		return err
	})
	// The installation turns a link to a file that it leaves out into plain text, which the check above can't notice.
	for _, name := range []string{
		"page.png", "capacity.svg", "bench.svg", "benchmarks.md", "openapi.yaml", "CHANGELOG.md",
		"reference-errors.md", "reference-formats.md", "reference-limits.md", "reference-permissions.md",
	} {
		if err != nil || !targets[name] {
			t.Errorf("no installed page links to %s: %v", name, err)
		}
	}
}
