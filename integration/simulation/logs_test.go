package simulation

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/oracle"
)

// This file reads /log/ in all kinds of runs, and judges it together with the point-in-time reads. A log also has the state
// at its start, which is what an undo to that time restores.

const (
	busyUsers  = 9
	busyWrites = 6 // of each user
)

// A logResponse is a whole log of a key, or of all keys.
type logResponse struct {
	key     string // empty for all keys
	since   record.Version
	call    int64
	entries []logEntry
}

// A logEntry is a line of /log/.
type logEntry struct {
	Key, Change, Version string
	Value                *string // nil for a deletion, and for a value that is dropped or corrupt
	Expires              int64
}

func (e logEntry) isDeletion() bool { return e.Change == "delete" || e.Change == "expire" }

// useLogs reads logs until done is closed. They begin where history does, or at a recent write, or just before that.
func (w *world) useLogs(done <-chan struct{}) {
	rng := w.random("logs")
	for {
		select {
		case <-done:
			return
		case <-time.After(exponential(rng, 500*time.Millisecond)):
		}
		rec, ok := w.writes.pickRecent(rng)
		if !ok {
			continue
		}
		at := record.At(rec.Version.Moment())
		before := record.Version{HLC: at.HLC - 1, Writer: at.Writer}
		t := pick(rng, w.gateways...).target()
		// The gateway may reject the request, which breaks no promise.
		_ = w.readLog(t, pick(rng, rec.Key, rec.Key, rec.Key, ""), pick(rng, record.Version{}, at, before))
	}
}

// concludeLogs stages one race, and lets more users write one key than a search for their order could cope with. One node
// stores no outcomes of their races. Then it reads the logs of all keys once without each node, so that each majority of
// replicas answers.
func (w *world) concludeLogs() {
	rng := w.random("busy key")
	key := keyInSlot("busy%d", pick(rng, w.plan.slotsOfKeys()...))
	w.stageRewriteOfALoser()
	w.setUnamended(pick(rng, w.nodes...).name)
	var busy sync.WaitGroup
	for user := range busyUsers {
		own, t := fork(rng), w.gateways[user%len(w.gateways)].target()
		busy.Go(func() {
			for range busyWrites {
				time.Sleep(exponential(own, time.Millisecond))
				if value := fmt.Sprint("v", w.serial()); own.IntN(2) == 0 {
					w.replace(t, user, key, value)
				} else {
					w.raceOnce(t, own, user, key)
				}
			}
		})
	}
	busy.Wait()
	w.setUnamended("")
	time.Sleep(rewriteTime)
	for _, n := range w.nodes {
		w.setUnheard(n)
		_ = w.readLog(pick(rng, w.gateways...).target(), "", record.Version{}) // the other nodes' history may be too short
	}
	w.setUnheard(nil)
}

func (w *world) setUnamended(node string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.past.unamended = node
}

// missesAmendment reports whether a request would amend the history of the node that stores no outcomes.
func (w *world) missesAmendment(node string, req *wire.Request) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return node == w.past.unamended && (req.Op == wire.OpVoid || req.Op == wire.OpAmend)
}

func (w *world) setUnheard(n *node) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.past.unheard = n
}

// isUnheard reports whether the history queries of a process don't reach a node.
func (w *world) isUnheard(by *process, n *node) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return n == w.past.unheard && w.node(by.m.name) == nil
}

// readLog reads the log of a key, or of all keys, and notes it. since is zero for the start of history.
func (w *world) readLog(t *target, key string, since record.Version) error {
	l := logResponse{key: key, call: w.history.Now()}
	path := "/log/" + key + "?values=1000"
	if !since.IsZero() {
		path += "&since=" + since.String()
	}
	answer, err := w.download(t, path)
	if err != nil {
		w.trace.note("-", "%v", err)
		return err
	}
	start, err := time.Parse(time.RFC3339Nano, answer.Header().Get("Ringkv-Since"))
	for lines := json.NewDecoder(answer.Body); err == nil && lines.More(); {
		var e logEntry
		err = lines.Decode(&e)
		l.entries = append(l.entries, e)
	}
	if err != nil {
		w.fail("%s is answered with a malformed log: %v", path, err)
		return err
	}
	l.since = record.At(start)
	w.trace.note(t.by.m.name, "%s has %d changes since %v", path, len(l.entries), l.since)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.past.logs = append(w.past.logs, l)
	return nil
}

// checkHistory returns an error if what users have read of the past breaks a promise.
func (w *world) checkHistory() error {
	ops, reads := w.allWrites(), w.past.reads
	written := map[string]bool{}
	for _, op := range ops {
		written[op.Key] = true
	}
	var logs []oracle.Log
	for _, l := range w.past.logs {
		for _, key := range slices.Sorted(maps.Keys(written)) {
			entries := slices.DeleteFunc(slices.Clone(l.entries), func(e logEntry) bool { return e.Key != key })
			lacksValue := slices.ContainsFunc(entries, func(e logEntry) bool { return e.Value == nil && !e.isDeletion() })
			if lacksValue || (l.key != "" && l.key != key) {
				continue
			}
			log, start := l.of(key, entries)
			start.At = int64(l.since.Moment().Sub(w.trace.start))
			logs, reads, ops = append(logs, log), append(reads, start), append(ops, sessionEnds(entries)...)
		}
	}
	return errors.Join(recorded(w, oracle.CheckLogs)(ops, logs),
		recorded(w, oracle.CheckPast)(ops, reads, w.past.ahead+w.past.behind+time.Microsecond))
}

// of returns the log of one key, and what it says of the key's state at its start.
func (l logResponse) of(key string, entries []logEntry) (oracle.Log, oracle.PastRead) {
	log := oracle.Log{Key: key, Since: l.since.String(), Call: l.call}
	start := oracle.PastRead{Key: key, Version: log.Since, Call: l.call}
	for _, e := range entries {
		c := oracle.Change{Version: e.Version, Deleted: e.isDeletion()}
		if !c.Deleted {
			c.Value = *e.Value
		}
		if e.Version <= log.Since {
			start.Value, start.Found, start.Expires = c.Value, !c.Deleted, e.Expires
		}
		log.Changes = append(log.Changes, c)
	}
	return log, start
}

// sessionEnds returns a rewrite for each change that frees a lock and keeps its value. No client is told the outcome of those.
func sessionEnds(entries []logEntry) (ops []oracle.Op) {
	for i, e := range entries {
		if e.Change == "unlock" && i > 0 && entries[i-1].Value != nil && *entries[i-1].Value == *e.Value {
			ops = append(ops, oracle.Op{Kind: oracle.Rewrite, Key: e.Key, Value: *e.Value, Found: true, Version: e.Version,
				Return: oracle.Never})
		}
	}
	return ops
}
