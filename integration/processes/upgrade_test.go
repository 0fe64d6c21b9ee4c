//go:build integration && linux

package processes

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"ringkv/gateway/wire"
	"ringkv/integration/load"
	"ringkv/integration/tier"
)

// Released versions, by commit. testdata has the files that their programs are built from. In that
// commit, with DIRS for the folders that `go list -deps ./node ./gateway` names, and from 0.11 on
// also those of ./deploy/ringkv:
//
//	git archive --format=tar COMMIT go.mod go.sum \
//		$(git ls-files DIRS | grep -v -e _test.go -e /testdata/ -e '\.md$' -e '\.png$') | gzip -9n
const (
	lastRelease   = "d3cb8ad0"
	beforeErase   = "67988f56" // the last one without ringkv erase, prefill and batched imports
	beforeBulk    = "1d4ffb03" // the last one without bulk writes, large pages of history and sorted segments
	beforeStops   = "3e82f80d" // the last one without stopped folders and mirrors
	beforeTerms   = "acfa3fe3" // the last one without earlier terms in the states of slots
	beforeMarks   = "33f96a0e" // the last one without high-water marks and polls of change feeds
	beforeReserve = "262088aa" // the last one without the reserve of disk space, and with history only in JSON
	beforeLocks   = "3b7a25c"  // the last one without locks and transactions
	beforeTrust   = "f621583"  // the last one without -trust
)

// TestUpgrade replaces the programs of a released version by today's, one by one, and goes back.
// Nobody who reads, writes, lists or watches notices, unless two clients write one key at the same
// moment.
func TestUpgrade(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	for _, variant := range []struct {
		name string
		run  func(*testing.T)
	}{
		{lastRelease, func(t *testing.T) { upgradeWithLocksHeld(t, lastRelease) }},
		{beforeErase, func(t *testing.T) { upgradeWithLocksHeld(t, beforeErase) }},
		{beforeBulk, func(t *testing.T) { upgradeWithLocksHeld(t, beforeBulk) }},
		{beforeStops, func(t *testing.T) { upgradeWithLocksHeld(t, beforeStops) }},
		{"during a join", upgradeDuringAJoin},
		{"static", upgradeWithoutConsul},
		{beforeReserve, upgradeOnNearlyFullDisks},
		{beforeClusterIDs, upgradeToClusterIDs},
		{beforeLocks, upgradeToLocks},
	} {
		t.Run(variant.name, func(t *testing.T) {
			tier.Long(t) // CI chooses one variant
			t.Parallel()
			variant.run(t)
		})
	}
}

// An upgradeStep is a subtest. programs is the directory of the programs that it starts, if any.
type upgradeStep struct {
	name, programs string
	run            func(t *testing.T, programs string)
}

// runSteps runs the checks after each step.
func (c *Cluster) runSteps(t *testing.T, steps []upgradeStep, checks ...func(*testing.T)) {
	for _, step := range steps {
		t.Run(step.name, func(t *testing.T) {
			step.run(t, step.programs)
			c.checkLasting(t)
			for _, check := range checks {
				check(t)
			}
		})
	}
}

// historyCheck returns a check that each gateway has all earlier values of a key. Each call adds one.
func (c *Cluster) historyCheck(t *testing.T) func(*testing.T) {
	values := map[string]string{} // by version
	check := func(t *testing.T) {
		value := fmt.Sprint(len(values))
		values[c.awaitOK(t, "PUT", "g1", "/kv/remembered", value).Version] = value
		for _, gateway := range c.Gateways() {
			for version, want := range values {
				if r := c.awaitOK(t, "GET", gateway, "/at/"+version+"/kv/remembered", ""); r.Value != want {
					t.Errorf("at %s, the key was %v, want %q", gateway, r, want)
				}
			}
		}
	}
	check(t)
	return check
}

