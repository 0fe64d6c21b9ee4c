package moves

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"ringkv/integration/harness/oracle"
	"ringkv/integration/harness/tier"
	"ringkv/integration/model/runner"
)

// This file adds locks. The value "v5@7" is v5, held by session 7. The end of a session is a write that no gateway
// guards: Consul frees its copy at once, and the nodes free theirs at any later time, whoever owns the folder. To
// clients it has to look like one compare-and-set, which comes in the end. So a lock is neither lost nor kept for ever,
// and one that was seen free doesn't come back.

const (
	compareHolder      rule = "a mover compares holders, and not only values"
	copyHolder         rule = "it writes a key with its holder"
	consulChecksHolder rule = "Consul refuses a holder that has ended"
	placeholderIsHeld  rule = "a placeholder has the holder, which the large value keeps"
	nodesFreeAnyCopy   rule = "nodes free a copy that arrives after its session has ended"
)

// A session acquires one key.
type session struct {
	ended   bool
	deletes bool // its end deletes the key
}

func holderOf(value string) string {
	_, holder, _ := strings.Cut(value, "@")
	return holder
}

func withHolder(value, holder string) string {
	if value, _, _ = strings.Cut(value, "@"); holder == "" {
		return value
	}
	return value + "@" + holder
}

// isOrphan reports whether a value is held by a session that has ended.
func (w *world) isOrphan(value string) bool { return w.sessions[holderOf(value)].ended }

// freed returns what becomes of a held value when its session ends.
func (w *world) freed(value string) string {
	if w.sessions[holderOf(value)].deletes {
		return ""
	}
	return withHolder(value, "")
}

// acquire is a compare-and-set that puts a new session on a key that nobody holds. Most sessions end later.
func (a *actor) acquire(key int, seen entry) {
	w, id := a.w, strconv.Itoa(a.w.unique())
	value := withHolder(w.newValue(), id)
	w.sessions[id] = session{deletes: w.rng.IntN(2) == 0}
	if w.rng.IntN(5) > 0 {
		w.after(w.rng.IntN(w.duration>>w.rng.IntN(3)), func() { w.endSession(id, key, value) })
	}
	a.compareAndSet(key, seen, value)
}

func (w *world) endSession(id string, key int, value string) {
	w.logf("session %s ends", id)
	w.sessions[id] = session{true, w.sessions[id].deletes}
	if freed := w.freed(value); freed == "" {
		w.history.Begin(0, oracle.Delete, strconv.Itoa(key), "") // its outcome stays unknown
	} else {
		w.freeing[freed] = w.history.BeginCas(0, strconv.Itoa(key), freed, value, false)
	}
	if held := w.consul[key].value; holderOf(held) == id {
		w.setInConsul(key, w.freed(held))
	}
	w.startNode(key)
}

// startNode has a node free ringkv's copy of a key, if its session has ended.
func (w *world) startNode(key int) {
	if !w.isOrphan(w.ringkv[key].value) {
		return
	}
	w.begin(w.rng.IntN(w.duration>>w.rng.IntN(6)), func(a *actor) {
		defer w.startNode(key) // also if this one dies
		a.change(key, func(held entry) entry {
			if w.isOrphan(held.value) {
				return w.newEntry(w.freed(held.value))
			}
			return held
		})
	})
}

// checkFreed returns an error if the owner has a key whose session has ended, although all has come to rest.
func (w *world) checkFreed() error {
	for key, e := range w.entriesIn(w.table.owner) {
		if w.isOrphan(e.value) {
			return fmt.Errorf("key %d is %v for ever, in %s", key, e, w.table.owner)
		}
	}
	return nil
}

func TestHistoriesWithLocks(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	seeds.Histories(t, func() runner.Play {
		return func(seed int, log runner.Log) error {
			_, err := play(seed, options{locks: true, log: log})
			return err
		}
	})
}

func TestRulesOfLocks(t *testing.T) {
	for rule, seed := range map[rule]int{compareHolder: 5832, copyHolder: 24, consulChecksHolder: 544,
		placeholderIsHeld: 65, nodesFreeAnyCopy: 4160} {
		t.Run(string(rule), func(t *testing.T) {
			t.Parallel()
			seeds.Needed(t, seed,
				func(seed int) error { _, err := play(seed, options{locks: true, without: rule}); return err },
				func(seed int) error { _, err := play(seed, options{locks: true}); return err })
		})
	}
}
