package offline

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/record"
	"ringkv/node/replica"
	"ringkv/node/store"
	"ringkv/node/store/datadir"
	"ringkv/node/store/jsonstore"
)

// A world makes data directories, each with a disk called 1, as nodes leave them.
type world struct {
	*testing.T
	root string
}

func newWorld(t *testing.T) *world { return &world{t, t.TempDir()} }

func (w *world) path(id string) string { return filepath.Join(w.root, id) }

// write stores records as node id does, which stands to all slots like that.
func (w *world) write(id string, state replica.State, records ...record.Record) {
	w.Helper()
	dir, err := datadir.Open(w.path(id), id)
	if err != nil {
		w.Fatal(err)
	}
	s, err := jsonstore.Open(dir.Disk(), jsonstore.Options{Node: id, Disk: "1", Manual: true})
	if err != nil {
		w.Fatal(err)
	}
	text, err := json.Marshal(state)
	if err != nil {
		w.Fatal(err)
	}
	b := store.Batch{Records: records}
	for slot := range hashring.Slots {
		b.Slots = append(b.Slots, store.SlotState{Slot: slot, State: text})
	}
	// Another write proves that the first one was durable: if a line of it is damaged, it isn't torn.
	for _, b := range []store.Batch{b, {Slots: b.Slots[:1]}} {
		if err := s.Apply(b); err != nil {
			w.Fatal(err)
		}
	}
	if err := s.Close(); err != nil {
		w.Fatal(err)
	}
	if err := dir.Close(); err != nil {
		w.Fatal(err)
	}
}

// damage changes the last segment of a node.
func (w *world) damage(id string, change func(segment []byte) []byte) {
	w.Helper()
	paths, _ := filepath.Glob(filepath.Join(w.path(id), "segment-*.jsonl"))
	path := paths[len(paths)-1]
	segment, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, change(segment), 0o600)
	}
	if err != nil {
		w.Fatal(err)
	}
}

// set is "1 a b c" for the replicas a, b and c of epoch 1.
func set(words string) *placement.ReplicaSet {
	fields := strings.Fields(words)
	s := &placement.ReplicaSet{}
	fmt.Sscan(fields[0], &s.Epoch)
	for _, id := range fields[1:] {
		s.Nodes = append(s.Nodes, placement.Identity(id, "1"))
	}
	return s
}

// inSync is the state of a replica that holds all that it should.
func inSync(words string) replica.State {
	s := set(words)
	return replica.State{Promised: s, InSync: s, History: []*placement.ReplicaSet{s}}
}

// promised is the state of one that was in sync, and has promised later sets since.
func promised(words ...string) replica.State {
	s := inSync(words[0])
	for _, later := range words[1:] {
		s.Promised = set(later)
		s.History = append(s.History, s.Promised)
	}
	return s
}

func version(n uint64) record.Version { return record.Version{HLC: n, Writer: 1} }

func value(key string, n uint64) record.Record {
	return record.Record{Key: key, Version: version(n), Value: fmt.Append(nil, n)}
}

func deleted(key string, n uint64) record.Record {
	return record.Record{Key: key, Version: version(n), Deleted: true}
}

// expect checks which values are there, as in "a=1 b=3", and how many slots are in doubt.
func (w *world) expect(ids, want string, doubts int) {
	w.Helper()
	var dirs []string
	for id := range strings.FieldsSeq(ids) {
		dirs = append(dirs, w.path(id))
	}
	c, err := Open(dirs)
	if err != nil {
		w.Fatal(err)
	}
	defer c.Close()
	if slots, nodes := c.Doubts(); slots != doubts || (slots > 0) != (len(nodes) > 0) {
		w.Errorf("%s: %d slots are in doubt for want of %q, want %d", ids, slots, nodes, doubts)
	}
	var got []string
	damaged, err := c.Each("", func(r record.Record) error {
		got = append(got, fmt.Sprintf("%s=%s", r.Key, r.Value))
		return nil
	})
	if err != nil {
		w.Error(err)
	}
	for _, key := range damaged {
		got = append(got, key+" is damaged")
	}
	if strings.Join(got, " ") != want {
		w.Errorf("%s hold %q, want %q", ids, got, want)
	}
}