// upgradeWithLocksHeld acquires locks on a release. They stay with their sessions, and the history
// stays whole, through each upgrade and each way back, which are plain restarts.
// Nodes go first one time, and gateways the other.
func upgradeWithLocksHeld(t *testing.T, release string) {
	old, today := buildReleased(t, release), program("")
	c := NewCluster(t, Options{Gateways: 2, Programs: old})
	locks := c.holdLocks(t)
	c.lasting = locks
	handOver := func(t *testing.T, _ string) { locks.handOver(t, c) }
	c.runSteps(t, []upgradeStep{
		{"nodes", today, c.replaceNodes},
		{"then gateways", today, c.replaceGateways},
		{"a session of the old version ends", "", handOver},
		{"nodes back", old, c.replaceNodesInARace},
		{"then gateways back", old, c.replaceGateways},
		{"a session of the new version ends", "", handOver},
		{"a new node joins", today, c.join},
		{"gateways", today, c.replaceGateways},
		{"then nodes", today, c.replaceNodesInARace},
		{"an old node joins", old, c.join},
		{"only nodes back", old, c.replaceNodes},
	}, c.historyCheck(t))
}

// upgradeOnNearlyFullDisks upgrades the last release without the reserve, with locks held, while the disks have little
// more room than the reserve takes. Then another program takes the rest, and the way back is a restart all the same.
func upgradeOnNearlyFullDisks(t *testing.T) {
	old, today := buildReleased(t, beforeReserve), program("")
	mounts, data := smallDisks(t, "128m", "n1", "n2", "n3")
	c := NewCluster(t, Options{Gateways: 2, Programs: old, Data: data})
	c.lasting = c.holdLocks(t)
	for _, dir := range mounts {
		fill(t, dir)
		command(t, "truncate", "-s", "-18M", filepath.Join(dir, "ballast"))
	}
	c.runSteps(t, []upgradeStep{
		{"nodes", today, c.replaceNodes},
		{"then gateways", today, c.replaceGateways},
		{"nodes back on full disks", old, func(t *testing.T, programs string) {
			for id, dir := range mounts {
				fill(t, dir)
				c.replace(t, id, programs)
				c.WaitWhole(t)
			}
		}},
		{"then gateways back", old, c.replaceGateways},
	})
}

// upgradeToClusterIDs upgrades the last release without cluster IDs with locks held, and goes back.
func upgradeToClusterIDs(t *testing.T) {
	old, today := buildReleased(t, beforeClusterIDs), program("")
	c := NewCluster(t, Options{Gateways: 2, Programs: old})
	locks := c.holdLocks(t)
	c.lasting = locks
	c.runSteps(t, []upgradeStep{
		{"nodes", today, c.replaceNodes},
		{"then gateways", today, c.replaceGateways},
		{"a session of the old version ends", "", func(t *testing.T, _ string) { locks.handOver(t, c) }},
		{"gateways back", old, c.replaceGateways},
		{"then nodes back", old, c.replaceNodes},
	})
}

// upgradeWithoutConsul upgrades a cluster of the last release that runs with -nodes. Such a cluster
// has no sessions, and so no locks. Its transactions store the same format, and go on throughout.
func upgradeWithoutConsul(t *testing.T) {
	old, today := buildReleased(t, beforeMarks), program("")
	c := NewCluster(t, Options{Gateways: 2, Programs: old, Static: true})
	c.lasting = new(transactor)
	load.Eventually(t, patience, "the first transaction", func() error {
		return c.lasting.use(c.keysAt(t, "g1"))
	})
	c.runSteps(t, []upgradeStep{
		{"nodes", today, c.replaceNodes},
		{"then gateways", today, c.replaceGateways},
		{"nodes back", old, c.replaceNodes},
		{"then gateways back", old, c.replaceGateways},
	})
}

// upgradeToLocks upgrades the last release without locks, uses them, and goes back by -format 4.
func upgradeToLocks(t *testing.T) {
	old, today := buildReleased(t, beforeLocks), program("")
	c := NewCluster(t, Options{Gateways: 2, Programs: old})
	c.runSteps(t, append(c.stepsWithoutLocks(old, today), []upgradeStep{
		{"gateways", today, c.replaceGateways},
		{"then nodes", today, c.replaceNodesInARace},
		{"the first locks", "", c.lockKeys},
		{"an old gateway is refused", old, c.refuseOldGateway},
		{"an old node refuses the data", old, c.refuseOldNode},
		{"nodes with format 4", today, c.dropLocks},
		{"only nodes back", old, c.replaceNodes},
		{"values are there", "", c.expectValuesWithoutLocks},
	}...))
}

