package mirrorcmd

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/harness/tier"
)

// This file has the orders of events that random faults seldom produce.

// withRunningMirror calls body with one mirror, which reads from g1 and is up to date.
func withRunningMirror(t *testing.T, body func(*mirrorWorld)) {
	withMirrorWorld(t, true, func(w *mirrorWorld) {
		w.addMirror(0)
		w.AwaitEqual("app/")
		body(w)
	})
}

func TestAMirrorFindsAWriteFromALateClock(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRunningMirror(t, func(w *mirrorWorld) {
		time.Sleep(20 * time.Second)
		w.model.put(w.gateways[0], "app/static0", w.model.newValue())
		w.AwaitEqual("app/")
		w.killMirrors()
		if w.model.put(w.behind, "app/late", w.model.newValue()) != outcomeCommitted {
			w.T.Fatal("the write has failed")
		}
		time.Sleep(time.Second)
		w.addMirror(0)
		w.expectEqualCopy()
	})
}

func TestAMirrorFindsWritesThatArriveLate(t *testing.T) {
	tier.CI(t)
	withRunningMirror(t, func(w *mirrorWorld) {
		before := w.Source.Keys("app/")
		release := w.delayWrites("app/new", "app/static0")
		time.Sleep(23 * time.Second)
		w.killMirrors()
		release()
		time.Sleep(antiEntropyTime) // otherwise the feed of a node that gets them later might name them
		after := w.Source.Keys("app/")
		if after["app/new"] == "" || after["app/static0"] == before["app/static0"] {
			w.T.Fatal("the writes haven't arrived")
		}
		w.Mirror(0, "up to date", "-once", "app/")
		w.Target.ExpectKeys("app/", after)
		expectRepaired(w.Regions, "app/", 2)
	})
}

// In each case only n1 has some writes for a while. They reach a quorum while no mirror runs, long after their timestamps.
func TestAMirrorFindsWritesThatTakeEffectLate(t *testing.T) {
	tier.Verify(t)
	tier.SkipUnderRace(t)
	const beyondMargin = 30 * time.Second // a catch-up reads younger writes in any case
	var keys []string
	for i := range 8 {
		keys = append(keys, fmt.Sprint("app/late/", i))
	}
	for name, play := range map[string]func(*mirrorWorld){
		"the node names them in its feed": func(w *mirrorWorld) { w.writeToOneNode("n1", keys...) },
		"the node is unreachable": func(w *mirrorWorld) {
			w.Source.Cut(w.T, "g1", "n1")
			w.writeToOneNode("n1", keys...)
		},
		"the node is dead": func(w *mirrorWorld) {
			w.Source.Cut(w.T, "g1", "n1")
			w.writeToOneNode("n1", keys...)
			w.killNode("n1")
		},
		"the node restarts, and stays cut off from the others": func(w *mirrorWorld) {
			w.Source.Cut(w.T, "g1", "n1")
			w.writeToOneNode("n1", keys...)
			w.Source.Restart(w.T, "n1")
			w.Source.Heal(w.T, "g1", "n1")
			time.Sleep(2 * time.Minute)
		},
		"the node is dead during a scan": func(w *mirrorWorld) {
			w.killMirrors()
			w.writeToOneNode("n1", keys...)
			w.killNode("n1")
			time.Sleep(beyondMargin)
			w.Source.SetInterceptor(withoutHistory)
			w.addMirror(0)
			time.Sleep(5 * time.Second)
			w.Source.SetInterceptor(nil)
		},
		"only history names them": func(w *mirrorWorld) {
			w.killMirrors()
			w.writeToOneNode("n1", keys...)
			time.Sleep(beyondMargin)
			w.addMirror(0)
		},
		"the node is unreachable during the catch-up": func(w *mirrorWorld) {
			w.killMirrors()
			w.Source.Cut(w.T, "g1", "n1")
			w.writeToOneNode("n1", keys...)
			time.Sleep(beyondMargin)
			w.addMirror(0)
		},
		"the node is slow during the catch-up": func(w *mirrorWorld) {
			w.killMirrors()
			w.writeToOneNode("n1", keys...)
			time.Sleep(beyondMargin)
			w.Source.Hold(w.T, "n1", "g1")
			w.addMirror(0)
			time.Sleep(3 * time.Second)
			w.Source.Heal(w.T, "n1", "g1")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRunningMirror(t, func(w *mirrorWorld) {
				w.setNodeLinks(w.Source.Cut, "n1", "n2", "n3", "g2")
				play(w)
				if r := w.Source.Client.Local(w.T.Context(), w.Source.Address(w.T, "n1"), keys[0]); r.Status == http.StatusNotFound {
					w.T.Fatal("the write hasn't reached n1")
				}
				time.Sleep(time.Minute)
				w.killMirrors()
				w.healSource()
				time.Sleep(antiEntropyTime)
				w.addMirror(0)
				w.expectEqualCopy()
			})
		})
	}
}

// The node that had the write is back, and has spread it. Another one is down when the mirror catches up.
func TestAMirrorFindsALateWriteWhileAnotherNodeIsDown(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRunningMirror(t, func(w *mirrorWorld) {
		w.setNodeLinks(w.Source.Cut, "n1", "n2", "n3", "g1", "g2")
		w.writeToOneNode("n1", "app/late")
		time.Sleep(time.Minute)
		w.killMirrors()
		w.healSource()
		time.Sleep(antiEntropyTime)
		w.killNode("n2")
		time.Sleep(20 * time.Second)
		w.addMirror(0)
		w.expectEqualCopy()
	})
}

// A pass over the feeds reads its keys at different moments, and here a transaction often commits between them.
func TestAMirrorCopiesWholeTransactionsUnderLoad(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRunningMirror(t, func(w *mirrorWorld) {
		var clients sync.WaitGroup
		for i := range 4 {
			random := rand.New(rand.NewPCG(uint64(i), 0))
			clients.Go(func() {
				for range 60 {
					w.model.transact(w.gateways[i%2], random, i)
					time.Sleep(time.Duration(random.IntN(20_000)) * time.Microsecond)
				}
			})
		}
		clients.Wait()
		w.expectEqualCopy()
	})
}

// A key of the first page changes while the stream is broken. No feed names it to the stream that sends the other pages.
func TestAResumedCatchUpFindsChangesOfEarlierPages(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withMirrorWorld(t, true, func(w *mirrorWorld) {
		for i := range 4 {
			w.model.put(w.gateways[0], fmt.Sprint("app/large", i), strings.Repeat("x", 600<<10))
		}
		w.Target.SetInterceptor(nil) // the model's client reads no response of this size
		var isBroken atomic.Bool
		w.Source.SetInterceptor(func(rw http.ResponseWriter, r *http.Request, gateway http.Handler) {
			if isBroken.Load() {
				gateway.ServeHTTP(rw, r)
				return
			}
			r.Header.Del("Accept-Encoding")
			hasPage := false
			gateway.ServeHTTP(clitest.EditedResponse{ResponseWriter: rw, Edit: func(p []byte) []byte {
				if hasPage {
					time.Sleep(time.Second)
					w.model.put(w.gateways[0], "app/large0", "changed")
					isBroken.Store(true)
					panic(http.ErrAbortHandler)
				}
				hasPage = bytes.Contains(p, []byte(`"up_to"`))
				return p
			}}, r)
		})
		w.addMirror(0)
		w.Await("the stream to break", isBroken.Load)
		w.AwaitEqual("app/")
		expectRepaired(w.Regions, "app/", 0)
	})
}