// The nodes have stopped before they wrote a tombstone.
func TestARecursiveDeleteCountsOnceItIsDecided(t *testing.T) {
	announced := &record.Deletion{ID: version(4), Prefix: "f/"}
	committed := &record.Deletion{ID: announced.ID, Prefix: "f/", Version: version(5)}
	decision := record.Record{Key: record.DecisionKey(announced.ID), Version: announced.ID, Derived: true, Value: committed.Encode()}
	for name, c := range map[string]struct {
		known     *record.Deletion
		decisions []record.Record
		want      string
	}{
		"announced": {announced, nil, "f/a=1 f/later=6 g=1"},
		"decided":   {announced, []record.Record{decision}, "f/later=6 g=1"},
		"committed": {committed, nil, "f/later=6 g=1"},
	} {
		t.Run(name, func(t *testing.T) {
			w, state := newWorld(t), inSync("0 a")
			state.Deletions = []*record.Deletion{c.known}
			w.write("a", state, append(c.decisions, value("f/a", 1), value("f/later", 6), value("g", 1))...)
			w.expect("a", c.want, 0)
		})
	}
}

func TestTheNewestRecordCounts(t *testing.T) {
	w := newWorld(t)
	s := inSync("0 a b c")
	w.write("a", s, value("k", 1), value("l", 5), value("m", 1))
	w.write("b", s, value("k", 2), deleted("l", 6), value("m", 1))
	w.write("c", s, value("k", 2), deleted("l", 6), value("n", 7))
	w.expect("a b c", "k=2 m=1 n=7", 0)
	w.expect("a b", "k=2 m=1", 0)
	w.expect("a", "k=1 l=5 m=1", hashring.Slots)
}

func TestHiddenKeysAreNotExported(t *testing.T) {
	w := newWorld(t)
	w.write("a", inSync("0 a"), value(record.FoldersKey, 1), value(".ringkv/x", 2))
	w.expect("a", ".ringkv/x=2", 0)
}

func TestLocksAreNotExported(t *testing.T) {
	w, locked := newWorld(t), value("k", 1)
	want := keyfile.AppendLine(nil, locked)
	locked.Lock = &record.Lock{Session: "s", Index: 1}
	w.write("a", inSync("0 a"), locked)
	c, err := Open([]string{w.path("a")})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var got []byte
	if _, err := c.Each("", func(r record.Record) error {
		got = keyfile.AppendLine(got, r)
		return nil
	}); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the export is %s, %v, want %s", got, err, want)
	}
}

// b and c have forgotten that l was deleted at 6. It must not come back from a, which was away.
func TestMissingIsNotNothing(t *testing.T) {
	w := newWorld(t)
	collected := inSync("0 a b c")
	collected.Watermark = version(8)
	w.write("a", inSync("0 a b c"), value("k", 5), value("l", 5))
	w.write("b", collected, value("k", 5))
	w.write("c", collected, value("k", 5), value("m", 9))
	w.expect("a b c", "k=5 m=9", 0)
	w.expect("a b", "k=5", 0)
}

// If a line of c is unreadable, a key that is missing there may have been in that line.
func TestAMissingKeyProvesNothingBesideDamage(t *testing.T) {
	w := newWorld(t)
	collected := inSync("0 a b c")
	collected.Watermark = version(8)
	w.write("a", inSync("0 a b c"), value("l", 5))
	w.write("c", collected, value("k", 5), value("l", 5))
	w.damage("c", func(b []byte) []byte {
		return bytes.Replace(b, []byte(`"key":"l"`), []byte(`"kex":"l"`), 1)
	})
	w.expect("a c", "k=5 l=5", hashring.Slots)
}

func TestADamagedValueComesFromAnotherNode(t *testing.T) {
	w := newWorld(t)
	s := inSync("0 a b c")
	for _, id := range []string{"a", "b", "c"} {
		w.write(id, s, value("k", 4711), value("l", 5))
	}
	flip := func(b []byte) []byte { return bytes.Replace(b, []byte(`"4711"`), []byte(`"4712"`), 1) }
	w.damage("a", flip)
	w.damage("b", flip)
	w.expect("a b c", "k=4711 l=5", 0)
	w.expect("b a", "l=5 k is damaged", 0)
}

// A slot has moved from a, b, c to b, c, d and then to c, d, e.
func TestAMajorityOfEachReplicaSetIsNeeded(t *testing.T) {
	w := newWorld(t)
	w.write("a", inSync("0 a b c"), value("k", 1))
	w.write("b", promised("0 a b c", "1 b c d"), value("k", 2))
	w.write("c", promised("0 a b c", "1 b c d", "2 c d e"), value("k", 3))
	w.write("d", replica.State{Promised: set("2 c d e"),
		History: []*placement.ReplicaSet{set("1 b c d"), set("2 c d e")}}, value("k", 3))
	w.write("e", inSync("2 c d e"), value("k", 3))
	w.expect("a b c d e", "k=3", 0)
	w.expect("d e", "k=3", 0)                // e has all that is older
	w.expect("b c d", "k=3", 0)              // nobody is in sync in 1 or 2, and all is here
	w.expect("c d", "k=3", hashring.Slots)   // a and b may hold the only copies of something
	w.expect("b c e", "k=3", 0)              // as d e
	w.expect("a b c", "k=3", hashring.Slots) // d and e may have written since
}

