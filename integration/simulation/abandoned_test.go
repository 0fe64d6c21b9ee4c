package simulation

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	api "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
)

// The steps of a transaction, as its messages show them.
const (
	noStep = iota
	preparing
	pending
	deciding
	storing
	cleaning
)

var stepNames = []string{preparing: "prepare", pending: "pending record", deciding: "decision",
	storing: "new value", cleaning: "deletion of the decision"}

func stepOf(req *wire.Request) int {
	switch decision, o := record.IsDecisionKey(req.Key), req.List.Deletions; {
	case o != nil && o.Step == wire.AnnounceDeletion:
		return pending
	case o != nil && o.Step == wire.CommitDeletion:
		return storing
	case req.Op == wire.OpPrepare:
		return preparing
	case req.Op != wire.OpAccept:
		return noStep
	case decision && req.Record.Deleted:
		return cleaning
	case decision:
		return deciding
	case req.Record.Pending().IsZero():
		return storing
	}
	return pending
}

// A death is the message of a transaction before which its gateway dies: the one of a step that has so
// many before it.
type death struct{ step, after int }

// TestAGatewayDiesAtEachStep kills the gateway of a transaction in a cluster that is otherwise well. Whoever
// comes next waits a second at most, the keys are all old or all new, and the nodes clean up.
func TestAGatewayDiesAtEachStep(t *testing.T) {
	tier.CI(t)
	t.Run("two keys", func(t *testing.T) {
		abandon(t, 2, func(a *abandonment) {
			for step, messages := range []int{preparing: 6, pending: 6, deciding: 3, storing: 6, cleaning: 3} {
				for after := range messages {
					for _, who := range []visitor{nobody, lister, nameLister, writer, transactor} {
						a.try(death{step, after}, who)
					}
				}
			}
		})
	})
	t.Run("most keys", func(t *testing.T) {
		abandon(t, record.MaxTransactionKeys, func(a *abandonment) {
			const half = replicas * record.MaxTransactionKeys / 2
			a.try(death{preparing, half}, writer)
			a.try(death{pending, 0}, lister)
			a.try(death{pending, half}, nobody)
			a.try(death{deciding, 0}, lister)
			a.try(death{storing, 0}, lister)
			a.try(death{storing, half}, nobody)
			a.try(death{cleaning, 0}, transactor)
		})
	})
}

// A visitor is who uses the keys of a transaction after its gateway has died.
type visitor struct {
	name string
	use  func(*abandonment)
}

var (
	nobody     = visitor{"nobody", func(*abandonment) {}}
	lister     = visitor{"a list", func(a *abandonment) { a.list() }}
	nameLister = visitor{"a list of names", (*abandonment).listNames}
	writer     = visitor{"a writer and reader", (*abandonment).readAndWrite}
	transactor = visitor{"a transaction", (*abandonment).transact}
)

// abandon runs a test on a folder of so many keys.
func abandon(t *testing.T, keys int, test func(*abandonment)) {
	synctest.Test(t, func(t *testing.T) {
		a := &abandonment{t: t, w: newCalmWorld()}
		defer a.w.open()()
		a.begin(keys)
		test(a)
	})
}

// newCalmWorld returns a world with right clocks, and quick networks and disks.
func newCalmWorld() *world {
	w := newWorld(1)
	w.plan = &plan{nodes: w.plan.nodes, first: w.plan.nodes, keys: w.plan.keys, slots: w.plan.slots,
		lag: time.Millisecond, sync: 200 * time.Microsecond, segment: 256 << 10, history: 1 << 30,
		timeout: 2 * time.Second, upkeep: 20 * time.Second, collect: 10 * time.Minute}
	return w
}

// An abandonment is a folder whose transactions go through the first gateway. Others use the second.
type abandonment struct {
	t     *testing.T
	w     *world
	keys  []string
	value string // that all keys have
	doing string

	mu    sync.Mutex // guards death
	death death
}

func (a *abandonment) begin(keys int) {
	for i := 0; len(a.keys) < keys; i++ {
		if key := fmt.Sprintf("folder/%07d", i); a.w.plan.has(slotOf(key)) {
			a.keys = append(a.keys, key)
		}
	}
	a.w.sends = func(m *machine, req *wire.Request) {
		a.mu.Lock()
		defer a.mu.Unlock()
		if m == &a.w.gateways[0].machine && a.death.step != noStep && stepOf(req) == a.death.step {
			if a.death.after--; a.death.after < 0 {
				a.death = death{}
				m.end()
			}
		}
	}
	a.w.start()
	a.w.converge(false)
	a.value = "first"
	if err := a.setAll(a.w.gateways[0].target(), a.value); err != nil {
		a.t.Fatal(err)
	}
}

func (a *abandonment) setAll(t *target, value string) error {
	_, err := t.co.Transact(t.by.ctx, coordinator.Transaction{Keys: a.keys, MaxBytes: 1 << 20,
		Decide: func(map[string]record.Record) (next []record.Record, _ error) {
			for _, key := range a.keys {
				next = append(next, record.Record{Key: key, Value: []byte(value)})
			}
			return next, nil
		}})
	return err
}

