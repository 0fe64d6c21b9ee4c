//go:build integration && linux

package processes

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/deploy/process"
	"ringkv/integration/load"
	"ringkv/integration/tier"
)

// beforeBatches is release 0.11, the last one without paged mirrors and batched plans.
const beforeBatches = "a0ec7cda"

// manyKeys is more than a mirror scans at each check for other writers, and more than two of its steps.
const manyKeys = 2500

// Mirrors and large plans work in each mix of today's programs and those of 0.11.
func TestMirrorsAndPlansBesideRelease011(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	old, today := buildReleased(t, beforeBatches), program("")
	buildFromArchive(t, beforeBatches, old, map[string]string{"ringkv": "./deploy/ringkv"})
	for _, variant := range []struct {
		name string
		run  func(t *testing.T, old, today string)
	}{
		{"plans", plansInMixedClusters},
		{"old source", mirrorFromOldSource},
		{"old target", mirrorIntoOldTarget},
		{"old mirror begins", func(t *testing.T, old, today string) { passCheckpoint(t, old, today, old) }},
		{"new mirror begins", func(t *testing.T, old, today string) { passCheckpoint(t, today, old, old) }},
		{"beyond the cache", mirrorBeyondOldCache},
	} {
		t.Run(variant.name, func(t *testing.T) {
			t.Parallel()
			variant.run(t, old, today)
		})
	}
}

func oneNodeOf(programs string) Options {
	o := oneNode
	o.Programs = programs
	return o
}

// importKeys stores keys with ringkv import, whether or not they exist.
func (c *Cluster) importKeys(t *testing.T, keys load.KeySet) {
	t.Helper()
	var lines bytes.Buffer
	for key, value := range keys {
		fmt.Fprintf(&lines, `{"key":%q,"value":%q}`+"\n", key, value)
	}
	cmd := exec.CommandContext(t.Context(), program("ringkv"), "import", "-replace", "-gateway", c.Address(t, "g1"))
	cmd.Stdin = &lines
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("ringkv import: %v: %s", err, out)
	}
}

// expectExport compares the keys of app/ with want. Unlike expectKeys, it suits a folder of any size.
func (c *Cluster) expectExport(t *testing.T, want load.KeySet) {
	t.Helper()
	got, err := c.exportedKeys(t, "/export?prefix=app/")
	if err == nil {
		err = want.Differences(got)
	}
	if err != nil {
		t.Fatalf("the export of app/: %.500v", err)
	}
}

// A mixedPair is a mirrorPair that knows the keys of its source.
type mixedPair struct {
	mirrorPair
	keys  load.KeySet
	edits int
}

func newMixedPair(t *testing.T, source, target string) *mixedPair {
	p := &mixedPair{mirrorPair: newMirrorPair(t, NewCluster(t, oneNodeOf(source)), oneNodeOf(target)),
		keys: load.NumberedKeys("app/", manyKeys, "first")}
	p.source.importKeys(t, p.keys)
	return p
}

// mirrorOf is mirror with the ringkv in a directory of programs.
func (p *mixedPair) mirrorOf(t *testing.T, programs string, flags ...string) process.Command {
	command := p.mirror(t, "g1", flags...)
	command.Path = filepath.Join(programs, "ringkv")
	return command
}

// edit changes a key of the source, creates one and deletes one. It also recreates the key that it has deleted before, whose
// tombstone a mirror must not take for that of another writer.
func (p *mixedPair) edit(t *testing.T) {
	t.Helper()
	p.edits++
	value, deleted := fmt.Sprint("edit ", p.edits), fmt.Sprint("app/", 100+p.edits)
	written := load.KeySet{"app/0": value, fmt.Sprint("app/new/", p.edits): value, fmt.Sprint("app/", 99+p.edits): value}
	p.source.store(t, "g1", written)
	p.source.awaitOK(t, "DELETE", "g1", "/kv/"+deleted, "")
	maps.Copy(p.keys, written)
	delete(p.keys, deleted)
}

// rewrite changes all keys of the source.
func (p *mixedPair) rewrite(t *testing.T) {
	p.edits++
	for key := range p.keys {
		p.keys[key] = fmt.Sprint("rewrite ", p.edits)
	}
	p.source.importKeys(t, p.keys)
}

