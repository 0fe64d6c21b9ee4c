package changecmd

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/rollout"
	"ringkv/integration/harness/tier"
)

// What the three machines of a fleet have had.
const (
	nobodyReached = "[[old] [old] [old]]"
	allChanged    = "[[old new] [old new] [old new]]"
)

// takenBack has what they have had if a good value was taken back after no, one and two waves.
var takenBack = []string{nobodyReached, "[[old new old] [old] [old]]", "[[old new old] [old new old] [old new old]]"}

func TestABadValueStopsItself(t *testing.T) {
	clitest.WithCluster(t, clitest.RolloutCluster, func(t *testing.T, c clitest.Cluster) {
		f := clitest.NewFleet(c)
		before := c.Expect(0, "", "export")
		f.ExpectRollout(3, `web-1 fails with the change: the check "http" is critical: "refused\x1b[2J"`, "bad")
		f.ExpectHad("[[old bad old] [old] [old]]")
		if after := c.Expect(0, "", "export"); after != before {
			t.Errorf("the keys have changed from\n%sto\n%s", before, after)
		}
		f.Reset()
		f.ExpectRollout(3, "rolled back in wave 1, on 1 of 3 machines: all machines", "bad", "-tolerate=3")
		f.Reset()
		f.ExpectRollout(0, "2 of 2 keys changed", "new", "-hold=40s") // longer than a lease
		f.ExpectHad(allChanged)
		f.ExpectRollout(0, "up to date", "new")
		c.Expect(0, "it has passed all waves", "rollouts", "-ended")
	})
}

func TestARunningRolloutIsShownAndAborted(t *testing.T) {
	clitest.WithCluster(t, clitest.RolloutCluster, func(t *testing.T, c clitest.Cluster) {
		f := clitest.NewFleet(c)
		ended, jobSaid := make(chan int), ""
		go func() {
			var status int
			status, jobSaid = f.RollOut(t.Context(), "new", "-hold=1m", "-m", "4f2a91c")
			ended <- status
		}()
		time.Sleep(5500 * time.Millisecond)
		const sentence = "1 of 3 machines have it.\n  Waves begun: 1 of 2, with 1, 2 machines.\n  Keys: app/pool, app/second.\n" +
			"  Machines with the change: web-"
		c.Expect(0, "no record of a rollout", "rollouts", "-ended")
		c.Expect(0, sentence, "status")
		c.Expect(0, sentence, "rollouts")
		c.Expect(0, `"folder":"app/","service":"web","machines":3,"waves":[1,2],"reached":1`, "rollouts", "-json", "app")
		c.Expect(0, "no rollout", "rollouts", "other/")
		c.Expect(0, "has the value of a rollout", "readers", "-gateway", c.Address(t, "g2"), "app/pool")
		c.Expect(0, "old", "get", "app/pool")
		const warning = "a write to its keys ends that rollout"
		c.Expect(1, warning, "rm", "-r", "app/")
		if _, _, said := c.Ringkv("cp", "-r", "app/", "copy/"); strings.Contains(said, warning) {
			t.Errorf("a plan that only reads the keys of a rollout says:\n%s", said)
		}
		f.ExpectRollout(1, "another rollout is running", "newer")
		c.Expect(2, "name the rollout's folder", "rollouts", "-abort")
		c.Expect(0, "rolled back on 1 of 3", "rollouts", "-abort", "-m", "too\x1bslow", "app")
		if f.ExpectHad(takenBack[1]); <-ended != 3 {
			t.Error("an aborted apply doesn't exit with status 3")
		}
		const abort = `aborted by 127.0.0.2 for "too\x1bslow"`
		if !strings.Contains(jobSaid, abort) {
			t.Errorf("the aborted apply says:\n%s", jobSaid)
		}
		for _, want := range []string{abort, `begun by 127.0.0.2 for "4f2a91c"`, "reached 1 of 3 machines.\n  Keys: app/pool, app/second."} {
			c.Expect(0, want, "rollouts", "-ended", "-gateway", c.Address(t, "g2"), "app/")
		}
		if out := c.Expect(0, "", "rollouts", "-ended", "-q", "other/"); strings.Contains(out, "app/") {
			t.Errorf("the rollouts of another folder are:\n%s", out)
		}
		c.Expect(1, "no such rollout", "rollouts", "-abort", "app/")
		if out := c.Expect(0, "", "readers", "-gateway", c.Address(t, "g2"), "app/pool"); strings.Count(out, "newest") != 2 {
			t.Errorf("after the rollout, the readers are\n%s", out)
		}
	})
}

