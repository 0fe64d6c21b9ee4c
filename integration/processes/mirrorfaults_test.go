//go:build integration && linux

package processes

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// Two mirrors, their gateways and the link are killed in random order, while the source commits transactions.
func TestAMirrorOutlastsKills(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	rng := newRandom(t)
	p := newMirrorPair(t, NewCluster(t, Options{Gateways: 2}), Options{Gateways: 3})
	writers, reader := startLedgerWriters(t, p.source), startLedgerReader(t, p.target.Address(t, "g3"))
	mirrors := []*subprocess.Process{startForTest(t, p.mirror(t, "g1")), startForTest(t, p.mirror(t, "g2"))}

	// A fault begins, and returns what ends it.
	type fault struct {
		name  string
		begin func() (end func())
	}
	killGateway := func(c *Cluster, name string) func() func() {
		return func() func() {
			c.Kill(t, name)
			return func() { c.Start(t, name) }
		}
	}
	killMirror := func(i int) func() func() {
		return func() func() {
			expectRunning(t, mirrors[i])
			killAndWait(t, mirrors[i])
			return func() { mirrors[i] = startForTest(t, mirrors[i].Command) }
		}
	}
	faults := []fault{
		{"the first mirror", killMirror(0)},
		{"the second mirror", killMirror(1)},
		{"the first mirror's gateway", killGateway(p.target, "g1")},
		{"the second mirror's gateway", killGateway(p.target, "g2")},
		{"the source's gateway", killGateway(p.source, "g1")},
		{"the link", func() func() {
			p.link.cut()
			return func() { p.link.connect(t) }
		}},
	}
	for range *rounds {
		for _, first := range rng.Perm(len(faults)) {
			writers.awaitMore(t)
			var ends []func()
			for _, i := range slices.Compact([]int{first, rng.IntN(len(faults))}) {
				t.Logf("%s kill %s", time.Now().Format(time.StampMilli), faults[i].name)
				ends = append(ends, faults[i].begin())
			}
			writers.awaitMore(t)
			for _, end := range ends {
				end()
			}
			reader.await(t, writers.awaitMore(t))
		}
	}

	// The standby takes over from a frozen mirror, which then wakes up with old batches.
	frozen := awaitOneActive(t, mirrors)
	writers.awaitMore(t)
	if err := frozen.Freeze(t.Context()); err != nil {
		t.Fatal(err)
	}
	reader.await(t, writers.awaitMore(t))
	if err := frozen.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	if awaitOneActive(t, mirrors) == frozen {
		t.Error("the mirror that was frozen doesn't stand by")
	}

	counts := writers.awaitMore(t)
	writers.stop()
	t.Logf("the copy had %d states, up to the counts %v", reader.await(t, counts), counts)
	load.Eventually(t, patience, "the copy equals the source", func() error {
		return p.source.appKeys(t).Differences(p.target.appKeys(t))
	})
	expectRunning(t, mirrors...)
}

func expectRunning(t *testing.T, mirrors ...*subprocess.Process) {
	t.Helper()
	for _, mirror := range mirrors {
		select {
		case <-mirror.Ended():
			t.Fatalf("%s has exited: %s", mirror.Name, lastLogLine(mirror))
		default:
		}
	}
}

// awaitOneActive waits until one of two mirrors copies and the other stands by. It returns the one that copies.
func awaitOneActive(t *testing.T, mirrors []*subprocess.Process) (active *subprocess.Process) {
	t.Helper()
	load.Eventually(t, patience, "one mirror stands by", func() error {
		expectRunning(t, mirrors...)
		says := []string{lastLogLine(mirrors[0]), lastLogLine(mirrors[1])}
		for i := range mirrors {
			if strings.Contains(says[i], "is up to date") && strings.Contains(says[1-i], "standing by") {
				active = mirrors[i]
				return nil
			}
		}
		return fmt.Errorf("they say %q", says)
	})
	return active
}

