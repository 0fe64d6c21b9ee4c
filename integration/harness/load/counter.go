package load

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/hashring"
)

const enoughIncrements = 25

// Count has clients of all gateways increment one key. Each write is told whether it took effect, and what it is told is
// true. by is "cas", "If-Match", "both", or "both beside PUTs".
func Count(t testing.TB, c Target, clients int, by string) {
	k := startCounter(t, c, counterKey(clients, by), clients, by)
	k.await(t)
	k.finish(t)
}

// CountDuringJoin is Count with the one exception: a write that loses a race while its key moves to another node may
// end as unknown. The other keys have no such excuse, nor has any once the rebalance is over.
//
// join starts the node joiner. Unless untilWhole is set, the counting ends in the midst of the rebalance.
func CountDuringJoin(t testing.TB, c Target, joiner string, join func(), untilWhole bool) {
	client := NewClientOf(t, c)
	var members []hashring.Member
	for _, id := range append(c.Nodes(), joiner) {
		members = append(members, hashring.Member{ID: id, Weight: 1})
	}
	ring, err := hashring.New(members, c.Replicas())
	if err != nil {
		t.Fatal(err)
	}
	var counters []*counter
	for _, kind := range []struct {
		by    string
		moves bool
	}{{"both", true}, {"both beside PUTs", true}, {"both", false}, {"both beside PUTs", false}} {
		key := counterKey(3, kind.by)
		for slices.Contains(ring.Owners(key), joiner) != kind.moves {
			key += "-"
		}
		k := startCounter(t, c, key, 3, kind.by)
		k.moving.Store(kind.moves)
		counters = append(counters, k)
	}
	join()
	WaitRing(t, client, c, c.Nodes()...)
	for _, k := range counters {
		r := client.Do(t.Context(), "GET", k.gateway, "/ring/owners?key="+k.key, nil)
		if r.Status != 200 || strings.Contains(r.Text, strconv.Quote(joiner)) != k.moving.Load() {
			t.Errorf("%s should move: %v, but its replicas are %v", k.key, k.moving.Load(), r)
		}
	}
	if untilWhole {
		WaitWhole(t, client, c)
		for _, k := range counters {
			k.moving.Store(false)
		}
	}
	for _, k := range counters {
		k.await(t)
	}
	for _, k := range counters {
		k.finish(t)
	}
}

// A tally is the value of a counter. A plain PUT begins a new series, from 0.
type tally struct {
	Series, Count int
	Writer        string // is different in each attempt
}

type counter struct {
	client   *Client
	fakeTime bool
	key      string
	gateway  string
	ctx      context.Context // ends the clients, each after its current request
	stop     context.CancelFunc
	clients  *errgroup.Group
	moving   atomic.Bool // a write that begins now may end as unknown

	mu         sync.Mutex // guards what follows
	written    map[tally]bool
	unknown    map[tally]bool // writes that may or may not take effect
	read       map[tally]bool
	increments int
	conflicts  int
	refusals   int
}

func counterKey(clients int, by string) string {
	return fmt.Sprintf("counter/%d-%s", clients, strings.ReplaceAll(by, " ", "-"))
}

func startCounter(t testing.TB, c Target, key string, clients int, by string) *counter {
	k := &counter{client: NewClientOf(t, c), fakeTime: inFakeTime(c), key: key,
		gateway: c.Address(t, "g1"), written: map[tally]bool{},
		unknown: map[tally]bool{}, read: map[tally]bool{}}
	k.ctx, k.stop = context.WithCancel(t.Context())
	k.clients, k.ctx = errgroup.WithContext(k.ctx)
	t.Cleanup(func() { k.stop(); _ = k.clients.Wait() })
	if err := k.put(k.gateway, "/kv/", tally{}); err != nil {
		t.Fatal(err)
	}
	gateways := c.Gateways()
	for i := range clients {
		gateway := c.Address(t, gateways[i%len(gateways)])
		cas := by == "cas" || (by != "If-Match" && i%2 == 0)
		k.clients.Go(func() (err error) {
			for attempt := 0; err == nil && k.ctx.Err() == nil; attempt++ {
				k.awaitRound()
				err = k.increment(gateway, cas, fmt.Sprint(i, "/", attempt))
			}
			return err
		})
	}
	if strings.HasSuffix(by, "PUTs") {
		gateway := c.Address(t, gateways[len(gateways)-1])
		k.clients.Go(func() error { return k.reset(gateway) })
	}
	return k
}

// awaitRound has all clients begin their next attempt at the same moment of fake time. Without a pause, each second of
// it would take thousands of requests.
func (k *counter) awaitRound() {
	const round = 25 * time.Millisecond
	if k.fakeTime {
		time.Sleep(time.Until(time.Now().Truncate(round).Add(round)))
	}
}

