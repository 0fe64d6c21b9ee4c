package simulation

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/oracle"
	"ringkv/node/store"
)

// A bank is what a run has if its users write several keys in one step. They take the place of the users
// of plain keys, also in the crowds that faults call for. Other files have their parts:
//
//	bankusers_test.go    the transactions
//	bankclient_test.go   requests and answers
//	bankstops_test.go    gateways that stop in the middle of a transaction
//	bankjudge_test.go    what the answers have to be
type bank struct {
	w      *world
	chance *rand.Rand // of mayStop
	// The keys of two folders. Those of accounts are made as they are opened.
	published, grouped []string

	mu      sync.Mutex // guards the rest
	writes  []*write   // by their IDs
	views   []*view
	stamps  []stamp
	latest  map[string]*view // of each folder, as a user has read it
	told    map[string]*view // of each folder, as its waiting client last saw it
	left    int              // operations that users may yet do
	stopped int              // gateways that mayStop has killed or frozen
	trap    *bankTrap        // nil for none
}

// No other key begins with the first letter of these folders. So each beginning of their names lists the
// same keys, and most are new to a gateway's cache.
const (
	accounts     = "accounts-of-the-bank/"
	publications = "publications-of-the-bank/"
	group        = "group-of-equal-keys/"
)

var bankFolders = []string{accounts, publications, group}

const (
	regulars       = 2
	bankOperations = 250 // of a run, before its last race
	cleanedWithin  = time.Minute
)

func newBank(waiting context.Context, w *world) *bank {
	b := &bank{w: w, chance: w.random("stops"), left: bankOperations,
		latest: map[string]*view{}, told: map[string]*view{}}
	slots := w.plan.slotsOfKeys()
	for i := range 5 {
		b.published = append(b.published, keyInSlot(fmt.Sprint(publications, i, "-%d"), slots[i%len(slots)]))
	}
	for i, slot := range slots {
		b.grouped = append(b.grouped, keyInSlot(fmt.Sprint(group, i, "-%d"), slot))
	}
	for _, folder := range bankFolders {
		w.lives.Go(func() { b.await(waiting, folder) })
		w.lives.Go(func() { b.follow(waiting, folder) })
	}
	return b
}

// visit lets one more user do an operation now and then, until done is closed. Others come in bursts, when
// much is broken.
func (b *bank) visit(user int, done <-chan struct{}) {
	rng := b.w.random(fmt.Sprint("regular ", user))
	for {
		select {
		case <-done:
			return
		case <-time.After(exponential(rng, time.Second)):
			b.operate(b.w.target(rng), rng)
		}
	}
}

// await repeats a blocking query. It takes another gateway after an error, and now and then.
func (b *bank) await(ctx context.Context, folder string) {
	rng := b.w.random("await " + folder)
	index := ""
	for sleep(ctx, min(exponential(rng, 100*time.Millisecond), time.Second/2)) == nil {
		t := pick(rng, b.w.gateways...).target()
		for stay := true; stay; stay = rng.IntN(16) > 0 {
			v := b.list(ctx, t, &view{folder: folder, oneMoment: true}, "/v1/kv/"+folder+"?recurse&index="+index)
			if v == nil {
				break
			}
			index = v.index
			b.mu.Lock()
			b.told[folder] = v
			b.mu.Unlock()
		}
	}
}

// awaitCleaning fails unless the nodes soon have nothing left of transactions.
func (w *world) awaitCleaning() {
	for end := time.Now().Add(cleanedWithin); w.leftover() != ""; time.Sleep(time.Second) {
		if time.Now().After(end) {
			w.fail("all has been well for %v, but %s", cleanedWithin, w.leftover())
			return
		}
	}
}

// leftover names a pending record, a live decision or a standing recursive delete that some node holds; empty if there is none.
func (w *world) leftover() (what string) {
	for _, n := range w.nodes {
		parts := n.look()
		if parts == nil {
			continue
		}
		if why := parts.standingDeletion(); why != "" {
			return n.name + " " + why
		}
		var keys []string
		for _, slot := range w.plan.slotsOfKeys() {
			if err := parts.store.Heads(slot, "", func(key string, _ store.Head) bool {
				keys = append(keys, key)
				return true
			}); err != nil {
				return fmt.Sprintf("%s can't name the keys of slot %d: %v", n.name, slot, err)
			}
		}
		for _, key := range keys {
			switch rec, _, _, err := parts.data.Local(key); {
			case err != nil:
				return fmt.Sprintf("%s can't read %q: %v", n.name, key, err)
			case !rec.Pending().IsZero():
				return fmt.Sprintf("%s holds %q as pending on %v", n.name, key, rec.Pending())
			case record.IsDecisionKey(key) && rec.Exists():
				return fmt.Sprintf("%s holds the decision %q", n.name, key)
			}
		}
	}
	return ""
}

// conclude lays ambushes where no other fault spoils them. Then it lets all users at the bank at once: every
// replica answers, so no write may end with an unknown outcome. In the end it reads the bank in every way.
func (b *bank) conclude() {
	w, rng := b.w, b.w.random("last race")
	for _, step := range []int{pending, deciding, deciding, storing, storing} {
		b.ambush(rng, step)
	}
	b.mu.Lock()
	first := len(b.writes)
	b.left = 4 * users
	b.mu.Unlock()
	var racing sync.WaitGroup
	for user := range users {
		own, t := fork(rng), w.gateways[user%len(w.gateways)].target()
		racing.Go(func() {
			for range 4 {
				time.Sleep(exponential(own, time.Millisecond))
				b.operate(t, own)
			}
		})
	}
	racing.Wait()
	for _, wr := range b.writes[first:] {
		if wr.outcome == oracle.Unknown && !wr.blind {
			w.fail("nothing but contention, and yet %v", wr)
		}
	}
	time.Sleep(toldWithin)
	for _, folder := range bankFolders {
		b.mu.Lock()
		told := b.told[folder]
		b.mu.Unlock()
		for _, g := range w.gateways {
			for _, v := range []*view{b.getTree(g.target(), folder), b.recurse(g.target(), folder, folder)} {
				if v == nil {
					w.fail("all is well again, but %s can't read %s", g.name, folder)
				} else if told == nil || !maps.Equal(told.values, v.values) {
					w.fail("a client waits for changes, and after %v it knows %v, but %v", toldWithin, told, v)
				}
			}
		}
		if b.readAt(w.gateways[0].target(), folder, time.Now().Add(-time.Second)) == nil &&
			w.plan.history == muchHistory && w.past.ahead <= maxSkew && len(w.ledger.losses) == 0 {
			w.fail("all is well again, but nobody knows what %s was a second ago", folder)
		}
	}
	w.awaitCleaning()
}

// A bankEffort is how much the banks of some runs did.
type bankEffort struct{ runs, committed, refused, unknown, views, past, stopped int }

func (e *bankEffort) add(b *bank) {
	e.runs, e.stopped = e.runs+1, e.stopped+b.stopped
	for _, wr := range b.writes {
		switch {
		case wr.blind:
		case wr.outcome == oracle.OK:
			e.committed++
		case wr.outcome == oracle.Unknown:
			e.unknown++
		case strings.HasPrefix(wr.detail, "409"):
			e.refused++
		}
	}
	for _, v := range b.views {
		if e.views++; v.past {
			e.past++
		}
	}
}
