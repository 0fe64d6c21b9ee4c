//go:build integration && linux

// Package processes runs ringkv as its users do: Consul, nodes and gateways as processes of this
// machine, with real files and plain HTTP. Its tests break something, and then ask clients what
// they saw.
//
//	survive_test.go   one node, a gateway, all nodes or Consul are killed, frozen or emptied
//	ring_test.go      a node joins, and Consul is restored from before that
//	identity_test.go  a node strays into a cluster of the last release
//	clocks_test.go    the clock of a node or gateway is wrong
//	links_test.go     single links are cut, one way too
//	disk_test.go      system calls of a disk fail or wait; a disk is full
//	slow_test.go      the status names a slow disk, process, link or Consul, and nothing under load
//	growth_test.go    a client creates keys without end, against limits on memory and disks
//	power_test.go     the power of a real ext4 is cut; a node dies at each step of a write
//	damage_test.go    the files of a dead node are damaged
//	mix_test.go       any three of these at once
//	clients_test.go   programs that know Consul's KV use ringkv
//	locks_test.go     locks have no more holders than allowed, and fence a leader that stalls
//	scheduler_test.go a service of the Go client runs each job once, while gateways, Consul and its leader fail
//	dev_test.go       each command for keys works on kvnode -dev, and skips a dead or hung gateway
//	counter_test.go   contended conditional writes learn their outcome, unless their key moves
//	tools_test.go     Terraform keeps its keys and locks in ringkv
//	vault_test.go     no request of Vault's fails while Consul, or a quorum, stands still
//	patroni_test.go   Patroni fails over, and never has two primaries
//	waiting_test.go   clients that wait for changes hear of them soon, and cost little
//	watchclients_test.go  ringkv watch and the manual's client outlast their gateway
//	datacenters_test.go   Consul's clients follow ?dc to another cluster
//	mirror*_test.go   a copy in a far cluster outlasts kills, and the loss of its source
//	fleet_test.go     nodes have as many gateways as they accept
//	upgrade_test.go   the last release gives way to today's under load, and comes back
//	pinnedupgrade_test.go 0.13 has had -consul-keys, and is upgraded with the changelog's step and without it
//	heldlocks_test.go clients hold locks and commit transactions meanwhile
//	folders_test.go   clients list and watch a folder meanwhile
//	tutorial_test.go  the manual's tutorial is pasted into Bash, and prints what the page shows
//	script_test.go    a script gets the output and the exit statuses of the last release
//	page_test.go      a browser shows a gateway's page while a node dies, and edits a key
//	alarms_test.go    Prometheus raises and clears alarms while nodes and gateways die
//	template_test.go  consul-template renders a file while a node dies and another joins
//	rollout_test.go   a change reaches consul-template and nginx in waves, or is taken back
//	past_test.go      old values are the same beside the last release
//	busykey_test.go   a key that is rewritten without end costs no other key its history
//	accidents_test.go with default flags and small disks, bulk deletes and overwrites can be undone
//	erase_test.go     a leaked password leaves all disks and responses, also if a node dies halfway
//	backupreads_test.go a backup reads its data about once, and read errors cost no history
//	migration_test.go folders move between Consul and ringkv, as the manual says
//	movers_test.go    clients count meanwhile, and movers or Consul's leader are killed
//	drill*_test.go    the commands on many keys run in random order, and a map is the judge
//	access_test.go    who may read and write which keys, with Consul's ACLs and without
//	strangers_test.go with default flags, another machine gets no key from any route
//	leak*_test.go     no route shows or changes a key that the token may not read or write
//	oddnames_test.go  names that a newer Consul refuses stop no list, backup or move
//	tokencost_test.go a token costs Consul by its rules, and outlasts a stall of Consul
//	leaderless_test.go nodes and gateways leave a Consul server that has no leader
//	peers_test.go     nodes and gateways know each other by their keys, and nobody reads along
//	usable_test.go    each node of a rolling upgrade becomes ready
//
// `go test` leaves out the tests that call tier.CI or tier.Verify, unless TEST_TIER or -run selects them.
// tools_test.go and patroni_test.go are for `make tools`. `make soak` runs mix_test.go and the drill
// for an hour each.
//
// Tests run in parallel, after those that need the machine for themselves: they set firewall rules or
// the environment, use ports that aren't reserved, or saturate the CPU or the disk.
//
// Some tests need root on Linux: they use a network and mounts of their own, which end with them.
// tier.Need says what happens to a test that this machine doesn't allow.
package processes

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"ringkv/integration/harness/tier"
)

var (
	rounds  = flag.Int("rounds", 1, "how many `rounds` of repeated faults there are")
	minutes = flag.Int("minutes", 0, "`minutes` for which random faults go on")
	seed    = flag.Uint64("seed", 0, "`seed` of what is random; 0 takes that of tier.Seed")
	// prebuilt serves only the tests that need no other programs than these three.
	prebuilt = flag.String("programs", "", "absolute `directory` with the kvnode, kvgateway and ringkv to test, such as "+
		"those of a release; by default they are built from this source")
)

// What this program tells itself when it starts itself again.
const (
	programsEnv = "TEST_PROGRAMS" // where the programs were built
	apartEnv    = "TEST_APART"    // set once it has a network and mounts of its own
)

