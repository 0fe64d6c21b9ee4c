package inprocess_test

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/oracle"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

var (
	seeds = flag.Uint64("seeds", 2, "how `many` seeds TestFoldersMoveWhileThingsBreak runs")
	from  = flag.Uint64("from", 1, "the first `seed`")
)

var movingFolders = []string{"app/", "jobs/"}

const (
	movesPerSeed = 6
	movesClients = 6
	// At one time, a folder has a key of each client, and two that all share.
	keysPerFolder = movesClients + 2
	// A key is replaced after so many operations, or writes of unknown outcome, so that oracle.CheckLinear can judge it.
	maxOps     = oracle.MaxLinearOps - 2*movesClients
	maxUnknown = 4
	// heldLock is held by one session during all moves.
	heldLock = "jobs/lock"
)

// Folders move between Consul and ringkv while programs die and links break. Each key stays linearizable, a lock keeps
// its holder, each move finishes once all is mended, and the last owner has the values.
//
// A seed decides the moves, the faults and each client's choices, but not the order of goroutines. So a seed that has
// failed may need -count to fail again.
func TestFoldersMoveWhileThingsBreak(t *testing.T) {
	tier.CI(t)
	for seed := *from; seed < *from+*seeds; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Cleanup(func() {
				if t.Failed() {
					t.Logf("seed %d has failed: go test ./integration/inprocess -run TestFoldersMove -from %[1]d -seeds 1", seed)
				}
			})
			var ops []oracle.Op
			options := inprocess.Options{Gateways: 2, GatewayArgs: []string{"-from-consul", "*"}}
			inprocess.Test(t, options, func(t *testing.T, c *inprocess.Cluster) { ops = playMoves(t, c, seed) })
			// Only outside of fake time does a long search reach its timeout.
			if err := oracle.CheckLinear(ops, time.Minute); err != nil {
				t.Error(err)
			}
		})
	}
}

// A migration is a cluster whose folders move, and what its clients know.
type migration struct {
	*inprocess.Cluster
	t       *testing.T
	history *oracle.History
	http    *http.Client
	owners  map[string]string // "consul" or "ringkv", by folder

	holder, rival string // sessions

	mu   sync.Mutex  // guards keys and their counts
	keys []*movedKey // those in use
}

type movedKey struct {
	folder, name string
	ops, unknown int
}

// playMoves plays one seed, and returns what the clients saw.
func playMoves(t *testing.T, c *inprocess.Cluster, seed uint64) []oracle.Op {
	m := &migration{Cluster: c, t: t, history: oracle.NewHistory(nil), owners: map[string]string{},
		http: &http.Client{Transport: &http.Transport{DialContext: c.DialContext}}}
	for _, folder := range movingFolders {
		m.owners[folder] = "consul"
		for i := range keysPerFolder {
			m.keys = append(m.keys, &movedKey{folder: folder, name: fmt.Sprint(folder, i)})
		}
	}
	m.makeLarge(movingFolders[seed%2])
	m.holder, m.rival = m.newSession(), m.newSession()
	if ok, _, err := m.kv("g1").Acquire(&api.KVPair{Key: heldLock, Session: m.holder}, nil); !ok {
		t.Fatal("the lock can't be acquired:", err)
	}

	var running sync.WaitGroup
	var done atomic.Bool
	stop := func() { done.Store(true); running.Wait() }
	defer stop()
	for id := range movesClients {
		cl := &movesClient{migration: m, id: id, kv: m.kv(c.Gateways()[id%2]),
			random: rand.New(rand.NewPCG(seed, uint64(1+id))), seen: map[string]*api.KVPair{}}
		running.Go(func() {
			for !done.Load() {
				time.Sleep(between(cl.random, 0, 150*time.Millisecond))
				cl.step()
			}
		})
	}
	plan := rand.New(rand.NewPCG(seed, 0))
	for range movesPerSeed {
		time.Sleep(between(plan, 500*time.Millisecond, 1500*time.Millisecond))
		m.moveInTrouble(plan)
	}
	time.Sleep(time.Second)
	stop()

	c.WaitWhole(t)
	m.checkProgress()
	m.readAll()
	m.handLockOver()
	return m.history.Ops()
}

