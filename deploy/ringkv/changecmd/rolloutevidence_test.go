package changecmd

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/monitor/readers"
	"ringkv/hashring/base/poll"
	"ringkv/integration/harness/tier"
)

func withFleet(t *testing.T, body func(f *clitest.Fleet)) {
	clitest.WithCluster(t, clitest.RolloutCluster, func(_ *testing.T, c clitest.Cluster) { body(clitest.NewFleet(c)) })
}

// every calls do again and again until the test ends, with a pause in between.
func every(f *clitest.Fleet, pause time.Duration, do func(context.Context)) {
	var running sync.WaitGroup
	f.T.Cleanup(running.Wait)
	running.Go(func() {
		for ctx := f.T.Context(); ctx.Err() == nil; poll.Pause(ctx, pause) {
			do(ctx)
		}
	})
	time.Sleep(time.Second)
}

// follow watches app/second below a path until ctx is done, through both gateways in turn.
func follow(ctx context.Context, f *clitest.Fleet, path string, got func(value string, index uint64)) {
	for i, index := 0, uint64(0); ctx.Err() == nil; i++ {
		kv := f.ConsulClient(f.T, "http://"+f.Address(f.T, f.Gateways()[i%2])+path).KV()
		pair, meta, err := kv.Get("app/second", (&api.QueryOptions{WaitIndex: index}).WithContext(ctx))
		if err != nil {
			return
		}
		index = meta.LastIndex
		got(string(pair.Value), index)
	}
}

// setCheck lets edit change the check of each machine, which counts from 0, given the values that it has had.
func setCheck(f *clitest.Fleet, edit func(machine int, had []string, check *api.HealthCheck)) {
	f.Edit = func(_ http.Header, entries []*api.ServiceEntry) []*api.ServiceEntry {
		for i, had := range f.Values {
			edit(i, had, entries[len(entries)-1-i].Checks[0])
		}
		return entries
	}
}

// The machine's other client survives, and its check passes.
func TestRolloutOfAValueThatCrashesAClient(t *testing.T) {
	withFleet(t, func(f *clitest.Fleet) {
		every(f, 100*time.Millisecond, func(ctx context.Context) {
			ctx, crash := context.WithCancel(ctx)
			defer crash()
			follow(ctx, f, "/as/web-1", func(value string, _ uint64) {
				if value == "30\n" {
					time.AfterFunc(300*time.Millisecond, crash)
				}
			})
		})
		f.ExpectRollout(3, `web-1 has stopped reading since it got the change ("app/second")`, "30\n")
		f.ExpectHad("[[old 30\n old] [old] [old]]")
		f.ExpectRollout(0, "2 of 2 keys changed", "30")
	})
}

func TestRolloutOfAKeyThatOnlyOthersWatch(t *testing.T) {
	for name, path := range map[string]string{"key": "app/second?", "prefix": "app/sec?recurse&", "folder": "app?recurse&"} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, func(f *clitest.Fleet) {
				f.Edit = func(_ http.Header, e []*api.ServiceEntry) []*api.ServiceEntry { return slices.Delete(e, 1, 2) }
				f.Kill(f.T, "g1") // and with it the record of web-2, which lists the folder
				f.StopSecond()
				f.Start(f.T, "g1")
				f.WaitWhole(f.T)
				f.ExpectRollout(0, "2 of 2 keys changed", "unread")
				every(f, time.Second, func(ctx context.Context) { f.Client.Do(ctx, "GET", f.Addr, "/v1/kv/"+path+"index=1", nil) })
				f.ExpectRollout(3, "no machine of web reads app/second", "new")
				f.Expect(0, "unread", "get", "app/second")
				f.Expect(0, "", "rm", "app/second")
				f.ExpectRollout(map[string]int{"key": 3, "prefix": 3, "folder": 0}[name], "", "created")
			})
		})
	}
}