// try lets a gateway die in a transaction, and then somebody use its keys.
func (a *abandonment) try(d death, who visitor) {
	w, g, next := a.w, a.w.gateways[0], fmt.Sprint(a.w.serial())
	a.doing = fmt.Sprintf("the gateway dies before %s %d, and %s comes", stepNames[d.step], d.after+1, who.name)
	a.mu.Lock()
	a.death = d
	a.mu.Unlock()
	t := g.target()
	var dying sync.WaitGroup
	defer dying.Wait()
	dying.Go(func() { _ = a.setAll(t, next) }) // nobody hears of the result
	if sleep(t.by.ctx, time.Minute) == nil {
		a.t.Fatalf("%s: the transaction has no such message", a.doing)
	}
	began := time.Now()
	who.use(a)
	if waited := time.Since(began); waited > time.Second {
		a.t.Errorf("%s: that takes %v", a.doing, waited)
	}
	g.start()
	if time.Sleep(time.Second); len(w.failures) == 0 {
		w.awaitCleaning()
	}
	if len(w.failures) > 0 {
		a.t.Fatalf("%s: %s", a.doing, strings.Join(w.failures, "\n"))
	}
	committed := d.step == storing || d.step == cleaning || (d.step == deciding && d.after > replicas/2)
	open := d.step == deciding && d.after > 0 && !committed
	got := a.list()
	if (got == next && !committed && !open) || (got != next && (committed || got != a.value)) {
		a.t.Fatalf("%s: the keys had %q, the transaction %q, and now they have %q", a.doing, a.value, next, got)
	}
	a.value = got
	// An intent that reached one replica may still be there, because a read asks only two replicas. The next visitor
	// would then wait for two dead transactions in turn. A write of all keys ends such intents on all replicas.
	if err := a.setAll(g.target(), a.value); err != nil {
		a.t.Fatalf("%s: the next transaction fails: %v", a.doing, err)
	}
}

func (a *abandonment) request(method, path string, body []byte) []byte {
	answer := a.w.request(a.t.Context(), a.w.gateways[1].target(), method, path, body)
	if answer.Code != http.StatusOK {
		a.t.Fatalf("%s: %s %s is answered with %d %s", a.doing, method, path, answer.Code, answer.Body)
	}
	return answer.Body.Bytes()
}

// list returns the value that all keys have.
func (a *abandonment) list() string {
	var pairs api.KVPairs
	err := json.Unmarshal(a.request(http.MethodGet, "/v1/kv/folder/?recurse", nil), &pairs)
	if err != nil || len(pairs) != len(a.keys) {
		a.t.Fatalf("%s: a list has %d keys: %v", a.doing, len(pairs), err)
	}
	for _, p := range pairs {
		if string(p.Value) != string(pairs[0].Value) {
			a.t.Fatalf("%s: a list has both %q and %q", a.doing, pairs[0].Value, p.Value)
		}
	}
	return string(pairs[0].Value)
}

// listNames checks the versions in a list without values, which has no other reason to read a pending key.
func (a *abandonment) listNames() {
	t := a.w.gateways[1].target()
	page, err := t.co.List(t.by.ctx, "folder/", "", len(a.keys), coordinator.ReadOptions{})
	if err != nil || len(page.Keys) != len(a.keys) {
		a.t.Fatalf("%s: the list has %d keys: %v", a.doing, len(page.Keys), err)
	}
	for _, k := range page.Keys {
		if rec, err := t.co.Get(t.by.ctx, k.Key, coordinator.ReadOptions{}); err != nil || rec.Known() != k.Version {
			a.t.Fatalf("%s: %s is listed at %v, and read at %v: %v", a.doing, k.Key, k.Version, rec.Known(), err)
		}
	}
}

// readAndWrite writes the first key without a look at it. Then it gives that key the value of the last.
func (a *abandonment) readAndWrite() {
	first, last := "/v1/kv/"+a.keys[0], "/v1/kv/"+a.keys[len(a.keys)-1]
	a.request(http.MethodPut, first, []byte("blind"))
	a.request(http.MethodPut, first, a.request(http.MethodGet, last+"?raw", nil))
}

// transact changes the flags of the first and the last key, and keeps their values.
func (a *abandonment) transact() {
	t, keys := a.w.gateways[1].target(), []string{a.keys[0], a.keys[len(a.keys)-1]}
	if _, err := t.co.Transact(t.by.ctx, coordinator.Transaction{Keys: keys, MaxBytes: 1 << 20,
		Decide: func(held map[string]record.Record) (next []record.Record, _ error) {
			for _, key := range keys {
				next = append(next, record.Record{Key: key, Value: held[key].Value, Flags: 1})
			}
			return next, nil
		}}); err != nil {
		a.t.Fatalf("%s: %v", a.doing, err)
	}
}