func TestRolloutsThatAreRefused(t *testing.T) {
	clitest.WithCluster(t, clitest.RolloutCluster, func(t *testing.T, c clitest.Cluster) {
		f := clitest.NewFleet(c)
		for _, flag := range []string{"-rollout=", "-waves=1", "-hold=1m", "-grace=1m", "-tolerate=1", "-consul=localhost"} {
			c.Expect(2, "needs the name of a service", "apply", "-yes", flag, f.Dir, "app/")
		}
		for _, flag := range []string{"-key-by-key", "-include-locked", "-waves=0", "-hold=0", "-grace=1s", "-tolerate=-1"} {
			f.ExpectRollout(2, strings.Split(flag, "=")[0], "new", flag)
		}
		f.ExpectRollout(1, "at most 2 MiB", strings.Repeat("x", 1<<20))
		f.ExpectRollout(1, "warns, which doesn't stop a rollout", "new", "-dry-run")
		f.ExpectRollout(1, "in 2 waves of 1, 2", "new", "-dry-run")
		type entries = []*api.ServiceEntry
		for text, edit := range map[string]func(http.Header, entries) entries{
			"Consul has no service web": func(http.Header, entries) entries { return nil },
			"no health check on web-3":  func(_ http.Header, e entries) entries { e[0].Checks[0].ServiceID = ""; return e },
			"no machine of web passes":  func(_ http.Header, e entries) entries { e[0].Checks[0].Status = "critical"; return e[:1] },
			"web-9 doesn't read":        func(_ http.Header, e entries) entries { e[0].Node.Node = "web-9"; return e },
			"ACLs hide checks": func(h http.Header, e entries) entries {
				h.Set("X-Consul-Results-Filtered-By-ACLs", "true")
				return e
			},
		} {
			f.Edit = edit
			f.ExpectRollout(1, text, "new")
		}
		f.ExpectHad(nobodyReached)

		f.Edit = func(_ http.Header, e entries) entries {
			return e[min(1, len(f.Values[0])-1):] // web-3 is gone once web-1 has the change
		}
		f.ExpectRollout(0, "web-3 drops out before its wave", "new")
		f.Reset()
		f.Edit = func(_ http.Header, e entries) entries { e[2].Checks[0].Status = "critical"; return e }
		f.ExpectRollout(0, "left out until the keys change: web-1", "new")
		f.ExpectHad(allChanged)
	})
}

// A faultTime is the moment just before one request of a rollout.
type faultTime struct {
	*clitest.Fleet
	interrupt func()
	request   *http.Request
	serve     func()
	later     *sync.WaitGroup
}

// A rolloutFault happens at a moment, and returns whether it must stop the rollout.
type rolloutFault struct {
	happen func(faultTime) (stops bool)
	// within is how soon after the fault all machines have the stored value again.
	within time.Duration
}

func restartAt(gateway string) rolloutFault {
	return rolloutFault{happen: func(m faultTime) bool {
		time.Sleep(20 * time.Millisecond) // in fake time, Kill would wait for the timeout of a list that has just begun
		m.Kill(m.T, gateway)
		m.later.Go(func() { time.Sleep(1500 * time.Millisecond); m.Start(m.T, gateway) })
		m.serve()
		return false
	}}
}

var rolloutFaults = map[string]rolloutFault{
	"the command is killed": {func(m faultTime) bool {
		m.Interfere(func(*http.Request, func()) {})
		m.interrupt()
		return true
	}, rollout.Lease + time.Second},
	"the command's gateway stays away": {func(m faultTime) bool {
		m.Interfere(func(r *http.Request, serve func()) {
			if clitest.IsForConsul(r) {
				serve()
			}
		})
		return true
	}, rollout.Lease + time.Second},
	"Ctrl-C": {func(m faultTime) bool { m.interrupt(); time.Sleep(time.Millisecond); return true }, time.Second},
	"Consul hangs": {func(m faultTime) bool {
		hang := func(r *http.Request, serve func()) {
			if clitest.IsForConsul(r) {
				<-r.Context().Done()
			} else {
				serve()
			}
		}
		m.Interfere(hang)
		hang(m.request, m.serve)
		return !runningRollout(m.Fleet).Passed
	}, 8 * time.Second},
	"somebody writes a planned key": {func(m faultTime) bool {
		m.Put("/kv/app/second", "", []byte("theirs"))
		m.serve()
		return true
	}, 3 * time.Second},
	"somebody aborts": {func(m faultTime) bool {
		defer m.serve()
		return m.Client.Do(m.T.Context(), "DELETE", m.Addr, "/rollouts/app/", nil).Status == http.StatusOK
	}, time.Second},
	"a response is lost":             {happen: func(m faultTime) bool { m.serve(); panic(http.ErrAbortHandler) }},
	"the command's gateway restarts": restartAt("g1"),
	"the machines' gateway restarts": restartAt("g2"),
}