func TestRolloutWithAllDefaults(t *testing.T) {
	tier.SkipUnderRace(t)
	withFleet(t, func(f *clitest.Fleet) {
		f.Settings = nil
		f.ExpectRollout(3, "rolled back in wave 1, on 1 of 3 machines", "bad")
		f.ExpectHad("[[old bad old] [old] [old]]")
		f.Reset()
		f.ExpectRollout(0, "each held for 1m0s", "new")
		f.ExpectHad(allChanged)
	})
}

func TestRolloutWaitsForASlowCheck(t *testing.T) {
	withFleet(t, func(f *clitest.Fleet) {
		began, interval := time.Now(), time.Minute
		setCheck(f, func(_ int, _ []string, check *api.HealthCheck) {
			if check.Definition.IntervalDuration = interval; time.Since(began) < interval {
				check.Status = api.HealthPassing
			}
		})
		f.ExpectRollout(3, "runs every 1m0s, so its wave is held for longer", "bad")
		f.ExpectHad("[[old bad old] [old] [old]]")
		interval = 24 * time.Hour
		f.ExpectRollout(1, "no check of web on web-1 runs once an hour", "new")
	})
}

// A machine that has had a bad value stays broken.
func TestRetriesOfARolloutThatWasTakenBack(t *testing.T) {
	for _, status := range []string{api.HealthCritical, api.HealthWarning} {
		t.Run(status, func(t *testing.T) {
			withFleet(t, func(f *clitest.Fleet) {
				setCheck(f, func(_ int, had []string, check *api.HealthCheck) {
					if check.Status = api.HealthPassing; slices.Contains(had, "bad") || slices.Contains(had, "worse") {
						check.Status = status
					}
				})
				f.ExpectRollout(3, "still failing without the change: web-1", "bad")
				const again = "rolled back before, and these machines have failed since: web-1"
				f.ExpectRollout(1, again, "bad")
				f.ExpectRollout(0, "left out until the keys change: web-1", "new")
				f.ExpectRollout(1, again, "bad")
				f.ExpectRollout(3, "web-2 fails with the change", "worse")
				f.ExpectRollout(1, "too little of the service is left", "third")
				f.ExpectHad("[[old bad old new] [old new worse new] [old new]]")
			})
		})
	}
}

func TestARevertDuringARolloutFails(t *testing.T) {
	withHistory := clitest.RolloutCluster
	withHistory.NodeArgs = nil
	clitest.WithCluster(t, withHistory, func(_ *testing.T, c clitest.Cluster) {
		f := clitest.NewFleet(c)
		before, dir, ended := fmt.Sprint(time.Now().Unix()), f.T.TempDir(), make(chan int, 1)
		write := func(name, value string) {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(value), 0o600); err != nil {
				f.T.Fatal(err)
			}
		}
		var driver sync.WaitGroup
		defer driver.Wait()
		driver.Go(func() { status, _ := f.RollOut(f.T.Context(), "new", "-hold=1m"); ended <- status })
		time.Sleep(5500 * time.Millisecond)
		const advice = "ringkv rollouts -abort app/"
		write("other", "1")
		f.Expect(0, "", "apply", "-yes", dir, "app/")
		write("pool", "old")
		f.Expect(1, advice, "apply", "-yes", dir, "app/")
		f.Expect(1, advice, "apply", "-yes", "-rollout=web", dir, "app/")
		write("other", "2")
		f.Expect(1, advice, "apply", "-yes", dir, "app/")
		f.Expect(1, advice, "undo", "-yes", "-to", before, "app/pool")
		write("pool", "theirs")
		if f.Expect(0, "", "apply", "-yes", dir, "app/"); <-ended != 3 {
			f.T.Error("the rollout outlasts a write of its key")
		}
	})
}

// consul watch runs its handler for each new index.
func TestTheCommitOfARolloutKeepsAKeysIndex(t *testing.T) {
	withFleet(t, func(f *clitest.Fleet) {
		var last, runs atomic.Uint64
		every(f, time.Second, func(ctx context.Context) {
			follow(ctx, f, "/as/web-1", func(_ string, index uint64) {
				if last.Swap(index) != index {
					runs.Add(1)
				}
			})
		})
		f.ExpectRollout(0, "", "new")
		f.ExpectHad(allChanged)
		if f.Reset(); runs.Load() != 3 {
			f.T.Errorf("the handler has run %d times for 3 values", runs.Load())
		}
	})
}