// reset begins a new series by a plain PUT whenever it finds that the counter was incremented.
func (k *counter) reset(gateway string) error {
	for series := 1; k.ctx.Err() == nil; {
		k.awaitRound()
		now, _, err := k.get(gateway, false)
		if err == nil && now.Count > 0 {
			err = k.put(gateway, []string{"/kv/", "/v1/kv/"}[series%2], tally{Series: series})
			series++
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// send repeats a request that is refused without effect, as happens on a busy machine in real time.
// If it had an effect after all, the repetition conflicts with it, and finish notices.
func (k *counter) send(method, gateway, path string, value *tally, headers ...string) Reply {
	var body *string
	if value != nil {
		text, _ := json.Marshal(value) // numbers and a string always can be encoded
		body = new(string(text))
	}
	for end := time.Now().Add(waitLimit); ; {
		r := k.client.Do(context.WithoutCancel(k.ctx), method, gateway, path, body, headers...)
		refused := (r.Error == "overloaded" && r.Outcome == "none") ||
			(r.Status == 500 && isRefusal(r.Text))
		if !refused || k.fakeTime || time.Now().After(end) {
			return r
		}
		k.mu.Lock()
		k.refusals++
		k.mu.Unlock()
	}
}

// isRefusal reports whether an error of Consul's API says that overload kept a request from having
// any effect.
func isRefusal(text string) bool {
	return strings.Contains(text, "(overloaded)") && !strings.Contains(text, "a write may have happened")
}

// write sends a PUT. excused means that its outcome is unknown, and that the key was moving meanwhile.
func (k *counter) write(gateway, path string, value tally, headers ...string) (r Reply, excused bool) {
	moving := k.moving.Load()
	r = k.send("PUT", gateway, path, &value, headers...)
	unknown := r.Outcome == "unknown" ||
		(r.Status == 500 && strings.Contains(r.Text, "a write may have happened"))
	if !unknown || (!moving && !k.moving.Load()) {
		return r, false
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.unknown[value] = true
	return r, true
}

func (k *counter) put(gateway, route string, value tally) error {
	r, excused := k.write(gateway, route+k.key, value)
	if excused {
		return nil
	}
	if r.Status != 200 {
		return fmt.Errorf("PUT %s%s = %v", route, k.key, r)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.written[value] = true
	return nil
}

// get returns the value with its ModifyIndex, or else with its version.
func (k *counter) get(gateway string, index bool) (value tally, version string, err error) {
	path := "/kv/" + k.key
	if index {
		path = "/v1/kv/" + k.key
	}
	r := k.send("GET", gateway, path, nil)
	text, version := []byte(r.Value), r.Version
	var pairs []struct {
		Value       []byte
		ModifyIndex uint64
	}
	if index && json.Unmarshal([]byte(r.Text), &pairs) == nil && len(pairs) == 1 {
		text, version = pairs[0].Value, fmt.Sprint(pairs[0].ModifyIndex)
	}
	if r.Status != 200 || json.Unmarshal(text, &value) != nil {
		return tally{}, "", fmt.Errorf("GET %s = %v", path, r)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.read[value] = true
	return value, version, nil
}

// increment makes one attempt. Any answer but yes or no is an error, unless it is excused.
func (k *counter) increment(gateway string, cas bool, writer string) error {
	value, version, err := k.get(gateway, cas)
	if err != nil {
		return err
	}
	value.Count, value.Writer = value.Count+1, writer
	path, headers := "/kv/"+k.key, []string{`If-Match: "` + version + `"`}
	if cas {
		path, headers = "/v1/kv/"+k.key+"?cas="+version, nil
	}
	r, excused := k.write(gateway, path, value, headers...)
	k.mu.Lock()
	defer k.mu.Unlock()
	switch answer := strings.TrimSpace(r.Text); {
	case excused:
	case r.Status == 200 && (r.Success || answer == "true"):
		k.written[value] = true
		k.increments++
	case r.Status == 412, r.Status == 200 && answer == "false":
		k.conflicts++
	default:
		return fmt.Errorf("PUT %s %s = %v", path, headers, r)
	}
	return nil
}

// await returns after enough more increments, or when a client has failed.
func (k *counter) await(t testing.TB) {
	k.mu.Lock()
	increments := k.increments + enoughIncrements
	k.mu.Unlock()
	Eventually(t, waitLimit, k.key+" is incremented", func() error {
		k.mu.Lock()
		defer k.mu.Unlock()
		if k.increments < increments && k.ctx.Err() == nil {
			return fmt.Errorf("%d of %d increments", k.increments, increments)
		}
		return nil
	})
}

// finish stops the clients, and compares what they were told with what they have read.
func (k *counter) finish(t testing.TB) {
	k.stop()
	if err := k.clients.Wait(); err != nil {
		t.Error(err)
		return
	}
	last, _, err := k.get(k.gateway, false)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%s: %d increments, %d conflicts, %d plain PUTs, %d refusals, %d unknown", k.key, k.increments,
		k.conflicts, last.Series, k.refusals, len(k.unknown))
	for value := range k.read {
		if k.unknown[value] { // it took effect; if nobody has read it, nobody has built on it either
			k.written[value] = true
		}
		if !k.written[value] {
			t.Errorf("%s was %+v, whose writer was told that it had failed", k.key, value)
		}
	}
	acknowledged, highest := map[int]int{}, map[int]int{} // by series
	for value := range k.written {
		acknowledged[value.Series]++
		highest[value.Series] = max(highest[value.Series], value.Count)
	}
	for series, count := range highest {
		if acknowledged[series]-1 != count {
			t.Errorf("%s: %d increments of series %d count to %d", k.key,
				acknowledged[series]-1, series, count)
		}
	}
	newest := slices.Max(slices.Collect(maps.Keys(highest)))
	if k.unknown[tally{Series: last.Series}] { // its PUT may have taken effect after later ones
		newest = last.Series
	}
	if last.Series != newest || last.Count != highest[newest] {
		t.Errorf("%s ends as %+v, want series %d and count %d", k.key, last, newest, highest[newest])
	}
}
