package mirrorcmd

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
)

// This file is the model against which TestAMirrorUnderRandomFaults checks a copy. It knows only what the source's clients
// know: when each write began, and when it had certainly taken effect.
//
//	a  ├────┤              once the copy has had b, or its checkpoint is later than the end of b,
//	b          ├────┤      it may have b or c, but not a
//	c     ├─ ─ ─ ─ ─ ─ ─   c has an unknown outcome, so it may take effect at any time
//
// A checkpoint's time vouches for each write that was acknowledged, or took effect soon after it began. A comparison
// brings the others.

// timelyEffect is how soon that is: -timeout, and what a transaction may add.
const timelyEffect = 5 * time.Second

// A modelWrite is one attempt to write a key.
type modelWrite struct {
	value string // unique among the writes of the key; empty for a deletion
	ttl   time.Duration
	began time.Time
	// effective is when the write was acknowledged, or a read returned its value. It is zero until then.
	effective      time.Time
	isAcknowledged bool
	hasFailed      bool // its client was told that it has no effect
	wasCopied      bool
}

// A modelKey has the writes of one key.
type modelKey struct {
	writes []*modelWrite
	// floor is a time at which the source had no later state than the copy has now.
	floor  time.Time
	copied *modelWrite // the last value that the copy has had
}

// A mirrorModel is safe for concurrent use.
type mirrorModel struct {
	t *testing.T

	mu   sync.Mutex // guards the fields below, and all writes
	keys map[string]*modelKey
	// transactions has the values that each transaction gives its keys, by its ID, which is also each value that isn't empty.
	transactions map[string]map[string]string
	values       int
	checks       int
}

func newMirrorModel(t *testing.T) *mirrorModel {
	return &mirrorModel{t: t, keys: map[string]*modelKey{}, transactions: map[string]map[string]string{}}
}

func (m *mirrorModel) newValue() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.values++
	return fmt.Sprint("v", m.values)
}

func (m *mirrorModel) countChecks() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.checks
}

// begin comes before a write is sent.
func (m *mirrorModel) begin(key, value string, ttl time.Duration) *modelWrite {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.keys[key] == nil {
		m.keys[key] = &modelKey{writes: []*modelWrite{{effective: time.Now()}}} // the key has had no value so far
	}
	w := &modelWrite{value: value, ttl: ttl, began: time.Now()}
	m.keys[key].writes = append(m.keys[key].writes, w)
	return w
}

func (m *mirrorModel) beginTransaction(id string, values map[string]string) (writes []*modelWrite) {
	for key, value := range values {
		writes = append(writes, m.begin(key, value, 0))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.transactions[id] = values
	return writes
}

// A writeOutcome is what a client has been told.
type writeOutcome int

const (
	outcomeUnknown writeOutcome = iota
	outcomeCommitted
	outcomeNone
)

func (m *mirrorModel) end(outcome writeOutcome, writes ...*modelWrite) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, w := range writes {
		w.hasFailed, w.isAcknowledged = outcome == outcomeNone, outcome == outcomeCommitted
		if outcome == outcomeCommitted {
			w.noteEffect()
		}
		if w.hasFailed && w.wasCopied {
			m.t.Errorf("the copy has had %s, whose write has failed", w.value)
		}
	}
}

func (w *modelWrite) noteEffect() {
	if w.effective.IsZero() {
		w.effective = time.Now()
	}
}

func (w *modelWrite) endedBefore(t time.Time) bool {
	return !w.effective.IsZero() && w.effective.Before(t)
}

// noteRead takes the result of a GET at the source. The copy counts as a reader too, so this fails if the copy has had a
// value that the source hadn't committed.
func (m *mirrorModel) noteRead(key, value string, began time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	k := m.keys[key]
	if k == nil {
		return
	}
	if w := k.explain(value, k.lastBeginBefore(began)); w == nil {
		m.t.Errorf("%s: a GET at the source has returned %q, after a later value was read or copied:%s", key, value, k)
	} else if value != "" {
		w.noteEffect()
	}
}

// lastBeginBefore returns the latest start among the writes that had taken effect before t.
func (k *modelKey) lastBeginBefore(t time.Time) (last time.Time) {
	for _, w := range k.writes {
		if w.endedBefore(t) && w.began.After(last) {
			last = w.began
		}
	}
	return last
}

// lastTimelyBeginBefore is lastBeginBefore for the writes that a checkpoint vouches for.
func (k *modelKey) lastTimelyBeginBefore(t time.Time) time.Time {
	timely := modelKey{writes: slices.DeleteFunc(slices.Clone(k.writes), (*modelWrite).mayBeLate)}
	return timely.lastBeginBefore(t)
}

func (w *modelWrite) mayBeLate() bool {
	return !w.began.IsZero() && !w.isAcknowledged && !w.hasFailed && !w.endedBefore(w.began.Add(timelyEffect))
}

// explain returns the earliest write that can have left a key with this value at floor or later, or nil.
func (k *modelKey) explain(value string, floor time.Time) *modelWrite {
	for _, w := range k.writes {
		// An expiry time is in whole seconds.
		mayHaveExpired := w.ttl > 0 && time.Since(w.began) > w.ttl-time.Second
		if !w.hasFailed && !w.endedBefore(floor) && (w.value == value || (value == "" && mayHaveExpired)) {
			return w
		}
	}
	return nil
}