// makeLarge adds so many keys to a folder that its final passes compare only the keys that have changed.
func (m *migration) makeLarge(folder string) {
	for batch := range 16 {
		var ops api.KVTxnOps
		for i := range 64 {
			ops = append(ops, &api.KVTxnOp{Verb: api.KVSet, Key: fmt.Sprint(folder, "filler/", batch, "/", i)})
		}
		if ok, _, _, err := m.kv("g1").Txn(ops, nil); !ok {
			m.t.Fatal("the folder can't be filled:", err)
		}
	}
}

func pick[T any](random *rand.Rand, all []T) T { return all[random.IntN(len(all))] }

func between(random *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(random.Int64N(int64(most-least)))
}

// note logs an event with the time of the history.
func (m *migration) note(format string, args ...any) {
	m.t.Helper()
	m.t.Logf("%v: %s", time.Duration(m.history.Now()).Round(time.Millisecond), fmt.Sprintf(format, args...))
}

func (m *migration) kv(gateway string) *api.KV {
	return m.ConsulClient(m.t, m.Address(m.t, gateway)).KV()
}

func (m *migration) newSession() string {
	sessions := m.ConsulClient(m.t, m.Address(m.t, "g1")).Session()
	id, _, err := sessions.CreateNoChecks(&api.SessionEntry{LockDelay: time.Millisecond}, nil)
	if err != nil {
		m.t.Fatal(err)
	}
	return id
}

// A moveFault is something that breaks, and how it is mended.
type moveFault struct {
	name        string
	begin, mend func()
}

func (m *migration) kill(name string) moveFault {
	return moveFault{"kill " + name, func() { m.Kill(m.t, name) }, func() { m.Start(m.t, name) }}
}

// links is the fault "cut" or "hold" of all links from some machines to others.
func (m *migration) links(verb string, from, to []string) moveFault {
	each := func(do func(t testing.TB, from, to string)) func() {
		return func() {
			for _, a := range from {
				for _, b := range to {
					if a != b {
						do(m.t, a, b)
					}
				}
			}
		}
	}
	breakLink := m.Hold
	if verb == "cut" {
		breakLink = m.Cut
	}
	return moveFault{fmt.Sprint(verb, " ", from, " to ", to), each(breakLink), each(m.Heal)}
}

func (m *migration) drawFault(plan *rand.Rand) moveFault {
	gateways, nodes, consul := m.Gateways(), m.Nodes(), []string{"consul"}
	g, n, all := []string{pick(plan, gateways)}, []string{pick(plan, nodes)}, slices.Concat(nodes, gateways)
	return pick(plan, []moveFault{
		m.kill(g[0]), m.kill(g[0]), m.kill(n[0]), m.kill(n[0]),
		m.links("cut", g, consul), m.links("cut", g, nodes), m.links("cut", n, consul), m.links("cut", all, n),
		m.links("hold", g, consul), m.links("hold", g, nodes), // requests arrive late
		m.links("hold", consul, g), m.links("hold", nodes, g), // responses do
		m.links("hold", g, n), m.links("hold", n, all), m.links("hold", n, consul),
	})
}