func TestMain(m *testing.M) {
	flag.Parse()
	if tier.NeedsOnlyGo() { // each test needs built programs
		return
	}
	switch {
	case *tools != "":
		tier.Only(TestToolTerraformBackend, TestToolTerraform, TestToolPatroni, TestToolPatroniAfterPromote)
	case *minutes > 0:
		tier.Only(TestAnyThreeFaultsLoseNothing, TestDrill)
	}
	if os.Getenv(programsEnv) == "" {
		if err := build(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(2)
		}
		if err := standApart(); err != nil {
			fmt.Fprintln(os.Stderr, "no network and mounts of its own:", err)
		}
	}
	os.Exit(m.Run())
}

// build builds the programs into a directory that stays, so that the next run is quicker. It leaves
// the tests some of the ten minutes that `go test` gives them if Consul has to be built, too.
func build() error {
	if *prebuilt != "" {
		return os.Setenv(programsEnv, *prebuilt)
	}
	if out, err := exec.Command("../../deploy/consul/install.sh", "../../bin", "400").
		CombinedOutput(); err != nil {
		return fmt.Errorf("get Consul: %w: %s", err, out)
	}
	dir, err := filepath.Abs("../../bin/processes")
	if err != nil {
		return err
	}
	if tier.IncludesCI() {
		if out, err := exec.Command("../clients/generated/build.sh", dir).CombinedOutput(); err != nil {
			return fmt.Errorf("generate a client from openapi.yaml: %w: %s", err, out)
		}
	}
	for name, build := range map[string]string{
		"kvnode":        "build ./node",
		"kvnode-faults": "build -tags faults,nomsgpack ./node",
		"kvgateway":     "build ./gateway",
		"run":           "build ./deploy/run",
		"ringkv":        "build ./deploy/ringkv",
		// Clients of Consul's KV, from a module of their own. Only tests with a tier use them.
		"consul-api.test": "-C integration/clients test -c github.com/hashicorp/consul/api",
		"consul-stand-in": "-C integration/clients build ./consul",
		"consul-template": "-C integration/clients build github.com/hashicorp/consul-template",
	} {
		if strings.HasPrefix(name, "consul-") && !tier.IncludesCI() {
			continue
		}
		args := strings.Fields(build)
		last := len(args) - 1
		cmd := exec.Command("go", slices.Insert(args, last, "-o", filepath.Join(dir, name))...)
		cmd.Dir = "../.."
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("build %s: %w: %s", name, err, out)
		}
	}
	if tier.IncludesCI() {
		if err := downloadReleased(); err != nil {
			return err
		}
	}
	return os.Setenv(programsEnv, dir)
}

// downloadReleased downloads the modules that buildReleased needs. The tests' own network reaches no proxy.
func downloadReleased() error {
	source, err := os.MkdirTemp("", "ringkv-released")
	if err != nil {
		return err
	}
	defer os.RemoveAll(source)
	for _, cmd := range []*exec.Cmd{
		exec.Command("tar", "-xzf", releaseSource, "-C", source),
		exec.Command("go", "-C", source, "list", "-deps", "-tags", "nomsgpack", "./node", "./gateway"),
	} {
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("download the modules of %s: %w: %s", releaseSource, err, out)
		}
	}
	return nil
}

// program returns the path of a program that was built for these tests.
func program(name string) string {
	seeSource()
	return filepath.Join(os.Getenv(programsEnv), name)
}

// seeSource has `go test` run these tests again if any file has changed. It repeats its last answer
// unless that is one which the tests have seen.
var seeSource = sync.OnceFunc(func() {
	_ = filepath.WalkDir("../..", func(string, fs.DirEntry, error) error { return nil })
})

// away is an address of the test's own network that isn't loopback. Who asks there is seen to come
// from there, too.
const away = "192.0.2.1"

// standApart starts this program again with a network and mounts of its own.
// It returns only if this machine doesn't allow that.
func standApart() error {
	ip, err := exec.LookPath("ip")
	if err != nil {
		return fmt.Errorf("%w: apt-get install iproute2", err)
	}
	runtime.LockOSThread() // unshare is about one thread, and exec keeps that one
	if err := syscall.Unshare(syscall.CLONE_NEWNET | syscall.CLONE_NEWNS); err != nil {
		return fmt.Errorf("it takes root: %w", err)
	}
	must := func(err error) {
		if err != nil {
			panic(err) // half apart is worse than not at all
		}
	}
	must(syscall.Mount("none", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, ""))
	must(exec.Command(ip, "link", "set", "lo", "up").Run())
	must(exec.Command(ip, "address", "add", away, "dev", "lo").Run())
	must(os.Setenv(apartEnv, "yes"))
	return syscall.Exec("/proc/self/exe", os.Args, os.Environ())
}

// needApart is for tests that mount file systems or set firewall rules.
func needApart(t testing.TB) {
	t.Helper()
	if os.Getenv(apartEnv) == "" {
		tier.Need(t, errors.New("it needs root, for a network and mounts of its own"))
	}
}

// command runs a program to its end, and fails the test if the program fails.
func command(t testing.TB, name string, args ...string) {
	t.Helper()
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %s: %v: %s", name, strings.Join(args, " "), err, out)
	}
}

// newRandom returns what a test decides by, and prints the seed to run it again with.
func newRandom(t testing.TB) *rand.Rand {
	t.Helper()
	s := *seed
	if s == 0 {
		s = tier.Seed(t)
	}
	t.Logf("-seed %d", s)
	return rand.New(rand.NewPCG(s, 0))
}

func pick(rng *rand.Rand, from []string) string { return from[rng.IntN(len(from))] }
