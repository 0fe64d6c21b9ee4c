package consulkv

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/integration/harness/replay"
	"ringkv/integration/harness/tier"
)

// springRound is longer than a round of Spring's watch in which each folder waits for all of its 55 seconds.
const springRound = 4 * time.Minute

// startSpring runs an application until stop is called, and returns after its first round.
func startSpring(t *testing.T, c *pipeClient) (app *replay.Spring, refreshed chan map[string]string, stop func()) {
	app, refreshed = &replay.Spring{Client: &c.Client, URL: "http://x"}, make(chan map[string]string, 100)
	if err := app.Load(t.Context()); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var watching sync.WaitGroup
	watching.Go(func() {
		if err := app.Watch(ctx, func(values map[string]string) { refreshed <- values }); err != nil {
			t.Error(err)
		}
	})
	time.Sleep(springRound)
	return app, refreshed, func() { cancel(); watching.Wait() }
}

func TestSpringSeesAChangeWithinTwoSeconds(t *testing.T) {
	tier.CI(t)
	for _, folder := range replay.SpringFolders {
		inBubble(t, func(t *testing.T, c *pipeClient) {
			key := folder + "colour"
			c.do("PUT", key, "first")
			_, refreshed, stop := startSpring(t, c)
			defer stop()
			// The changes come right after each other, which is the worst case, and then at all points of a round.
			var slowest time.Duration
			for i := range 80 {
				time.Sleep(time.Duration(max(i-10, 0)) * 900 * time.Millisecond)
				began := time.Now()
				c.do("PUT", key, strconv.Itoa(i))
				if values := <-refreshed; values[key] != strconv.Itoa(i) {
					t.Fatalf("after change %d, Spring has %v", i, values)
				}
				slowest = max(slowest, time.Since(began))
			}
			t.Logf("%s: %v at most", folder, slowest)
			if slowest > 2*time.Second {
				t.Errorf("Spring sees a change in %s after %v, want 2s at most", folder, slowest)
			}
		})
	}
}

func TestIdleSpringAsksOnceASecondAtMost(t *testing.T) {
	for _, key := range []string{"config/shop/colour", "other"} {
		inBubble(t, func(t *testing.T, c *pipeClient) {
			c.do("PUT", key, "first")
			app, refreshed, stop := startSpring(t, c)
			defer stop()
			const seconds = 600
			before := app.Requests.Load()
			time.Sleep(seconds * time.Second)
			requests := app.Requests.Load() - before
			t.Logf("with the key %s: %d requests in %d seconds", key, requests, seconds)
			if requests > seconds || len(refreshed) > 0 {
				t.Errorf("with the key %s: %d requests and %d refreshes in %d seconds", key, requests, len(refreshed), seconds)
			}
			c.do("PUT", "config/application/new", "value")
			if values := <-refreshed; values["config/application/new"] != "value" {
				t.Errorf("Spring has %v of a new folder", values)
			}
		})
	}
}

// Diplomat reads the index, and then waits only once. Other clients send the index of each response, however late.
func TestOnlyALateFirstIndexEndsAWaitEarly(t *testing.T) {
	inBubble(t, func(t *testing.T, c *pipeClient) {
		const path = "none/?recurse&wait=1m&index="
		for _, tt := range []struct {
			after time.Duration
			waits bool
		}{{0, true}, {promptSeconds * time.Second, true}, {7 * time.Second, false}, {24 * time.Hour, false}} {
			first := c.do("GET", "none/?recurse", "")
			time.Sleep(tt.after)
			second := c.do("GET", path+first.index, "")
			if second.status != http.StatusNotFound || (second.took >= time.Minute) != tt.waits {
				t.Errorf("after %v, the first index gets %+v, want it to wait: %v", tt.after, second, tt.waits)
			}
			time.Sleep(time.Hour)
			if third := c.do("GET", path+second.index, ""); third.took < time.Minute || third.index != second.index {
				t.Errorf("the second index %s gets %+v, want the same after a minute", second.index, third)
			}
		}
		ahead := firstEmptyIndex(time.Now().Add(2 * time.Second))
		if got := c.do("GET", fmt.Sprint(path, ahead), ""); got.took < time.Minute {
			t.Errorf("the first index of a gateway whose clock is ahead gets %+v", got)
		}
		if got := c.do("GET", path+c.do("GET", "none/", "").index, ""); got.took != briefWait {
			t.Errorf("the index of an absent key gets %+v, want a wait of %v", got, briefWait)
		}
		// A list with keys may have any even index, and the index after their deletion is no first one.
		deleted := c.do("GET", fmt.Sprint(path, uint64(firstEmpty+1)), "")
		if got := c.do("GET", path+deleted.index, ""); deleted.took != 0 || got.took < time.Minute {
			t.Errorf("a deletion gets %+v, and the next query %+v", deleted, got)
		}
	})
}

func TestNoIndexOfAnEmptyListMissesAKey(t *testing.T) {
	inBubble(t, func(t *testing.T, c *pipeClient) {
		for _, writeAfter := range []time.Duration{0, briefWait / 2} {
			now := time.Now()
			for _, index := range []uint64{1, firstEmptyIndex(now), firstEmptyIndex(now.Add(-time.Hour)), stillEmpty} {
				folder := fmt.Sprint(index, "-", writeAfter.Milliseconds(), "/")
				var writer sync.WaitGroup
				writer.Go(func() {
					time.Sleep(writeAfter)
					c.do("PUT", folder+"a", "1")
				})
				synctest.Wait()
				got := c.do("GET", fmt.Sprint(folder, "?recurse&index=", index), "")
				next, _ := strconv.ParseUint(got.index, 10, 64)
				if got.status != http.StatusOK || got.took > briefWait || next <= index {
					t.Errorf("index %d, with a key after %v, gets %+v", index, writeAfter, got)
				}
				writer.Wait()
			}
		}
	})
}