// expectFollows edits the source, and waits until a running mirror has made the copy equal to it.
func (p *mixedPair) expectFollows(t *testing.T, mirror *process.Process) {
	t.Helper()
	p.edit(t)
	load.Eventually(t, patience, "the copy has the last edit", func() error {
		expectRunning(t, mirror)
		if r := p.target.client.Get(t.Context(), p.target.Address(t, "g1"), fmt.Sprint("app/", 100+p.edits)); r.Status != 404 {
			return fmt.Errorf("the deleted key is %.100v", r)
		}
		return nil
	})
	p.target.expectExport(t, p.keys)
}

// start starts a mirror, and waits until the copy is equal to the source.
func (p *mixedPair) start(t *testing.T, programs string) *process.Process {
	t.Helper()
	mirror := startForTest(t, p.mirrorOf(t, programs))
	load.Eventually(t, patience, "the mirror is up to date", func() error {
		expectRunning(t, mirror)
		if log := mirror.Tail(2 << 10); !strings.Contains(log, fmt.Sprint("Keys: ", len(p.keys))) {
			return fmt.Errorf("it says %q", log)
		}
		return nil
	})
	p.target.expectExport(t, p.keys)
	return mirror
}

// runWithRestarts restarts a mirror and each gateway, with edits of the source in between. It returns the running mirror.
func (p *mixedPair) runWithRestarts(t *testing.T, programs string) *process.Process {
	mirror := p.start(t, programs)
	p.expectFollows(t, mirror)
	p.expectFollows(t, mirror)
	for _, c := range []*Cluster{p.source, p.target} {
		c.restart(t, "g1")
		c.WaitWhole(t)
		p.expectFollows(t, mirror)
	}
	killAndWait(t, mirror)
	p.edit(t)
	mirror = p.start(t, programs)
	p.expectFollows(t, mirror)
	return mirror
}

func mirrorFromOldSource(t *testing.T, old, today string) {
	p := newMixedPair(t, old, today)
	mirror := p.runWithRestarts(t, today)
	for _, programs := range []string{today, old} { // each gateway gets the cursor of the other
		p.source.replace(t, "g1", programs)
		p.source.WaitWhole(t)
		p.expectFollows(t, mirror)
	}
}

func mirrorIntoOldTarget(t *testing.T, old, today string) {
	p := newMixedPair(t, today, old)
	killAndWait(t, p.runWithRestarts(t, today))

	// After a start, the next periodic check for other writers is ten seconds away. So the step has to notice the deletion.
	mirror := p.start(t, today)
	p.target.awaitOK(t, "DELETE", "g1", "/kv/app/7", "")
	p.source.store(t, "g1", load.KeySet{"app/7": "changed"})
	expectStop(t, mirror, "somebody else has changed app/")
	expectStop(t, startForTest(t, mirror.Command), "somebody else has changed app/")
	delete(p.keys, "app/7")
	p.target.expectExport(t, p.keys)
}

// interrupt runs a mirror through a proxy that passes no further step once the checkpoint is partial, and then kills the mirror.
func (p *mixedPair) interrupt(t *testing.T, programs string) {
	t.Helper()
	var reached atomic.Bool
	gateway := p.target.Address(t, "g1")
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: gateway})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost && strings.HasPrefix(r.URL.Path, "/mirrors/") {
			if c, err := p.checkpoint(t); err != nil || c.Partial {
				reached.CompareAndSwap(false, err == nil)
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			}
		}
		forward.ServeHTTP(w, r)
	}))
	defer proxy.Close()
	command := p.mirrorOf(t, programs)
	command.Args[slices.Index(command.Args, gateway)] = proxy.Listener.Addr().String()
	mirror := startForTest(t, command)
	defer killAndWait(t, mirror)
	load.Eventually(t, patience, "the mirror is in the middle of a batch", func() error {
		expectRunning(t, mirror)
		if !reached.Load() {
			return fmt.Errorf("it says %q", lastLogLine(mirror))
		}
		return nil
	})
}

