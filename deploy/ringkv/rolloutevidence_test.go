package main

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

	"ringkv/gateway/monitor/readers"
	"ringkv/hashring/base/poll"
	"ringkv/integration/harness/tier"
)

func withFleet(t *testing.T, body func(f *fleet)) {
	withCluster(t, rolloutCluster, func(_ *testing.T, c testCluster) { body(newFleet(c)) })
}

// every calls do again and again until the test ends, with a pause in between.
func (f *fleet) every(pause time.Duration, do func(context.Context)) {
	var running sync.WaitGroup
	f.t.Cleanup(running.Wait)
	running.Go(func() {
		for ctx := f.t.Context(); ctx.Err() == nil; poll.Pause(ctx, pause) {
			do(ctx)
		}
	})
	time.Sleep(time.Second)
}

// follow watches app/second below a path until ctx is done, through both gateways in turn.
func (f *fleet) follow(ctx context.Context, path string, got func(value string, index uint64)) {
	for i, index := 0, uint64(0); ctx.Err() == nil; i++ {
		kv := f.ConsulClient(f.t, "http://"+f.Address(f.t, f.Gateways()[i%2])+path).KV()
		pair, meta, err := kv.Get("app/second", (&api.QueryOptions{WaitIndex: index}).WithContext(ctx))
		if err != nil {
			return
		}
		index = meta.LastIndex
		got(string(pair.Value), index)
	}
}

// setCheck lets edit change the check of each machine, which counts from 0, given the values that it has had.
func (f *fleet) setCheck(edit func(machine int, had []string, check *api.HealthCheck)) {
	f.edit = func(_ http.Header, entries []*api.ServiceEntry) []*api.ServiceEntry {
		for i, had := range f.values {
			edit(i, had, entries[len(entries)-1-i].Checks[0])
		}
		return entries
	}
}

// The machine's other client survives, and its check passes.
func TestRolloutOfAValueThatCrashesAClient(t *testing.T) {
	withFleet(t, func(f *fleet) {
		f.every(100*time.Millisecond, func(ctx context.Context) {
			ctx, crash := context.WithCancel(ctx)
			defer crash()
			f.follow(ctx, "/as/web-1", func(value string, _ uint64) {
				if value == "30\n" {
					time.AfterFunc(300*time.Millisecond, crash)
				}
			})
		})
		f.expectRollout(3, `web-1 has stopped reading since it got the change ("app/second")`, "30\n")
		f.expectHad("[[old 30\n old] [old] [old]]")
		f.expectRollout(0, "2 of 2 keys changed", "30")
	})
}

func TestRolloutOfAKeyThatOnlyOthersWatch(t *testing.T) {
	for name, path := range map[string]string{"key": "app/second?", "prefix": "app/sec?recurse&", "folder": "app?recurse&"} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, func(f *fleet) {
				f.edit = func(_ http.Header, e []*api.ServiceEntry) []*api.ServiceEntry { return slices.Delete(e, 1, 2) }
				f.Kill(f.t, "g1") // and with it the record of web-2, which lists the folder
				f.stopSecond()
				f.Start(f.t, "g1")
				f.WaitWhole(f.t)
				f.expectRollout(0, "2 of 2 keys changed", "unread")
				f.every(time.Second, func(ctx context.Context) { f.Client.Do(ctx, "GET", f.addr, "/v1/kv/"+path+"index=1", nil) })
				f.expectRollout(3, "no machine of web reads app/second", "new")
				f.expect(0, "unread", "get", "app/second")
				f.expect(0, "", "rm", "app/second")
				f.expectRollout(map[string]int{"key": 3, "prefix": 3, "folder": 0}[name], "", "created")
			})
		})
	}
}

func TestRolloutWithAllDefaults(t *testing.T) {
	tier.SkipUnderRace(t)
	withFleet(t, func(f *fleet) {
		f.settings = nil
		f.expectRollout(3, "rolled back in wave 1, on 1 of 3 machines", "bad")
		f.expectHad("[[old bad old] [old] [old]]")
		f.reset()
		f.expectRollout(0, "each held for 1m0s", "new")
		f.expectHad(allChanged)
	})
}

func TestRolloutWaitsForASlowCheck(t *testing.T) {
	withFleet(t, func(f *fleet) {
		began, interval := time.Now(), time.Minute
		f.setCheck(func(_ int, _ []string, check *api.HealthCheck) {
			if check.Definition.IntervalDuration = interval; time.Since(began) < interval {
				check.Status = api.HealthPassing
			}
		})
		f.expectRollout(3, "runs every 1m0s, so its wave is held for longer", "bad")
		f.expectHad("[[old bad old] [old] [old]]")
		interval = 24 * time.Hour
		f.expectRollout(1, "no check of web on web-1 runs once an hour", "new")
	})
}

// A machine that has had a bad value stays broken.
func TestRetriesOfARolloutThatWasTakenBack(t *testing.T) {
	for _, status := range []string{api.HealthCritical, api.HealthWarning} {
		t.Run(status, func(t *testing.T) {
			withFleet(t, func(f *fleet) {
				f.setCheck(func(_ int, had []string, check *api.HealthCheck) {
					if check.Status = api.HealthPassing; slices.Contains(had, "bad") || slices.Contains(had, "worse") {
						check.Status = status
					}
				})
				f.expectRollout(3, "still failing without the change: web-1", "bad")
				const again = "rolled back before, and these machines have failed since: web-1"
				f.expectRollout(1, again, "bad")
				f.expectRollout(0, "left out until the keys change: web-1", "new")
				f.expectRollout(1, again, "bad")
				f.expectRollout(3, "web-2 fails with the change", "worse")
				f.expectRollout(1, "too little of the service is left", "third")
				f.expectHad("[[old bad old new] [old new worse new] [old new]]")
			})
		})
	}
}