// stepsWithoutLocks upgrade a release without locks, and go back but for one new node. Old and new
// nodes meet both old and new gateways on the way.
func (c *Cluster) stepsWithoutLocks(old, today string) []upgradeStep {
	noLocks := func(at, reason string) func(*testing.T, string) {
		return func(t *testing.T, _ string) {
			l := load.Start(t, c, load.Steady, c.Gateways()...)
			l.Fault("a lock is refused")
			c.expectNoLocks(t, at, reason)
			l.Continue(t, load.Rate/4)
			l.Judge(t, load.Promise{OnlyRaces: true})
		}
	}
	return []upgradeStep{
		{"nodes", today, c.replaceNodes},
		{"old gateways prevent locks", "", noLocks("n1", "gateway ")},
		{"an old node joins", old, c.join},
		{"then gateways", today, c.replaceGateways},
		{"the old node prevents locks", "", noLocks("g1", "node n4 is too old")},
		{"nodes back", old, c.replaceNodesInARace},
		{"a new node joins", today, c.join},
		{"then gateways back", old, c.replaceGateways},
	}
}

// TestTurningOn replaces the programs of a released version by today's with -trust, one by one, and
// goes back once nothing plain is taken any more. Nobody who uses the cluster notices.
func TestTurningOn(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	old, today := buildReleased(t, beforeTrust), program("")
	c := newGuarded(t, "loopback", Options{Gateways: 2, Programs: old})
	c.changeRules(t, c.environment(t, "n1", "CONSUL_HTTP_TOKEN"), newRule, oldRule)
	for _, step := range []struct {
		name, programs string
		end            syscall.Signal
		replace        func(t *testing.T, programs string)
	}{
		{"nodes", today, syscall.SIGTERM, c.replaceNodes},
		{"then gateways", today, syscall.SIGTERM, c.replaceGateways},
		{"all are on", "", 0, c.expectClosing},
		{"gateways killed, and back", old, syscall.SIGKILL, c.replaceGateways},
		{"then nodes", old, syscall.SIGKILL, c.replaceNodes},
	} {
		c.end = step.end
		t.Run(step.name, func(t *testing.T) { step.replace(t, step.programs) })
	}
}

// Nodes of the released version didn't need newRule. As long as they lack it, they hear everybody.
const (
	newRule = `service "ringkv-gateway" { policy = "read" }`
	oldRule = `service "ringkv-gateway" { policy = "deny" }`
)

// expectClosing gives nodes the right to know all programs. Then it waits under load until they
// don't hear plain requests any more.
func (c *Cluster) expectClosing(t *testing.T, _ string) {
	l := c.startUpgradeLoad(t, load.Steady, c.Gateways()...)
	if r := c.speak(t, "n1", nil, wire.OpStatus); r.Err != nil {
		t.Errorf("a node that can't know all programs refuses one: %v", r.Err)
	}
	l.Fault("no plain requests")
	c.changeRules(t, c.environment(t, "n1", "CONSUL_HTTP_TOKEN"), oldRule, newRule)
	for _, id := range c.Nodes() {
		c.expectClosed(t, id)
	}
	l.Continue(t, load.Rate)
	l.Judge(t, load.Promise{})
}

// buildReleased builds the programs of a released version, and returns where they are. The flags
// are those of `make build`, with which it shares the build cache.
func buildReleased(t *testing.T, release string) string {
	t.Helper()
	dir := t.TempDir()
	buildFromArchive(t, release, dir, map[string]string{"kvnode": "./node", "kvgateway": "./gateway"})
	return dir
}

// buildFromArchive builds programs of a released version into dir. packages has the package of each program's name.
func buildFromArchive(t *testing.T, release, dir string, packages map[string]string) {
	t.Helper()
	source := t.TempDir()
	command(t, "tar", "-xzf", "testdata/"+release+".tar.gz", "-C", source)
	for name, of := range packages {
		build := exec.Command("go", "build", "-trimpath", "-tags", "nomsgpack", "-ldflags", "-s -w",
			"-o", filepath.Join(dir, name), of)
		build.Dir, build.Env = source, append(os.Environ(), "CGO_ENABLED=0")
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("build %s of %s: %v: %s", name, release, err, out)
		}
	}
}