// moveInTrouble moves a folder to the other store. Up to two things break just before or during the first attempt, and
// meanwhile a second operator may try the same move. Once all is mended, the move must succeed.
func (m *migration) moveInTrouble(plan *rand.Rand) {
	folder, gateways := pick(plan, movingFolders), m.Gateways()
	to := map[string]string{"consul": "ringkv", "ringkv": "consul"}[m.owners[folder]]
	first, hold := plan.IntN(len(gateways)), pick(plan, []string{"1s", "2s", "5s"})
	query := url.Values{"folder": {folder}, "to": {to}, "hold": {hold}}

	type event struct {
		at time.Duration
		do func()
	}
	var operators sync.WaitGroup
	defer operators.Wait()
	attempt := func(gateway string) func() {
		return func() { operators.Go(func() { _ = m.move(gateway, query) }) } // it may fail
	}
	const start = 200 * time.Millisecond
	events := []event{{start, attempt(gateways[first])}}
	// A move reaches its switch after about 0.6 s, or 1.7 s if it is a release. Its first pass takes milliseconds.
	length := map[string]time.Duration{"ringkv": 600 * time.Millisecond, "consul": 1700 * time.Millisecond}[to]
	var planned []string
	add := func(f moveFault, at, end time.Duration) {
		if !slices.Contains(planned, f.name) { // nothing dies twice
			planned = append(planned, f.name)
			events = append(events, event{at, func() { m.note("%s", f.name); f.begin() }},
				event{end, func() { m.note("the end of: %s", f.name); f.mend() }})
		}
	}
	if to == "ringkv" && plan.IntN(2) == 0 { // the other gateway's writes reach Consul after the switch
		add(m.links("hold", []string{gateways[1-first]}, []string{"consul"}), start, start+2*length)
	}
	for range 1 + plan.IntN(2) - len(planned) {
		at := pick(plan, []time.Duration{between(plan, 0, start+length), between(plan, start, start+30*time.Millisecond)})
		add(m.drawFault(plan), at, at+between(plan, 100*time.Millisecond, 4*time.Second))
	}
	if at := between(plan, start, 3*time.Second); plan.IntN(2) == 0 {
		events = append(events, event{at, attempt(gateways[1-first])})
	}
	slices.SortFunc(events, func(a, b event) int { return cmp.Compare(a.at, b.at) })
	began := time.Now()
	for _, e := range events {
		time.Sleep(time.Until(began.Add(e.at)))
		e.do()
	}
	operators.Wait()

	gateway := pick(plan, gateways)
	load.Eventually(m.t, time.Minute, folder+" moves to "+to, func() error {
		err := m.move(gateway, query)
		if err == nil {
			return nil
		}
		// A write of unknown outcome that reaches ringkv after a release is an obstacle to the next adoption.
		if to == "ringkv" && strings.Contains(err.Error(), "-replace") {
			query.Set("replace", "")
		}
		time.Sleep(time.Second)
		return err
	})
	m.owners[folder] = to
}

// move sends the requests of ringkv adopt or ringkv release: the plan, and then the move.
func (m *migration) move(gateway string, query url.Values) (err error) {
	m.note("%s moves %s to %s", gateway, query.Get("folder"), query.Get("to"))
	defer func() { m.note("the move of %s ends with %v", gateway, err) }()
	ctx, cancel := context.WithTimeout(m.t.Context(), time.Minute)
	defer cancel()
	for _, more := range []string{"&plan&obstacles", ""} {
		to := "http://" + m.Address(m.t, gateway) + "/folders?" + query.Encode() + more
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, to, nil)
		if err != nil {
			return err
		}
		resp, err := m.http.Do(req)
		if err != nil {
			if ctx.Err() != nil {
				m.t.Errorf("a move at %s hangs: %v", gateway, err)
			}
			return err
		}
		body, err := io.ReadAll(resp.Body)
		if err = errors.Join(err, resp.Body.Close()); err != nil {
			return err
		} else if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("%d %s", resp.StatusCode, strings.TrimSpace(string(body)))
		}
	}
	return nil
}

// A movesClient sends one request after the other to one gateway, and repeats none.
type movesClient struct {
	*migration
	id, writes int
	kv         *api.KV
	random     *rand.Rand
	seen       map[string]*api.KVPair // its last read of each key; nil if the key was absent
}

func (c *movesClient) step() {
	i := pick(c.random, []int{c.id, c.id, movesClients, movesClients + 1})
	k := c.use(c.random.IntN(len(movingFolders))*keysPerFolder + i)
	writes := c.writes
	switch n := c.random.IntN(20); {
	case n < 6:
		c.get(k, nil)
	case n < 7 && c.seen[k.name] != nil:
		c.get(k, &api.QueryOptions{WaitIndex: c.seen[k.name].ModifyIndex, WaitTime: 500 * time.Millisecond})
	case n < 9:
		c.list(k, pick(c.random, []string{k.folder, ""})) // all keys may be in both stores
	case n < 12:
		c.put(k)
	case n < 14:
		c.putInTransaction(k)
	case n < 17:
		c.get(k, nil)
		c.cas(c.count(k))
	case n < 18:
		op := c.history.Begin(c.id, oracle.Delete, k.name, "")
		_, err := c.kv.Delete(k.name, nil)
		c.endWrite(k, op, err, false)
	default:
		c.contend()
	}
	// On a shared key, other writes explain away a slow write that is lost. On its own key, the client sees the loss.
	if i == c.id && c.writes != writes {
		c.get(c.count(k), nil)
	}
}

