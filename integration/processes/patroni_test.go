//go:build integration && linux

package processes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// The values are the member's name, its directory, its gateway, the addresses of its API and of its
// PostgreSQL, and PostgreSQL's programs. 20 s is the shortest ttl that Patroni takes.
const patroniConfig = `
scope: db
name: %[1]s
consul: {host: "%[3]s"}
restapi: {listen: "%[4]s", connect_address: "%[4]s"}
watchdog: {mode: "off"}
bootstrap:
  dcs: {ttl: 20, loop_wait: 2, retry_timeout: 5}
  initdb: [no-sync, {auth: trust}]
postgresql:
  listen: "%[5]s"
  connect_address: "%[5]s"
  data_dir: %[2]s/data
  pgpass: %[2]s/pgpass
  use_pg_rewind: true # the former leader may have written what no replica has
  bin_dir: %[6]s
  parameters: {unix_socket_directories: %[2]s, shared_buffers: 16MB, fsync: "off"}
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator, password: replicator}
`

// Three members of Patroni keep their keys in ringkv. The leader is killed together with a node of
// ringkv: exactly one replica takes over, and the former leader comes back as a replica.
func TestToolPatroni(t *testing.T) {
	needTools(t)
	tier.Need(t, tier.Installed("patroni", "patroni python3-consul"))
	c := NewCluster(t, Options{Gateways: 3})
	var members []*patroni
	for i, gateway := range c.Gateways() {
		members = append(members, newPatroni(t, fmt.Sprint("p", i+1), c.Address(t, gateway)))
		members[i].start(t)
	}
	primaries := watchPrimaries(t, members)
	first := awaitLeader(t, c, members)
	first.write(t, "create table t (n int); insert into t values (1)")
	awaitRows(t, members, "1")
	c.expectInRingkv(t, "service/db/leader")

	c.Kill(t, "n1")
	first.kill(t)
	others := slices.DeleteFunc(slices.Clone(members), func(p *patroni) bool { return p == first })
	second := awaitLeader(t, c, others)
	second.write(t, "insert into t values (2)")
	first.start(t)
	awaitRows(t, members, "2")
	if got, want := primaries(), []string{first.name, second.name}; !slices.Equal(got, want) {
		t.Errorf("the primaries were %v, want %v", got, want)
	}
	c.expectNoKeysInConsul(t)
}

// The source of a mirror is lost together with the primary. After promote, the replica takes over in the copy.
func TestToolPatroniAfterPromote(t *testing.T) {
	needTools(t)
	tier.Need(t, tier.Installed("patroni", "patroni python3-consul"))
	p := newMirrorPair(t, NewCluster(t, oneNode), oneNode)
	source, target := p.source.Address(t, "g1"), p.target.Address(t, "g1")
	route := newFarLink(t, source) // stands for the name under which the replica finds its gateway
	primary, replica := newPatroni(t, "p1", source), newPatroni(t, "p2", route.addr)
	primary.start(t)
	awaitLeader(t, p.source, []*patroni{primary})
	startForTest(t, subprocess.Command{Name: "the mirror", Path: program("ringkv"),
		Args: []string{"mirror", "-from", p.link.addr, "-gateway", target, "service/"}})
	replica.start(t)
	primary.write(t, "create table t (n int); insert into t values (1)")
	awaitRows(t, []*patroni{replica}, "1")
	p.awaitCheckpoint(t)

	p.source.Kill(t, "g1", "n1")
	p.source.Consul.Kill()
	primary.kill(t)
	command(t, program("ringkv"), "promote", "-gateway", target, "service/")
	promoted := time.Now()
	route.cut()
	route.server = target
	route.connect(t)
	awaitLeader(t, p.target, []*patroni{replica})
	const ttl = 20 * time.Second // as in patroniConfig
	took := time.Since(promoted)
	t.Logf("the replica is the primary %v after promote", took)
	if took > ttl {
		t.Errorf("that is longer than Patroni's ttl of %v", ttl)
	}
	replica.write(t, "insert into t values (2)")
	awaitRows(t, []*patroni{replica}, "2")
}

// A patroni is one member, with its PostgreSQL.
type patroni struct {
	name, dir string
	postgres  int // port
	psql      string
	runAs     []string // the command that Patroni is started by
	running   *subprocess.Process
}