func (k *modelKey) String() string {
	var text strings.Builder
	for _, w := range k.writes[max(0, len(k.writes)-12):] {
		fmt.Fprintf(&text, "\n%q began %s, effective %s, failed %t, copied %t", w.value, w.began.Format(time.StampMicro),
			w.effective.Format(time.StampMicro), w.hasFailed, w.wasCopied)
	}
	return text.String()
}

// checkCopy takes the keys of the copy, and the checkpoint that was stored with them. Calls must be in the order of their reads.
func (m *mirrorModel) checkCopy(at checkpoint.Checkpoint, copied map[string]record.Record) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.checks++
	for key, rec := range copied {
		if m.keys[key] == nil {
			return fmt.Errorf("the copy has %s, which nobody has written", key)
		}
		for other, want := range m.transactions[string(rec.Value)] {
			if got := string(copied[other].Value); got != want && !at.Partial {
				return fmt.Errorf("the copy has a part of transaction %s: %s has it, but %s is %q", rec.Value, key, other, got)
			}
		}
	}
	for key, k := range m.keys {
		if err := k.checkCopy(string(copied[key].Value), at.Time); err != nil {
			return fmt.Errorf("%s: %w:%s", key, err, k)
		}
	}
	if late := m.countLateWritesLocked(); at.Repaired > late { // otherwise repairs would hide the faults of a catch-up
		return fmt.Errorf("comparisons have repaired %d keys, but only %d writes may have been late", at.Repaired, late)
	}
	if keys, digest := digestOfCopy(copied); keys != at.Keys || digest != at.Digest {
		return fmt.Errorf("the copy has %d keys and the digest %d, but its checkpoint %d and %d", keys, digest, at.Keys, at.Digest)
	}
	return nil
}

func (m *mirrorModel) countLateWritesLocked() (late int) {
	for _, k := range m.keys {
		for _, w := range k.writes {
			if w.mayBeLate() {
				late++
			}
		}
	}
	return late
}

func (k *modelKey) checkCopy(value string, claimed time.Time) error {
	if k.explain(value, time.Time{}) == nil {
		return fmt.Errorf("the copy has %q, which no GET could have returned", value)
	}
	w := k.explain(value, k.floor)
	if w == nil || (value != "" && w.wasCopied && w != k.copied) {
		return fmt.Errorf("the copy has gone back to %q", value)
	}
	floor := slices.MaxFunc([]time.Time{k.floor, k.lastTimelyBeginBefore(claimed)}, time.Time.Compare)
	if w = k.explain(value, floor); w == nil {
		return fmt.Errorf("the copy has %q, but its checkpoint claims all writes before %s", value, claimed.Format(time.StampMicro))
	}
	k.floor = slices.MaxFunc([]time.Time{floor, w.began}, time.Time.Compare)
	k.copied = nil
	if value != "" {
		k.copied, w.wasCopied = w, true
		w.noteEffect()
	}
	return nil
}

// digestOfCopy computes Keys and Digest as checkpoint.Format 1 defines them.
func digestOfCopy(copied map[string]record.Record) (keys int, digest uint64) {
	for _, rec := range copied {
		if rec.Expires != 0 {
			continue
		}
		var text []byte
		for _, number := range []uint64{uint64(len(rec.Key)), uint64(len(rec.Type)), rec.Flags, 0} {
			text = binary.BigEndian.AppendUint64(text, number)
		}
		keys++
		digest += xxhash.Sum64(slices.Concat(text, []byte(rec.Key+rec.Type), rec.Value)) | 1
	}
	return keys, digest
}

// readCopy returns the checkpoint and the keys of app/ as of one moment. It fails if the gateway does, or a step interferes.
func readCopy(r clitest.Region) (_ checkpoint.Checkpoint, _ map[string]record.Record, ok bool) {
	get := func(path string) (string, bool) {
		reply := r.Client.Do(context.Background(), http.MethodGet, r.Addr, path, nil)
		return reply.Text, reply.Status == http.StatusOK
	}
	var before, after checkpoint.List
	readList := func(list *checkpoint.List) bool {
		text, ok := get("/mirrors")
		return ok && json.Unmarshal([]byte(text), list) == nil && len(list.Mirrors) == 1
	}
	if !readList(&before) {
		return checkpoint.Checkpoint{}, nil, false
	}
	lines, ok := get("/watch/app/?once")
	if !ok || !strings.Contains(lines, `"cursor"`) || !readList(&after) || before.Mirrors[0].Version != after.Mirrors[0].Version {
		return checkpoint.Checkpoint{}, nil, false
	}
	copied := map[string]record.Record{}
	for line := range strings.Lines(lines) {
		if strings.HasPrefix(line, `{"key`) {
			rec, err := keyfile.ParseLine([]byte(line))
			if err != nil {
				r.T.Error(err)
			}
			copied[rec.Key] = rec
		}
	}
	return after.Mirrors[0], copied, true
}