func runningRollout(f *clitest.Fleet) rollout.Status {
	var all []rollout.Status
	if err := f.Client.Ask(f.T, f.Addr, "/rollouts", &all); err != nil {
		f.T.Error(err)
	}
	return append(all, rollout.Status{})[0]
}

// Each fault happens before each request of a rollout, from the first renewal on. The machines either all
// get the change once, or go back to the stored value in time. The exit status says which.
func TestFaultsAtEachMomentOfARollout(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	for name, fault := range rolloutFaults {
		t.Run(name, func(t *testing.T) {
			clitest.WithCluster(t, clitest.RolloutCluster, func(t *testing.T, c clitest.Cluster) {
				f, n := clitest.NewFleet(c), 1
				for ; rollOutWithFault(f, fault, n); n++ {
					f.Reset()
				}
				if n < 20 {
					t.Errorf("a rollout has only %d moments", n)
				}
			})
		})
	}
}

// rollOutWithFault reports whether the rollout has an nth moment.
func rollOutWithFault(f *clitest.Fleet, fault rolloutFault, n int) (happened bool) {
	ctx, interrupt := context.WithCancel(f.T.Context())
	defer interrupt()
	var later sync.WaitGroup
	var requests atomic.Int64
	var at, afterwards string
	var then rollout.Status
	stops := false
	f.Interfere(func(r *http.Request, serve func()) {
		if r.Method == http.MethodDelete || (requests.Load() == 0 && r.Method != http.MethodPut) ||
			requests.Add(1) != int64(n) {
			serve()
			return
		}
		later.Add(1)
		defer later.Done()
		happened, then = true, runningRollout(f)
		at = fmt.Sprintf("before request %d, %s %s, at %+v", n, r.Method, r.URL.Path, then.Progress)
		later.Go(func() { time.Sleep(fault.within); afterwards = f.Had() })
		committed := f.Client.Get(f.T.Context(), f.Addr, "app/pool").Value == "new"
		stops = fault.happen(faultTime{f, interrupt, r, serve, &later}) && !committed
	})
	status, printed := f.RollOut(ctx, "new")
	later.Wait()
	time.Sleep(time.Second)
	stored := f.Client.Get(f.T.Context(), f.Addr, "app/pool").Value
	waves, wavesThen := slices.Index(takenBack, afterwards), min(then.Reached, 2)
	ok := status == 0 && f.Had() == allChanged && stored == "new"
	if stops {
		most := wavesThen + 1 // the look that was under way at the fault may still begin one wave
		if strings.HasSuffix(f.T.Name(), "aborts") || (strings.HasSuffix(f.T.Name(), "hangs") && !strings.Contains(at, "PUT")) {
			most = wavesThen
		}
		ok = stored == "old" && afterwards == f.Had() && waves >= wavesThen && waves <= most &&
			(status == 3 || (status == 1 && (waves == 0 || strings.Contains(printed, "all waves have passed"))))
	}
	if !ok || runningRollout(f).ID != "" {
		f.T.Fatalf("%s: status %d, and %q is stored. After %v the machines have had %s, and in the end %s:\n%s", at,
			status, stored, fault.within, afterwards, f.Had(), printed)
	}
	return happened
}

// A proxy may take turns between a working Consul agent and a broken one.
func TestARolloutEndsIfEverySecondPollFails(t *testing.T) {
	clitest.WithCluster(t, clitest.RolloutCluster, func(t *testing.T, c clitest.Cluster) {
		f := clitest.NewFleet(c)
		var polls atomic.Int64
		f.Edit = func(h http.Header, entries []*api.ServiceEntry) []*api.ServiceEntry {
			if polls.Add(1)%2 == 0 {
				h.Set("X-Consul-Results-Filtered-By-ACLs", "true")
			}
			return entries
		}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		if status, printed := f.RollOut(ctx, "bad"); status != 3 || ctx.Err() != nil {
			t.Errorf("status %d, %v: %s", status, ctx.Err(), printed)
		}
	})
}

func TestAMachineWithAWrongIndexDoesNotSpin(t *testing.T) {
	clitest.WithCluster(t, clitest.RolloutCluster, func(t *testing.T, c clitest.Cluster) {
		c.Expect(0, "", "put", "app/pool", "old")
		kv, queries := c.ConsulClient(t, "http://"+c.Address(t, "g1")+"/as/web-1").KV(), 0
		for began, index := time.Now(), uint64(0); time.Since(began) < time.Second && queries < 20; queries++ {
			_, meta, err := kv.Get("app/pool", &api.QueryOptions{WaitIndex: index + 1})
			if err != nil {
				t.Fatal(err)
			}
			index = meta.LastIndex
		}
		if queries > 6 {
			t.Errorf("%d queries were answered within a second", queries)
		}
	})
}