func newPatroni(t *testing.T, name, gateway string) *patroni {
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb") // the pattern is valid
	if len(found) == 0 {
		tier.Need(t, errors.New("it needs PostgreSQL: apt-get install postgresql"))
	}
	ports, err := subprocess.FreePorts(2)
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "patroni") // another user can't enter a directory of t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	bin := filepath.Dir(found[len(found)-1])
	p := &patroni{name: name, dir: dir, postgres: ports[1], psql: filepath.Join(bin, "psql"),
		runAs: []string{"env"}}
	t.Cleanup(func() {
		if p.running != nil {
			p.kill(t)
			if t.Failed() {
				t.Logf("the end of the log of %s:\n%s", name, p.running.Tail(6<<10))
			}
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	config := fmt.Sprintf(patroniConfig, name, dir, gateway, subprocess.Loopback(ports[0]),
		subprocess.Loopback(ports[1]), bin)
	if err := os.WriteFile(filepath.Join(dir, "patroni.yml"), []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	if os.Getuid() == 0 { // PostgreSQL refuses to run as root
		owner, err := user.Lookup("postgres")
		if err != nil {
			t.Fatal(err)
		}
		command(t, "chown", owner.Uid, dir)
		p.runAs = []string{"setpriv", "--reuid", owner.Uid, "--regid", owner.Gid, "--clear-groups",
			"--pdeathsig", "keep", "env"}
	}
	return p
}

func (p *patroni) start(t *testing.T) {
	var err error
	p.running, err = subprocess.Start(subprocess.Command{
		Name: p.name, Path: p.runAs[0], Log: filepath.Join(p.dir, "log"), Env: []string{"HOME=" + p.dir},
		Args: slices.Concat(p.runAs[1:], []string{"-C", p.dir, "patroni", "patroni.yml"}),
	})
	if err != nil {
		t.Fatal(err)
	}
}

// kill ends Patroni and its PostgreSQL at once, as the loss of their machine would.
func (p *patroni) kill(t *testing.T) {
	if err := p.running.Kill(); err != nil {
		t.Error(err)
	}
	file := filepath.Join(p.dir, "data", "postmaster.pid")
	text, err := os.ReadFile(file)
	line, _, _ := strings.Cut(string(text), "\n")
	if pid, _ := strconv.Atoi(line); err == nil && pid > 0 {
		_ = syscall.Kill(pid, syscall.SIGQUIT) // immediate shutdown; it may have ended already
	}
	for end := time.Now().Add(patience); err == nil && time.Now().Before(end); _, err = os.Stat(file) {
		time.Sleep(20 * time.Millisecond)
	}
}

func (p *patroni) query(ctx context.Context, sql string) (string, error) {
	out, err := exec.CommandContext(ctx, p.psql, "-XAtq", "-h", "127.0.0.1", "-p", fmt.Sprint(p.postgres),
		"-U", "postgres", "-c", sql).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("psql at %s: %w: %s", p.name, err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

func (p *patroni) write(t *testing.T, sql string) {
	t.Helper()
	if _, err := p.query(t.Context(), sql); err != nil {
		t.Fatal(err)
	}
}

// isPrimary asks PostgreSQL itself whether it takes writes.
func (p *patroni) isPrimary(ctx context.Context) bool {
	recovering, _ := p.query(ctx, "select pg_is_in_recovery()") // one that is down takes none
	return recovering == "f"
}

// watchPrimaries polls all members until the test ends. The function returns each primary that was
// found, unless it was also the one before. Two at a time would alternate there.
func watchPrimaries(t *testing.T, members []*patroni) func() []string {
	var mu sync.Mutex
	var found []string
	var watcher sync.WaitGroup
	t.Cleanup(watcher.Wait)
	watcher.Go(func() {
		for ctx := t.Context(); ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			for _, p := range members {
				if p.isPrimary(ctx) {
					mu.Lock()
					found = slices.Compact(append(found, p.name))
					mu.Unlock()
				}
			}
		}
	})
	return func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(found)
	}
}

// awaitLeader waits until one of the members holds the leader's key, and is a primary.
func awaitLeader(t *testing.T, c *Cluster, members []*patroni) (leader *patroni) {
	t.Helper()
	kv := c.consulClient(t, "g1").KV()
	load.Eventually(t, patience, "there is a leader", func() error {
		pair, _, err := kv.Get("service/db/leader", nil)
		if pair == nil || pair.Session == "" {
			return errors.Join(err, errors.New("nobody holds the key"))
		}
		for _, leader = range members {
			if leader.name == string(pair.Value) && leader.isPrimary(t.Context()) {
				return nil
			}
		}
		return fmt.Errorf("%s holds the key, but is no primary", pair.Value)
	})
	return leader
}

func awaitRows(t *testing.T, members []*patroni, want string) {
	t.Helper()
	for _, p := range members {
		load.Eventually(t, patience, p.name+" has all rows", func() error {
			got, err := p.query(t.Context(), "select count(*) from t")
			if err == nil && got != want {
				err = fmt.Errorf("it has %s of %s", got, want)
			}
			return err
		})
	}
}
