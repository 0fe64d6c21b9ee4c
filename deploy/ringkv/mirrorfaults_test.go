package main

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"ringkv/integration/inprocess"
)

var mirrorSeeds = flag.Uint64("mirror-seeds", 2, "how `many` seeds TestAMirrorUnderRandomFaults runs")

// Each transaction gives all keys of one group its number, and replaces the group's marker by one with that number in its
// name. Meanwhile, two mirrors, both links and the target's gateway fail. A seed decides the faults, but not the order of
// goroutines.
func TestAMirrorUnderRandomFaults(t *testing.T) {
	for seed := range *mirrorSeeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withRegions(t, func(t *testing.T, r *regions) { playMirrorFaults(r, seed) })
		})
	}
}

const mirrorGroups = 4

func playMirrorFaults(r *regions, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 0))
	h := &mirrorHistory{r: r}
	for group := range mirrorGroups {
		h.write(group)
	}
	services := []*service{r.startMirror("app/"), r.startMirror("app/")}
	r.awaitEqual("app/")
	r.target.setInterceptor(unreliable(rand.New(rand.NewPCG(seed, 1))))
	for range 120 {
		h.write(random.IntN(mirrorGroups))
		switch fault := random.IntN(30); fault {
		case 0, 1, 2, 3:
			services[fault%2].stop()
			services[fault%2] = r.startMirror("app/")
		case 4, 5:
			r.source.cut()
		case 6:
			r.target.cut()
		case 7:
			r.target.Restart(r.t, "g1")
			r.target.WaitWhole(r.t)
		case 8:
			r.source.setInterceptor(withoutHistory)
		case 9:
			r.source.setInterceptor(nil)
		case 10, 11, 12, 13, 14, 15, 16, 17:
			r.source.heal()
			r.target.heal()
		}
		time.Sleep(time.Duration(random.IntN(400)) * time.Millisecond)
		h.check()
	}
	r.source.heal()
	r.target.heal()
	r.awaitEqual("app/")
	if h.advances < 5 {
		r.t.Errorf("the copy has advanced only %d times during the faults", h.advances)
	}

	// A promote beside mirrors that still run freezes the copy.
	r.target.setInterceptor(nil)
	h.write(0)
	r.target.expect(0, "is promoted", "promote", "app/")
	promoted := r.target.keys("app/")
	h.write(1)
	for _, s := range services {
		s.expectEnd("app/ is promoted")
	}
	h.check()
	r.target.expectKeys("app/", promoted)
}

// unreliable returns an interceptor that delays requests and loses responses.
func unreliable(random *rand.Rand) interceptor {
	var mu sync.Mutex // guards random
	return func(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
		mu.Lock()
		delay, isLost := time.Duration(random.IntN(300))*time.Millisecond, random.IntN(10) == 0
		mu.Unlock()
		time.Sleep(delay)
		if isLost {
			gateway.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}
		gateway.ServeHTTP(w, r)
	}
}

// A mirrorHistory writes transactions to the source, and checks the copy against them.
type mirrorHistory struct {
	r        *regions
	writes   []groupWrite // a transaction's number is its index
	written  [mirrorGroups]int
	copied   [mirrorGroups]int // the numbers that the target had at the last check
	advances int
}

type groupWrite struct {
	group        int
	acknowledged time.Time
}

func groupKeys(group, number int) inprocess.Keys {
	keys := inprocess.NumberedKeys(fmt.Sprint("app/", group, "/key"), 3, strconv.Itoa(number))
	keys[fmt.Sprint("app/", group, "/marker", number)] = strconv.Itoa(number)
	return keys
}

func (h *mirrorHistory) write(group int) {
	keys := groupKeys(group, len(h.writes))
	if len(h.writes) >= mirrorGroups {
		keys[fmt.Sprint("app/", group, "/marker", h.written[group])] = ""
	}
	h.r.source.store(keys)
	h.written[group] = len(h.writes)
	h.writes = append(h.writes, groupWrite{group, time.Now()})
}

// check fails the test unless the copy has whole transactions, no older ones than before, and all that its checkpoint claims.
func (h *mirrorHistory) check() {
	t := h.r.t
	claimed := h.r.target.checkpoint("app/").Time
	keys := h.r.target.keys("app/")
	var numbers [mirrorGroups]int
	for key, value := range keys {
		if group, _, isMarker := strings.Cut(strings.TrimPrefix(key, "app/"), "/marker"); isMarker {
			numbers[group[0]-'0'], _ = strconv.Atoi(value) // a wrong value fails below
		}
	}
	want := inprocess.Keys{}
	for group, number := range numbers {
		maps.Copy(want, groupKeys(group, number))
		if number < h.copied[group] {
			t.Fatalf("group %d has gone back from %d to %d", group, h.copied[group], number)
		}
	}
	if !maps.Equal(keys, want) {
		t.Fatalf("the copy has a part of a transaction: %v", keys)
	}
	for number, w := range h.writes {
		if w.acknowledged.Before(claimed) && numbers[w.group] < number {
			t.Fatalf("the copy of %v lacks transaction %d of %v", claimed, number, w.acknowledged)
		}
	}
	if numbers != h.copied {
		h.copied = numbers
		h.advances++
	}
}