// passCheckpoint has the mirrors of two releases take turns between today's clusters. Each finishes a batch that the
// other has begun. Then the ringkv of old promotes the checkpoint of today's mirror.
func passCheckpoint(t *testing.T, first, second, old string) {
	today := program("")
	p := newMixedPair(t, today, today)
	p.interrupt(t, first)
	takeTurn := func(programs string) {
		t.Helper()
		p.edit(t)
		mirror := p.start(t, programs)
		p.expectFollows(t, mirror)
		killAndWait(t, mirror)
	}
	takeTurn(second)
	takeTurn(first)
	takeTurn(second)
	p.rewrite(t)
	p.interrupt(t, second)
	takeTurn(first)

	mirror := p.start(t, today)
	p.expectFollows(t, mirror)
	out, err := exec.CommandContext(t.Context(), filepath.Join(old, "ringkv"), "promote", "-gateway",
		p.target.Address(t, "g1"), "app/").CombinedOutput()
	if err != nil || !strings.HasPrefix(string(out), "app/ is promoted, and has all writes until") {
		t.Fatalf("the old promote prints %q: %v", out, err)
	}
	p.source.store(t, "g1", load.KeySet{"app/0": "too late"})
	expectStop(t, mirror, "is promoted")
	p.target.expectExport(t, p.keys)
}

func mirrorBeyondOldCache(t *testing.T, old, today string) {
	small := oneNodeOf(old)
	small.GatewayEnv = []string{"RINGKV_FOLDER_CACHE=1MiB"}
	p := &mixedPair{mirrorPair: newMirrorPair(t, NewCluster(t, small), oneNode),
		keys: load.NumberedKeys("app/", manyKeys, strings.Repeat("v", 400))}
	p.source.importKeys(t, p.keys)
	mirror := startForTest(t, p.mirrorOf(t, today))
	expectStop(t, mirror, "-folder-cache")
	expectStop(t, mirror, "That gateway is of release 0.11 or earlier: upgrade it")
	t.Log(lastLogLine(mirror))

	p.source.replace(t, "g1", today)
	p.source.WaitWhole(t)
	p.start(t, today)
}

// plansInMixedClusters deletes a folder and undoes that in each mix of releases, and then goes back to the old one.
func plansInMixedClusters(t *testing.T, old, today string) {
	c := NewCluster(t, Options{Gateways: 2})
	c.replace(t, "g2", old)
	c.WaitWhole(t)
	keys, overwritten := load.KeySet{}, load.NumberedKeys("overwritten/", 100, "imported")
	for i := range manyKeys {
		keys[fmt.Sprint("app/", i)] = hundredBytes(i)
	}
	c.importKeys(t, overwritten)
	imported := time.Now()
	c.importKeys(t, keys)

	useNodes := func(programs string, ids ...string) {
		for _, id := range ids {
			c.replace(t, id, programs)
			c.WaitWhole(t)
		}
	}
	removeAndUndo := func(mix, gateway string) {
		t.Log(mix)
		undo := c.expectPlan(t, gateway, keys, nil, "rm", "-r", "app/")
		args, isUndo := strings.CutPrefix(undo, "ringkv ")
		if !isUndo {
			t.Fatalf("the undo command is %q", undo)
		}
		c.expectPlan(t, gateway, keys, keys, strings.Fields(args)...)
		c.expectKeys(t, gateway, "app/", keys)
	}
	removeAndUndo("an old gateway", "g2")
	useNodes(old, "n1")
	removeAndUndo("one old node", "g1")
	useNodes(old, "n2", "n3")
	removeAndUndo("only old nodes", "g1")
	useNodes(today, c.Nodes()...)
	removeAndUndo("only new nodes", "g1")

	c.overwriteUntilBallotsAreDropped(t, overwritten, imported)
	useNodes(old, c.Nodes()...)
	c.expectKeys(t, "g2", "app/", keys)
	c.expectKeys(t, "g2", "overwritten/", overwritten)
	c.awaitReplicas(t, overwritten, overwritten)
	for key := range overwritten {
		version := c.awaitOK(t, "GET", "g2", "/kv/"+key, "").Version
		if r := c.client.PutIf(t.Context(), c.Address(t, "g2"), key, "by the old release", version); r.Status != 200 {
			t.Fatalf("a compare-and-set of %s = %v", key, r)
		}
	}
}

