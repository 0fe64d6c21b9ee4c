//go:build integration

package containers

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/testcontainers/testcontainers-go"
	inside "github.com/testcontainers/testcontainers-go/exec"
	networks "github.com/testcontainers/testcontainers-go/network"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// debianDockerfile lets root log in from each machine to each, and puts the package into root's home.
const debianDockerfile = `FROM scratch AS debian
ADD debian.tar /
COPY ringkv_*.deb /root/
RUN ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519 && cd /root/.ssh && \
	cp id_ed25519.pub authorized_keys && echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >known_hosts
WORKDIR /root
ENV container=docker
`

// boot gives systemd the container's control group to manage, which Docker mounts read-only. It refuses a
// group that has processes outside of the container: those are listed as 0.
const boot = `umount -R /sys/fs/cgroup
mount -t cgroup2 cgroup2 /sys/fs/cgroup
if grep -qx 0 /sys/fs/cgroup/cgroup.procs; then echo "this container has no control group of its own"; exit 1; fi
exec /usr/lib/systemd/systemd --unit=basic.target`

// debianImage returns a minimal Debian with systemd and SSH, and the package, which is not installed.
var debianImage = sync.OnceValues(func() (string, error) {
	dir, err := os.MkdirTemp("", "ringkv-debian-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	if _, err := output(root, "mmdebstrap", "--variant=apt", "--include=adduser,systemd,openssh-server", "stable",
		filepath.Join(dir, "debian.tar")); err != nil {
		return "", err
	}
	out, err := output(root, "make", "deb")
	if err != nil {
		return "", err
	}
	deb := regexp.MustCompile(`created package: (\S+)`).FindStringSubmatch(out)[1]
	if err := copyFile(filepath.Join(dir, filepath.Base(deb)), filepath.Join(root, deb)); err != nil {
		return "", err
	}
	if err := os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte(debianDockerfile), 0o600); err != nil {
		return "", err
	}
	return buildImage(dir, "debian")
})

// output runs a program of this machine in a directory.
func output(dir, name string, args ...string) (string, error) {
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%v: %w: %s", cmd, err, out)
	}
	return string(out), nil
}

// A machine is a container in which Debian runs under systemd.
type machine struct {
	t    *testing.T
	name string
	ctr  *testcontainers.DockerContainer
}

// startMachines boots machine-1, machine-2 and so on, in a network that leads nowhere else. binds are
// Docker's bind mounts.
func startMachines(t *testing.T, count int, binds ...string) (machines []machine) {
	t.Helper()
	tier.Need(t, tier.Installed("mmdebstrap", "mmdebstrap"))
	network, err := networks.New(t.Context(), networks.WithInternal())
	if err != nil {
		tier.Need(t, fmt.Errorf("Docker creates no network: %w", err))
	}
	testcontainers.CleanupNetwork(t, network)
	image, err := debianImage()
	if err != nil {
		t.Fatalf("build an image of Debian: %v", err)
	}
	for i := range count {
		m := machine{t: t, name: fmt.Sprint("machine-", i+1)}
		m.ctr, err = testcontainers.Run(t.Context(), image, testcontainers.WithCmd("sh", "-ec", boot),
			networks.WithNetwork([]string{m.name}, network),
			testcontainers.WithConfigModifier(func(config *container.Config) { config.Hostname = m.name }),
			testcontainers.WithHostConfigModifier(func(host *container.HostConfig) {
				// systemd mounts file systems, also for the sandbox of the units.
				host.CapAdd, host.SecurityOpt = []string{"SYS_ADMIN"}, []string{"apparmor=unconfined"}
				host.CgroupnsMode, host.Binds = container.CgroupnsModePrivate, binds
				host.Tmpfs = map[string]string{"/run": ""}
			}))
		testcontainers.CleanupContainer(t, m.ctr, testcontainers.StopTimeout(0))
		if err != nil {
			t.Fatalf("start %s: %v", m.name, err)
		}
		t.Cleanup(m.explain)
		machines = append(machines, m)
	}
	for _, m := range machines {
		m.await("systemctl is-active basic.target")
	}
	return machines
}

// try runs a script as root, for five minutes at most, and returns all that it prints.
func (m machine) try(script string) (string, error) {
	status, out, err := m.ctr.Exec(background, []string{"timeout", "300", "bash", "-ec", script},
		inside.Multiplexed())
	var text []byte
	if err == nil {
		text, err = io.ReadAll(out)
	}
	if err == nil && status != 0 {
		err = fmt.Errorf("exit status %d: %s", status, text)
	}
	return strings.TrimSpace(string(text)), err
}

// run is try for a script that must succeed.
func (m machine) run(script string) string {
	m.t.Helper()
	out, err := m.try(script)
	if err != nil {
		m.t.Fatalf("on %s, %s: %v", m.name, script, err)
	}
	return out
}

// fails is try for a script that must fail, and print want.
func (m machine) fails(script, want string) {
	m.t.Helper()
	if out, err := m.try(script); err == nil || !strings.Contains(out, want) {
		m.t.Errorf("on %s, %s prints %q (%v), want a failure with %q", m.name, script, out, err, want)
	}
}

// await repeats a script until it succeeds.
func (m machine) await(script string) {
	m.t.Helper()
	load.Eventually(m.t, 2*time.Minute, "on "+m.name+", "+script, func() error {
		_, err := m.try(script)
		return err
	})
}

// explain shows the end of the journal if the test has failed. Without one, it shows why the boot has failed.
func (m machine) explain() {
	if !m.t.Failed() {
		return
	}
	journal, err := m.try("journalctl --no-pager --lines 30")
	if err != nil {
		(&Cluster{t: m.t}).explain(m.name, m.ctr)
		return
	}
	m.t.Logf("the end of the journal of %s:\n%s", m.name, journal)
}