// An upgradeLoad is clients of single keys, clients of a folder and the cluster's lasting client, at
// the same time.
type upgradeLoad struct {
	*load.Load
	folder  *folderLoad
	lasting *lastingLoad // nil if the cluster has no such client
}

func (c *Cluster) startUpgradeLoad(t *testing.T, w load.Workload, gateways ...string) upgradeLoad {
	t.Helper()
	l := upgradeLoad{folder: c.startFolderLoad(t, gateways...)}
	if c.lasting != nil {
		l.lasting = c.startLastingLoad(t, gateways...)
	}
	l.Load = load.Start(t, c, w, gateways...)
	return l
}

func (l upgradeLoad) Continue(t *testing.T, n int) {
	t.Helper()
	l.Load.Continue(t, n)
	l.folder.Continue(t)
	if l.lasting != nil {
		l.lasting.Continue(t)
	}
}

func (l upgradeLoad) Judge(t *testing.T, p load.Promise) {
	t.Helper()
	l.Load.Judge(t, p)
	l.folder.Judge(t)
	if l.lasting != nil {
		l.lasting.Judge(t)
	}
}

// replaceNodes restarts one node after the other with another program, while clients use the
// cluster. It leaves out the nodes that run that program already.
func (c *Cluster) replaceNodes(t *testing.T, programs string) {
	c.restartNodes(t, c.nodesWithout(programs), programs, load.Steady,
		load.Promise{OnlyRaces: c.end != syscall.SIGKILL})
}

// replaceNodesInARace does so while all clients write the same key. Some of these writes fail while
// any node is down, with or without an upgrade. The judge looks for an order that explains all
// answers.
func (c *Cluster) replaceNodesInARace(t *testing.T, programs string) {
	c.restartNodes(t, c.nodesWithout(programs), programs, load.Changing,
		load.Promise{Linear: true, Errors: 0.05})
}

// nodesWithout returns the nodes whose program is not in that directory.
func (c *Cluster) nodesWithout(programs string) []string {
	nodes := c.Nodes()
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(nodes, func(id string) bool {
		return filepath.Dir(c.programs[id].Path) == programs
	})
}

func (c *Cluster) restartNodes(
	t *testing.T, nodes []string, programs string, work load.Workload, p load.Promise,
) {
	l := c.startUpgradeLoad(t, work, c.Gateways()...)
	for _, id := range nodes {
		l.Fault("replace %s", id)
		c.replace(t, id, programs)
		c.WaitWhole(t)
		l.Continue(t, load.Rate)
	}
	l.Judge(t, p)
}

// join adds a node, and so a placement that all others have to understand.
func (c *Cluster) join(t *testing.T, programs string) {
	l := c.startUpgradeLoad(t, load.Steady, c.Gateways()...)
	l.Fault("a node joins")
	c.options.Programs = programs
	c.Start(t, fmt.Sprintf("n%d", len(c.Nodes())+1))
	c.WaitWhole(t)
	l.Continue(t, load.Rate)
	l.Judge(t, load.Promise{OnlyRaces: true})
}

// replaceGateways does the same with gateways. Clients use the others meanwhile.
func (c *Cluster) replaceGateways(t *testing.T, programs string) {
	for _, name := range c.Gateways() {
		others := slices.DeleteFunc(c.Gateways(), func(g string) bool { return g == name })
		t.Run(name, func(t *testing.T) {
			l := c.startUpgradeLoad(t, load.Changing, others...)
			l.Fault("replace %s", name)
			c.replace(t, name, programs)
			c.WaitWhole(t)
			l.Continue(t, load.Rate)
			l.Judge(t, load.Promise{Linear: true})
		})
	}
}

// replace restarts a node or gateway with the program that has its name in another directory.
func (c *Cluster) replace(t *testing.T, name, programs string) {
	t.Helper()
	c.signal(t, name, cmp.Or(c.end, syscall.SIGTERM))
	c.AwaitExit(t, name)
	c.mu.Lock()
	command := c.programs[name]
	path := &command.Path
	if c.options.ControlGroups[name] != "" { // a shell enters the group, and then runs the program
		path = &command.Args[3]
	}
	*path = filepath.Join(programs, filepath.Base(*path))
	c.programs[name] = command
	c.mu.Unlock()
	c.Start(t, name)
}