// expectPlan runs a command that must change all of keys, so that each replica has want. It returns the undo command, if any.
func (c *Cluster) expectPlan(t *testing.T, gateway string, keys, want load.KeySet, args ...string) (undo string) {
	t.Helper()
	repairedBefore := c.repairedRecords(t)
	out, err := c.ringkv(t, gateway, slices.Insert(args, 1, "-yes", "-json")...)
	if err != nil {
		t.Fatal(err)
	}
	var outcome struct {
		Planned, Changed, Skipped int
		Undo                      string
	}
	out = strings.TrimSpace(out)
	summary := out[strings.LastIndex(out, "\n")+1:]
	err = json.Unmarshal([]byte(summary), &outcome)
	if err != nil || outcome.Planned != len(keys) || outcome.Changed != len(keys) || outcome.Skipped != 0 {
		t.Fatalf("ringkv %s prints %s (%v), want %d changed keys", args[0], summary, err, len(keys))
	}
	c.awaitReplicas(t, keys, want)
	// Anti-entropy would hide that a replica was left out. It may also overtake a few writes that are under way.
	repaired := c.repairedRecords(t) - repairedBefore
	t.Logf("ringkv %s: %d keys changed, %d records repaired", args[0], outcome.Changed, repaired)
	if repaired > len(keys)/4 {
		t.Errorf("after ringkv %s, anti-entropy has repaired %d records", args[0], repaired)
	}
	return outcome.Undo
}

// awaitReplicas waits until each node has the values of want, and no value for the others of keys.
func (c *Cluster) awaitReplicas(t *testing.T, keys, want load.KeySet) {
	t.Helper()
	for _, id := range c.Nodes() {
		for key := range keys {
			load.Eventually(t, patience, id+" has the last write of "+key, func() error {
				r := c.client.Local(t.Context(), c.Address(t, id), key)
				if r.Status != 200 && r.Status != 404 || r.Value != want[key] {
					return fmt.Errorf("/local/: %v", r)
				}
				return nil
			})
		}
	}
}

var repairedSeries = regexp.MustCompile(`(?m)^ringkv_replica_repaired_records_total\{.*\} (\d+)$`)

// repairedRecords returns how many records the running nodes have repaired.
func (c *Cluster) repairedRecords(t *testing.T) (sum int) {
	t.Helper()
	for _, id := range c.Nodes() {
		series := repairedSeries.FindAllStringSubmatch(c.awaitOK(t, "GET", id, "/metrics", "").Text, -1)
		if len(series) == 0 {
			t.Fatalf("the metrics of %s don't count repairs", id)
		}
		for _, m := range series {
			n, _ := strconv.Atoi(m[1]) // the pattern admits only digits
			sum += n
		}
	}
	return sum
}

// overwriteUntilBallotsAreDropped PUTs imported keys until all nodes have stored them without the import's ballot. That
// takes a write fence, which a node raises only for a ballot that is a minute old. keys gets the new values.
func (c *Cluster) overwriteUntilBallotsAreDropped(t *testing.T, keys load.KeySet, imported time.Time) {
	t.Helper()
	round := 0
	overwrite := func() (ballots int) {
		round++
		for key := range keys {
			keys[key] = fmt.Sprint("PUT ", round)
		}
		c.store(t, "g1", keys)
		c.awaitReplicas(t, keys, keys)
		for _, id := range c.Nodes() {
			segment := read(t, last(t, c.NodeData(id)))
			for key := range keys {
				at := bytes.LastIndex(segment, []byte(strconv.Quote(key)))
				line, _, _ := bytes.Cut(segment[max(at, 0):], []byte("\n"))
				if at < 0 || bytes.Contains(line, []byte(`"ballot"`)) {
					ballots++
				}
			}
		}
		return ballots
	}
	if overwrite() == 0 {
		t.Fatal("the first PUTs keep no ballots, so there are none to drop")
	}
	load.Eventually(t, patience, "PUTs drop the ballots of the import", func() error {
		if age := time.Since(imported); age < time.Minute {
			return fmt.Errorf("they are only %v old", age)
		}
		if ballots := overwrite(); ballots > 0 {
			return fmt.Errorf("%d records still have one", ballots)
		}
		return nil
	})
}