func TestARevertDuringARolloutFails(t *testing.T) {
	withHistory := rolloutCluster
	withHistory.NodeArgs = nil
	withCluster(t, withHistory, func(_ *testing.T, c testCluster) {
		f := newFleet(c)
		before, dir, ended := fmt.Sprint(time.Now().Unix()), f.t.TempDir(), make(chan int, 1)
		write := func(name, value string) {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(value), 0o600); err != nil {
				f.t.Fatal(err)
			}
		}
		var driver sync.WaitGroup
		defer driver.Wait()
		driver.Go(func() { status, _ := f.rollOut(f.t.Context(), "new", "-hold=1m"); ended <- status })
		time.Sleep(5500 * time.Millisecond)
		const advice = "ringkv rollouts -abort app/"
		write("other", "1")
		f.expect(0, "", "apply", "-yes", dir, "app/")
		write("pool", "old")
		f.expect(1, advice, "apply", "-yes", dir, "app/")
		f.expect(1, advice, "apply", "-yes", "-rollout=web", dir, "app/")
		write("other", "2")
		f.expect(1, advice, "apply", "-yes", dir, "app/")
		f.expect(1, advice, "undo", "-yes", "-to", before, "app/pool")
		write("pool", "theirs")
		if f.expect(0, "", "apply", "-yes", dir, "app/"); <-ended != 3 {
			f.t.Error("the rollout outlasts a write of its key")
		}
	})
}

// consul watch runs its handler for each new index.
func TestTheCommitOfARolloutKeepsAKeysIndex(t *testing.T) {
	withFleet(t, func(f *fleet) {
		var last, runs atomic.Uint64
		f.every(time.Second, func(ctx context.Context) {
			f.follow(ctx, "/as/web-1", func(_ string, index uint64) {
				if last.Swap(index) != index {
					runs.Add(1)
				}
			})
		})
		f.expectRollout(0, "", "new")
		f.expectHad(allChanged)
		if f.reset(); runs.Load() != 3 {
			f.t.Errorf("the handler has run %d times for 3 values", runs.Load())
		}
	})
}

// The folder is busy, all checks warn, clients poll or restart, and the last machine comes and goes before its wave.
func TestGoodRolloutsPassInARestlessFleet(t *testing.T) {
	tier.CI(t)
	withFleet(t, func(f *fleet) {
		f.every(300*time.Millisecond, func(ctx context.Context) { f.Client.Put(ctx, f.addr, "app/time", time.Now().String()) })
		f.every(3*time.Second, func(ctx context.Context) { f.Client.Do(ctx, "GET", f.addr, "/as/web-4/v1/kv/app/pool", nil) })
		for i := range uint64(3) {
			rng := rand.New(rand.NewPCG(i, 0))
			f.every(time.Second, func(ctx context.Context) {
				ctx, cancel := context.WithTimeout(ctx, time.Duration(1500+rng.IntN(5000))*time.Millisecond)
				defer cancel()
				f.follow(ctx, fmt.Sprint("/as/web-", i+1), func(string, uint64) {})
			})
		}
		for round := range tier.UnderRace(4, 20) {
			began := time.Now()
			f.edit = func(_ http.Header, e []*api.ServiceEntry) []*api.ServiceEntry {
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
			f.expectRollout(0, []string{"wave 3: web-4", "web-4 drops out"}[min(round%4, 1)], fmt.Sprint(round), "-grace=8s")
		}
	})
}

func TestTheReadsOfACheckAreNoEvidenceForARollout(t *testing.T) {
	withFleet(t, func(f *fleet) {
		f.stopSecond()
		f.every(time.Second, func(ctx context.Context) {
			if r := f.Client.Do(ctx, "GET", f.addr, "/as/web-2/check/v1/kv/app/pool?raw", nil); r.Err == nil && r.Text != "old" {
				f.t.Errorf("the check reads %v", r)
			}
		})
		f.expectRollout(1, "web-2 doesn't read the folder", "new")
	})
}

func TestARetryAfterARolloutHasDeregisteredAService(t *testing.T) {
	withFleet(t, func(f *fleet) {
		f.edit = func(_ http.Header, e []*api.ServiceEntry) []*api.ServiceEntry { return e[:4-min(2, len(f.values[0]))] }
		f.expectRollout(3, "no longer registered", "new")
		f.put("/kv/app/second", "", []byte("new")) // so the next plan is a part of the first
		f.expectRollout(1, "have failed since: web-1", "new")
		f.expectRollout(0, "1 of 1 key", "new", "-tolerate=1")
	})
}

// web-2 polls one planned key. Somebody reads the other one there while the machine waits for its wave.
func TestASingleReadBeforeItsWaveIsNoClientOfARollout(t *testing.T) {
	withFleet(t, func(f *fleet) {
		read := func(ctx context.Context, key string) {
			f.Client.Do(ctx, "GET", f.addr, "/as/web-2/v1/kv/app/"+key, nil)
		}
		f.stopSecond()
		time.Sleep(2 * readers.Linger)
		f.every(time.Second, func(ctx context.Context) { read(ctx, "pool") })
		for reads, status := range []int{0, 0, 3} {
			var operator sync.WaitGroup
			operator.Go(func() {
				for range reads {
					time.Sleep(4 * time.Second)
					read(f.t.Context(), "second")
				}
			})
			f.expectRollout(status, "", fmt.Sprint(reads), "-hold=10s")
			operator.Wait()
		}
	})
}