// The folder is busy, all checks warn, clients poll or restart, and the last machine comes and goes before its wave.
func TestGoodRolloutsPassInARestlessFleet(t *testing.T) {
	tier.CI(t)
	withFleet(t, func(f *clitest.Fleet) {
		every(f, 300*time.Millisecond, func(ctx context.Context) { f.Client.Put(ctx, f.Addr, "app/time", time.Now().String()) })
		every(f, 3*time.Second, func(ctx context.Context) { f.Client.Do(ctx, "GET", f.Addr, "/as/web-4/v1/kv/app/pool", nil) })
		for i := range uint64(3) {
			rng := rand.New(rand.NewPCG(i, 0))
			every(f, time.Second, func(ctx context.Context) {
				ctx, cancel := context.WithTimeout(ctx, time.Duration(1500+rng.IntN(5000))*time.Millisecond)
				defer cancel()
				follow(ctx, f, fmt.Sprint("/as/web-", i+1), func(string, uint64) {})
			})
		}
		for round := range tier.UnderRace(4, 20) {
			began := time.Now()
			f.Edit = func(_ http.Header, e []*api.ServiceEntry) []*api.ServiceEntry {
				poller := &api.ServiceEntry{Node: &api.Node{Node: "web-4"}, Checks: e[0].Checks}
				if since := time.Since(began); round%4 > 0 && since > time.Second && since < 3*time.Second {
					if round%4 == 3 {
						return e
					}
					poller.Checks = append(poller.Checks, &api.HealthCheck{Status: api.HealthCritical,
						CheckID: []string{"serfHealth", api.NodeMaint}[round%2]})
				}
				return append(e, poller)
			}
			f.ExpectRollout(0, []string{"wave 3: web-4", "web-4 drops out"}[min(round%4, 1)], fmt.Sprint(round), "-grace=8s")
		}
	})
}

func TestTheReadsOfACheckAreNoEvidenceForARollout(t *testing.T) {
	withFleet(t, func(f *clitest.Fleet) {
		f.StopSecond()
		every(f, time.Second, func(ctx context.Context) {
			if r := f.Client.Do(ctx, "GET", f.Addr, "/as/web-2/check/v1/kv/app/pool?raw", nil); r.Err == nil && r.Text != "old" {
				f.T.Errorf("the check reads %v", r)
			}
		})
		f.ExpectRollout(1, "web-2 doesn't read the folder", "new")
	})
}

func TestARetryAfterARolloutHasDeregisteredAService(t *testing.T) {
	withFleet(t, func(f *clitest.Fleet) {
		f.Edit = func(_ http.Header, e []*api.ServiceEntry) []*api.ServiceEntry { return e[:4-min(2, len(f.Values[0]))] }
		f.ExpectRollout(3, "no longer registered", "new")
		f.Put("/kv/app/second", "", []byte("new")) // so the next plan is a part of the first
		f.ExpectRollout(1, "have failed since: web-1", "new")
		f.ExpectRollout(0, "1 of 1 key", "new", "-tolerate=1")
	})
}

// web-2 polls one planned key. Somebody reads the other one there while the machine waits for its wave.
func TestASingleReadBeforeItsWaveIsNoClientOfARollout(t *testing.T) {
	withFleet(t, func(f *clitest.Fleet) {
		read := func(ctx context.Context, key string) {
			f.Client.Do(ctx, "GET", f.Addr, "/as/web-2/v1/kv/app/"+key, nil)
		}
		f.StopSecond()
		time.Sleep(2 * readers.Linger)
		every(f, time.Second, func(ctx context.Context) { read(ctx, "pool") })
		for reads, status := range []int{0, 0, 3} {
			var operator sync.WaitGroup
			operator.Go(func() {
				for range reads {
					time.Sleep(4 * time.Second)
					read(f.T.Context(), "second")
				}
			})
			f.ExpectRollout(status, "", fmt.Sprint(reads), "-hold=10s")
			operator.Wait()
		}
	})
}