// use returns the i-th key that is in use, and counts an operation on it.
func (m *migration) use(i int) *movedKey {
	m.mu.Lock()
	defer m.mu.Unlock()
	if k := m.keys[i]; k.ops >= maxOps || k.unknown >= maxUnknown {
		m.keys[i] = &movedKey{folder: k.folder, name: k.name + "+"}
	}
	m.keys[i].ops++
	return m.keys[i]
}

// count counts a further operation on a key.
func (m *migration) count(k *movedKey) *movedKey {
	m.mu.Lock()
	defer m.mu.Unlock()
	k.ops++
	return k
}

func (c *movesClient) newValue() string {
	c.writes++
	return fmt.Sprintf("write %d of client %d", c.writes, c.id)
}

func endRead(op oracle.Running, pair *api.KVPair, err error) {
	switch {
	case err != nil:
		op.End(oracle.Failed, oracle.Answer{Detail: err.Error()})
	case pair == nil:
		op.End(oracle.OK, oracle.Answer{})
	default:
		op.End(oracle.OK, oracle.Answer{Value: string(pair.Value), Found: true})
	}
}

// endWrite notes the end of a write. matched is the answer to a compare-and-set.
func (m *migration) endWrite(k *movedKey, op oracle.Running, err error, matched bool) {
	switch {
	case err == nil:
		op.End(oracle.OK, oracle.Answer{Found: matched})
	case errors.Is(err, syscall.ECONNREFUSED): // nothing was sent
		op.End(oracle.Failed, oracle.Answer{Detail: err.Error()})
	default:
		op.End(oracle.Unknown, oracle.Answer{Detail: err.Error()})
		m.mu.Lock()
		defer m.mu.Unlock()
		k.unknown++
	}
}

func (c *movesClient) get(k *movedKey, options *api.QueryOptions) {
	op := c.history.Begin(c.id, oracle.Get, k.name, "")
	pair, _, err := c.kv.Get(k.name, options)
	if endRead(op, pair, err); err == nil {
		c.seen[k.name] = pair
	}
}

// list reads a key as a part of a list.
func (c *movesClient) list(k *movedKey, prefix string) {
	op := c.history.Begin(c.id, oracle.Get, k.name, "")
	pairs, _, err := c.kv.List(prefix, nil)
	byName := map[string]*api.KVPair{}
	for _, pair := range pairs {
		byName[pair.Key] = pair
	}
	if endRead(op, byName[k.name], err); err == nil && strings.HasPrefix(heldLock, prefix) {
		c.checkHolder(byName[heldLock])
	}
}

func (c *movesClient) put(k *movedKey) {
	value := c.newValue()
	op := c.history.Begin(c.id, oracle.Put, k.name, value)
	_, err := c.kv.Put(&api.KVPair{Key: k.name, Value: []byte(value)}, nil)
	c.endWrite(k, op, err, false)
}

// putInTransaction writes as the lock's holder would, if the key is in the lock's folder.
func (c *movesClient) putInTransaction(k *movedKey) {
	value := c.newValue()
	ops := api.KVTxnOps{{Verb: api.KVSet, Key: k.name, Value: []byte(value)}}
	if strings.HasPrefix(heldLock, k.folder) {
		ops = slices.Insert(ops, 0, &api.KVTxnOp{Verb: api.KVCheckSession, Key: heldLock, Session: c.holder})
	}
	op := c.history.Begin(c.id, oracle.Put, k.name, value)
	ok, resp, _, err := c.kv.Txn(ops, nil)
	if c.endWrite(k, op, err, false); err == nil && !ok {
		c.t.Errorf("a transaction on %s is rolled back: %s", k.name, resp.Errors[0].What)
	}
}

