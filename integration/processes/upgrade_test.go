//go:build integration && linux

package processes

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"ringkv/gateway/client"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// lastRelease is the commit of the only release whose programs run beside today's. releaseSource has the files that its
// nodes and gateways are built from. In that commit, with DIRS for the folders that `go list -deps ./node ./gateway` names:
//
//	git archive --format=tar COMMIT go.mod go.sum \
//		$(git ls-files DIRS | grep -v -e _test.go -e /testdata/ -e '\.md$' -e '\.png$') | gzip -9n
const (
	lastRelease   = "1be70d35"
	releaseSource = "testdata/" + lastRelease + ".tar.gz"
)

// TestUpgrade replaces the programs of the last release by today's, one by one. While one of them remains, it goes
// back. Nobody who reads, writes, lists or watches notices, unless two clients write one key at the same moment.
func TestUpgrade(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	for name, run := range map[string]func(*testing.T){
		"acls":       upgradeWithACLs,
		"join":       upgradeDuringAJoin,
		"static":     upgradeWithoutConsul,
		"full-disks": upgradeOnFullDisks,
	} {
		t.Run(name, func(t *testing.T) {
			if name != "acls" {
				tier.Verify(t)
			}
			t.Parallel()
			run(t)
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

// upgradeWithACLs acquires locks on the last release. They stay with their sessions, and the history
// stays whole, through each upgrade and each way back, which are plain restarts.
// Nodes go first one time, and gateways the other. One lock is in Consul, at first by -consul-keys.
func upgradeWithACLs(t *testing.T) {
	old, today := buildReleased(t), program("")
	c := newGuarded(t, "auto", Options{Gateways: 2, Programs: old, GatewayEnv: []string{pinSetting}})
	c.useToken(t, c.Consul.Grant(`key_prefix "" { policy = "write" } session_prefix "" { policy = "write" }`).SecretID)
	anonymous := load.NewClient(t)
	isClosed := func(t *testing.T) {
		for _, name := range slices.Concat(c.Gateways(), c.Nodes()) {
			if r := anonymous.Get(t.Context(), c.Address(t, name), lockedKey(0)); r.Status != http.StatusForbidden {
				t.Errorf("without a token, %s responds with %v", name, r)
			}
		}
	}
	readAsMachine := func(t *testing.T) {
		for _, name := range c.Gateways() {
			kv := &client.Client{Address: c.Address(t, name) + "/as/web-01", Token: c.clientToken}
			if _, _, err := kv.Get(t.Context(), lockedKey(0)); err != nil {
				t.Errorf("the Go client of a machine at %s: %v", name, err)
			}
		}
	}
	locks := c.holdLocksOfBothStores(t)
	c.lasting = locks
	isHeldInConsul := func(t *testing.T) { locks.expectInConsul(t, c) }
	handOver := func(t *testing.T, _ string) { locks.handOver(t, c) }
	c.runSteps(t, []upgradeStep{
		{"-from-consul is added", old, c.addFolderFlag},
		{"-consul-keys is removed", old, func(t *testing.T, old string) { locks.removePinFlag(t, c, old) }},
		{"nodes", today, c.replaceNodes},
		{"an old gateway restarts", old, c.restartAndOverwrite},
		{"then a gateway", today, c.replaceFirstGateway},
		{"a session of the old version ends", "", handOver},
		{"nodes back", old, c.replaceNodes},
		{"then the gateway back", old, c.replaceFirstGateway},
		{"a session of the new version ends", "", handOver},
		{"a new node joins", today, c.join},
		{"a gateway", today, c.replaceFirstGateway},
		{"then nodes", today, c.replaceNodesInARace},
		{"an old node joins", old, c.join},
		{"only nodes back", old, c.replaceNodesInARace},
		{"all programs", today, c.finishUpgrade},
		{"old programs are rejected", old, c.rejectOldPrograms},
	}, c.historyCheck(t), isClosed, readAsMachine, isHeldInConsul)
}

// restartAndOverwrite restarts a gateway of the last release beside today's nodes. It keeps a key's CreateIndex only if they
// tell it that the upgrade to its own release is final.
func (c *Cluster) restartAndOverwrite(t *testing.T, old string) {
	c.replace(t, "g2", old)
	c.WaitWhole(t)
	var created uint64
	for _, path := range []string{"/v1/kv/created", "/v1/kv/created", "/kv/created"} {
		c.awaitOK(t, "PUT", "g2", path, fmt.Sprint(created, path))
		pair, _, err := c.keysAt(t, "g2").Get("created", nil)
		if pair == nil {
			t.Fatalf("after PUT %s, the key is missing (%v)", path, err)
		}
		created = cmp.Or(created, pair.ModifyIndex)
		if pair.CreateIndex != created {
			t.Errorf("after PUT %s, the key is %+v, want the CreateIndex %d", path, pair, created)
		}
	}
}

// upgradeOnFullDisks upgrades the last release, with locks held, while the disks are nearly full. Then another program
// takes the rest, and the way back is a restart all the same.
func upgradeOnFullDisks(t *testing.T) {
	old, today := buildReleased(t), program("")
	mounts, data := smallDisks(t, "128m", "n1", "n2", "n3")
	c := NewCluster(t, Options{Gateways: 2, Programs: old, Data: data})
	c.lasting = c.holdLocks(t)
	for _, dir := range mounts {
		var disk syscall.Statfs_t
		if err := syscall.Statfs(dir, &disk); err != nil {
			t.Fatal(err)
		}
		// Unlike fill, this never leaves a node without room, not even for a moment.
		command(t, "fallocate", "-l", fmt.Sprint(int64(disk.Bavail)*disk.Bsize-18<<20), filepath.Join(dir, "logs"))
	}
	c.runSteps(t, []upgradeStep{
		{"nodes", today, c.replaceNodes},
		{"then a gateway", today, c.replaceFirstGateway},
		{"nodes back on full disks", old, func(t *testing.T, programs string) {
			for id, dir := range mounts {
				fill(t, dir)
				c.replace(t, id, programs)
				c.WaitWhole(t)
			}
		}},
		{"the disks get room", "", func(t *testing.T, _ string) {
			for _, dir := range mounts {
				command(t, "rm", filepath.Join(dir, "ballast"), filepath.Join(dir, "logs"))
			}
			c.awaitState(t, diagnosis.Well)
		}},
		{"then the gateway back", old, c.replaceFirstGateway},
	})
}

// upgradeWithoutConsul upgrades a cluster of the last release that runs with -nodes. Such a cluster
// has no sessions, and so no locks. Its transactions store the same format, and go on throughout.
func upgradeWithoutConsul(t *testing.T) {
	old, today := buildReleased(t), program("")
	c := NewCluster(t, Options{Gateways: 2, Programs: old, Static: true})
	c.lasting = new(transactor)
	load.Eventually(t, patience, "the first transaction", func() error {
		return c.lasting.use(c.keysAt(t, "g1"))
	})
	c.runSteps(t, []upgradeStep{
		{"nodes", today, c.replaceNodes},
		{"then a gateway", today, c.replaceFirstGateway},
		{"no requests", "", c.idleBesideAnOldGateway},
		{"nodes back", old, c.replaceNodes},
		{"then the gateway back", old, c.replaceFirstGateway},
		{"all programs", today, c.finishUpgrade},
		{"old programs are rejected", old, c.rejectOldPrograms},
		{"a node restarts alone", "", c.restartAlone},
	})
}

// buildReleased builds the kvnode and kvgateway of the last release, and returns where they are. The flags
// are those of `make build`, with which it shares the build cache.
func buildReleased(t *testing.T) string {
	t.Helper()
	dir, source := t.TempDir(), t.TempDir()
	command(t, "tar", "-xzf", releaseSource, "-C", source)
	for name, of := range map[string]string{"kvnode": "./node", "kvgateway": "./gateway"} {
		build := exec.Command("go", "build", "-trimpath", "-tags", "nomsgpack", "-ldflags", "-s -w",
			"-o", filepath.Join(dir, name), of)
		build.Dir, build.Env = source, append(os.Environ(), "CGO_ENABLED=0")
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("build %s of %s: %v: %s", name, lastRelease, err, out)
		}
	}
	return dir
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
	c.restartNodes(t, c.nodesWithout(programs), programs, load.Steady, load.Promise{OnlyRaces: true})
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
		t.Run(name, func(t *testing.T) { c.replaceGateway(t, name, programs) })
	}
}

// replaceFirstGateway leaves the other gateway as it is, which keeps the way back open.
func (c *Cluster) replaceFirstGateway(t *testing.T, programs string) {
	c.replaceGateway(t, "g1", programs)
}

func (c *Cluster) replaceGateway(t *testing.T, name, programs string) {
	others := slices.DeleteFunc(c.Gateways(), func(g string) bool { return g == name })
	l := c.startUpgradeLoad(t, load.Changing, others...)
	l.Fault("replace %s", name)
	c.replace(t, name, programs)
	c.WaitWhole(t)
	l.Continue(t, load.Rate)
	l.Judge(t, load.Promise{Linear: true, OnlyRaces: true})
}

// replace restarts a node or gateway with the program that has its name in another directory.
func (c *Cluster) replace(t *testing.T, name, programs string) {
	t.Helper()
	c.signal(t, name, cmp.Or(c.end, syscall.SIGTERM))
	c.AwaitExit(t, name)
	c.usePrograms(name, programs)
	c.Start(t, name)
}

// usePrograms sets the directory from which a node or gateway is started next.
func (c *Cluster) usePrograms(name, programs string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	command := c.programs[name]
	path := &command.Path
	if c.options.ControlGroups[name] != "" { // a shell enters the group, and then runs the program
		path = &command.Args[3]
	}
	*path = filepath.Join(programs, filepath.Base(*path))
	c.programs[name] = command
}