// A running mirror stops when its source seems to have lost the keys, and so does its restart. The copy stays as it was.
func TestAMirrorErasesNothing(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	const readAll = `key_prefix "app/" { policy = "read" }`
	for _, c := range []struct {
		name, reason string
		needsToken   bool
		harm         func(t *testing.T, p mirrorPair, token string)
	}{
		{"the folder is deleted", "the source has lost 100 of the 100 keys", false, func(t *testing.T, p mirrorPair, _ string) {
			p.source.awaitOK(t, "PUT", "g1", "/v1/txn", `[{"KV":{"Verb":"delete-tree","Key":"app/"}}]`)
		}},
		{"the disks are wiped", "it was rebuilt", false, func(t *testing.T, p mirrorPair, _ string) {
			p.source.loseAllNodes(t)
		}},
		// It has as many keys as before, so only its ID gives it away.
		{"the cluster is rebuilt", "it was rebuilt", false, func(t *testing.T, p mirrorPair, _ string) {
			rebuilt := NewCluster(t, oneNode)
			rebuilt.store(t, "g1", load.NumberedKeys("app/", 100, "a default"))
			p.link.cut()
			p.link.server = rebuilt.Address(t, "g1")
			p.link.connect(t)
		}},
		// It hides 11 keys, which -max-delete would allow.
		{"the token hides keys", "the token can't read all keys", true, func(t *testing.T, p mirrorPair, token string) {
			p.source.changeRules(t, token, readAll, readAll+` key_prefix "app/1" { policy = "deny" }`)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			var source *Cluster
			var token string
			if c.needsToken {
				source = newGuarded(t, "loopback", oneNode)
				token = source.Consul.Grant(readAll).SecretID
			} else {
				source = NewCluster(t, oneNode)
			}
			p := newMirrorPair(t, source, oneNode)
			source.fillApp(t, 100)
			want, command := source.appKeys(t), p.mirror(t, "g1")
			command.Env = []string{"RINGKV_FROM_TOKEN=" + token}
			mirror := startForTest(t, command)
			awaitOutput(t, mirror, "Keys: 100")

			c.harm(t, p, token)
			expectStop(t, mirror, c.reason)
			t.Log(lastLogLine(mirror))
			for range 10 {
				expectStop(t, startForTest(t, command), "the source")
			}
			if err := want.Differences(p.target.appKeys(t)); err != nil {
				t.Errorf("the copy has changed: %v", err)
			}
		})
	}
}

// A mirror resumes at its cursor, even if the source's gateway has restarted too.
func TestARestartOfAMirrorCopiesNothingAgain(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	const keys, maxBytes = 10_000, 10_000
	p := newMirrorPair(t, NewCluster(t, oneNode), oneNode)
	p.source.fillApp(t, keys)
	filled := time.Now()
	mirror := startForTest(t, p.mirror(t, "g1"))
	awaitOutput(t, mirror, fmt.Sprint("Keys: ", keys))
	if first := p.link.bytes.Load(); first < 10*maxBytes {
		t.Fatalf("the link has counted only %d bytes for the first copy", first)
	}
	// The source repeats the keys that have changed within this time before the cursor, since writes can arrive late.
	const repeatedTime = 15 * time.Second
	p.awaitCheckpointAfter(t, filled.Add(repeatedTime))
	for _, restartsGateway := range []bool{false, true} {
		p.awaitCheckpoint(t)
		killAndWait(t, mirror)
		if restartsGateway {
			p.source.restart(t, "g1")
			p.source.WaitWhole(t)
		}
		missed := fmt.Sprint("written meanwhile, ", restartsGateway)
		p.source.store(t, "g1", load.KeySet{"app/0": missed})
		before := p.link.bytes.Load()
		mirror = startForTest(t, mirror.Command)
		awaitOutput(t, mirror, fmt.Sprint("Keys: ", keys))
		cost := p.link.bytes.Load() - before
		t.Logf("a restart (with the source's gateway: %v) costs %d bytes", restartsGateway, cost)
		if cost >= maxBytes {
			t.Errorf("want under %d bytes", maxBytes)
		}
		p.target.holds(t, "app/0", missed)
	}
}

// The first datacenter is cut off, commits some more, and dies with its Consul. promote says what the copy has.
func TestPromoteAfterALostDatacenter(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	p := newMirrorPair(t, NewCluster(t, Options{Gateways: 2}), Options{})
	writers, mirror := startLedgerWriters(t, p.source), startForTest(t, p.mirror(t, "g1"))
	writers.awaitMore(t)
	covered := time.Now()
	p.awaitCheckpoint(t)
	writers.awaitMore(t)
	p.link.cut()
	writers.awaitMore(t)
	lost := writers.awaitMore(t)
	p.source.Kill(t, slices.Concat(p.source.Nodes(), p.source.Gateways())...)
	p.source.Consul.Kill()
	writers.stop()

	said, err := p.target.ringkv(t, "g1", "promote", "app/")
	if err != nil {
		t.Fatal(err)
	}
	t.Log(said)
	counts, err := countLedgers(p.target.appKeys(t))
	if err != nil {
		t.Errorf("the copy has a transaction in part: %v", err)
	}
	p.target.store(t, "g1", load.KeySet{"app/new": "written after the failover"})
	expectStop(t, mirror, "is promoted")

	// The text has whole seconds. A repeated command changes nothing, and its JSON has the exact time.
	var exact struct{ Time time.Time }
	again, err := p.target.ringkv(t, "g1", "promote", "-json", "app/")
	if err != nil || json.Unmarshal([]byte(again), &exact) != nil {
		t.Fatalf("promote -json prints %q: %v", again, err)
	}
	if !strings.Contains(said, exact.Time.UTC().Format(time.DateTime)) || exact.Time.Before(covered) {
		t.Errorf("promote prints %q and then %v, want one time after %v", said, exact.Time, covered)
	}
	if err := counts.reach(writers.ackedBefore(exact.Time)); err != nil {
		t.Errorf("the copy lacks writes from before %v: %v", exact.Time, err)
	}
	if counts.reach(lost) == nil {
		t.Error("the copy has all writes, so any time would have been true")
	}
}