// cas replaces what the client has last read.
func (c *movesClient) cas(k *movedKey) {
	pair, last := &api.KVPair{Key: k.name, Value: []byte(c.newValue())}, c.seen[k.name]
	wanted := ""
	if last != nil {
		pair.ModifyIndex, wanted = last.ModifyIndex, string(last.Value)
	}
	op := c.history.BeginCas(c.id, k.name, string(pair.Value), wanted, last == nil)
	matched, _, err := c.kv.CAS(pair, nil)
	if err == nil && !matched && last != nil {
		// A move gives a value a new index, so this refusal says nothing about the value. It still must have no effect.
		op.End(oracle.Failed, oracle.Answer{Detail: "the key has another index"})
		return
	}
	c.endWrite(k, op, err, matched)
}

// contend tries to take the lock from its holder.
func (c *movesClient) contend() {
	if ok, _, _ := c.kv.Acquire(&api.KVPair{Key: heldLock, Session: c.rival}, nil); ok {
		c.t.Errorf("at %v, the lock gets a second holder", time.Duration(c.history.Now()))
	}
	if pair, _, err := c.kv.Get(heldLock, nil); err == nil {
		c.checkHolder(pair)
	}
}

func (m *migration) checkHolder(pair *api.KVPair) {
	if pair == nil || pair.Session != m.holder {
		m.t.Errorf("at %v, the lock is %+v, want the holder %s", time.Duration(m.history.Now()), pair, m.holder)
	}
}

// checkProgress fails a run in which too little has succeeded to tell anything.
func (m *migration) checkProgress() {
	succeeded := map[oracle.Kind]int{}
	ops := m.history.Ops()
	for _, op := range ops {
		if op.Outcome == oracle.OK {
			succeeded[op.Kind]++
		}
	}
	m.note("of %d operations, these have succeeded: %v", len(ops), succeeded)
	for _, kind := range []oracle.Kind{oracle.Get, oracle.Put, oracle.Cas, oracle.Delete} {
		if succeeded[kind] < 10 {
			m.t.Errorf("only %d operations of the kind %v have succeeded", succeeded[kind], kind)
		}
	}
}

// readAll checks each folder's owner, and adds reads of all keys to the history: through each gateway, and at that owner.
func (m *migration) readAll() {
	var report struct {
		Folders map[string]struct{ In string }
		Move    any
	}
	if err := m.Client.Ask(m.t, m.Address(m.t, "g1"), "/folders", &report); err != nil || report.Move != nil {
		m.t.Errorf("the folders are %+v (%v), want no move", report, err)
	}
	var names []string
	for _, op := range m.history.Ops() {
		names = append(names, op.Key)
	}
	slices.Sort(names)
	names = slices.Compact(names)
	for folder, owner := range m.owners {
		entry, found := report.Folders[folder]
		if !found {
			entry = report.Folders[""]
		}
		if entry.In != owner {
			m.t.Errorf("%s is in %q, want %s", folder, entry.In, owner)
		}
		store := map[string]string{"consul": inprocess.ConsulAddress, "ringkv": m.Address(m.t, "n1")}[owner]
		for _, kv := range []*api.KV{m.kv("g1"), m.kv("g2"), m.ConsulClient(m.t, store).KV()} {
			for _, name := range names {
				if !strings.HasPrefix(name, folder) {
					continue
				}
				op := m.history.Begin(movesClients, oracle.Get, name, "")
				pair, _, err := kv.Get(name, nil)
				if endRead(op, pair, err); err != nil {
					m.t.Errorf("the cluster is whole again, and %s can't be read: %v", name, err)
				}
			}
		}
	}
}

// handLockOver ends the holder's session. The store that has the lock by now must free it.
func (m *migration) handLockOver() {
	kv := m.kv("g2")
	pair, _, err := kv.Get(heldLock, nil)
	if err == nil {
		m.checkHolder(pair)
		_, err = m.ConsulClient(m.t, inprocess.ConsulAddress).Session().Destroy(m.holder, nil)
	}
	if err != nil {
		m.t.Fatal(err)
	}
	load.Eventually(m.t, 30*time.Second, "the rival acquires the lock", func() error {
		if ok, _, err := kv.Acquire(&api.KVPair{Key: heldLock, Session: m.rival}, nil); !ok {
			return errors.Join(errors.New("it is refused"), err)
		}
		return nil
	})
}