func TestWhatWasRemovedByForceDoesNotCount(t *testing.T) {
	w := newWorld(t)
	w.write("a", inSync("0 a b c"), value("k", 9))
	w.write("b", inSync("1 b c"), value("k", 5))
	w.write("c", inSync("1 b c"), value("k", 5))
	text := `{"generation":1,"slots":4096,"replicas":3,"lost":["a/1"],"nodes":[]}`
	file := filepath.Join(w.path("c"), "placement.json")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	w.expect("a b c", "k=5", 0)

	// Asked for by itself, such a node may have the last copy.
	if err := os.Rename(file, filepath.Join(w.path("a"), "placement.json")); err != nil {
		t.Fatal(err)
	}
	w.expect("a", "k=9", hashring.Slots)
}

func TestRefusesDirectoriesOfTwoClusters(t *testing.T) {
	w := newWorld(t)
	for id, doc := range map[string]*placement.Document{
		"a": placementtest.Chain(t, 3, "a b c"),
		"b": placementtest.Chain(t, 3, "a b c", "a b c d"),
		"x": placementtest.Chain(t, 3, "x y z"),
	} {
		w.write(id, inSync("0 a b c"), value("k", 5))
		dir, err := datadir.Open(w.path(id), id)
		if err == nil {
			err = errors.Join(datadir.Placement{Disk: dir.Disk()}.Save(doc), dir.Close())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	w.expect("a b", "k=5", 0)
	_, err := Open([]string{w.path("a"), w.path("x"), w.path("b")})
	if !strings.Contains(fmt.Sprint(err), "name the directories of one cluster") {
		t.Errorf("with a node of another cluster, the error is %v", err)
	}
}

// A node has lost a part of its data, has set it aside, and has begun as a new node.
func TestWhatWasSetAsideCounts(t *testing.T) {
	w := newWorld(t)
	w.write("a", inSync("0 a b c"), value("k", 5))
	dir, err := datadir.Open(w.path("a"), "a")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := dir.SetAside(); err != nil {
		t.Fatal(err)
	}
	if err := dir.Close(); err != nil {
		t.Fatal(err)
	}
	w.expect("a", "k=5", hashring.Slots)
	w.write("a", inSync("1 a b c"), value("l", 7))
	w.expect("a", "k=5 l=7", hashring.Slots)
}

func TestRefusesWhatIsNoDataDirectory(t *testing.T) {
	w := newWorld(t)
	w.write("a", inSync("0 a b c"))
	running, err := datadir.Open(w.path("a"), "a")
	if err != nil {
		t.Fatal(err)
	}
	defer running.Close()
	for path, want := range map[string]string{
		w.path("a"): "its node runs", w.root: "name the -data directories", w.path("x"): "no such file",
	} {
		if _, err := Open([]string{path}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Open(%s): %v, want %q", path, err, want)
		}
	}
}

// The transaction 8 replaces k, creates l, and deletes m. Only k has got its new value, on one node.
func TestTransactionsAreExportedWhole(t *testing.T) {
	id, s := version(8), inSync("0 a b c")
	pending := func(r record.Record) record.Record {
		r.Origin, r.Version = r.Version, record.BallotOf(id)
		return r.WithPending(id)
	}
	keys := []record.Record{pending(value("k", 1)), pending(deleted("l", 2)), pending(value("m", 3))}
	commit := record.Record{Key: record.DecisionKey(id), Version: id, Lock: new(record.Lock),
		Value: record.EncodeChanges([]record.Record{value("k", 8), value("l", 888), deleted("m", 8)})}
	abort := record.Record{Key: commit.Key, Version: version(9), Origin: record.BallotOf(id), Deleted: true}
	for _, test := range []struct {
		onA, onB []record.Record
		want     string
	}{
		{nil, nil, "k=1 m=3"},
		{[]record.Record{commit}, []record.Record{value("k", 8)}, "k=8 l=888"},
		{[]record.Record{commit}, []record.Record{abort}, "k=1 m=3"},
	} {
		w := newWorld(t)
		w.write("a", s, append(test.onA, keys...)...)
		w.write("b", s, append(keys[:3:3], test.onB...)...)
		w.expect("a b", test.want, 0)
	}

	w := newWorld(t)
	w.write("a", inSync("0 a"), append(keys[:3:3], commit)...)
	w.damage("a", func(segment []byte) []byte {
		segment[bytes.LastIndex(segment, []byte(`"value`))+20] ^= 1 // that of the decision
		return segment
	})
	w.expect("a", "k is damaged l is damaged m is damaged", 0)
}
