//go:build integration && linux

package processes

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// The nodes of these tests have default flags, and disks on which the data matters. On a large disk, history never
// reaches its limit.

const (
	// originalMark begins each value that an accident destroys, so that a test can find it in the nodes' files.
	originalMark = "original-value"
	// lineOverhead and indexOverhead are what a key takes besides its name and value, by "Sizing" in limits.md.
	lineOverhead, indexOverhead = 130, 215
)

// plannedDisk returns the size that "Sizing" in limits.md gives a disk for these keys: twice their sum. A quarter more
// leaves a tenth each for history and the reserve.
func plannedDisk(keys load.KeySet) (size int) {
	for key, value := range keys {
		size += lineOverhead + indexOverhead + len(key) + len(value)
	}
	return 2 * size * 5 / 4
}

// distinctValues returns n keys of a folder. Each value has size bytes, and begins with mark and its key.
func distinctValues(folder string, n, size int, mark string) load.KeySet {
	keys := load.KeySet{}
	for i := range n {
		key := fmt.Sprintf("%s%05d", folder, i)
		head := mark + " " + key + " "
		keys[key] = head + strings.Repeat("v", size-len(head))
	}
	return keys
}

// importFile writes keys to a file for ringkv import, and returns its path.
func importFile(t *testing.T, keys load.KeySet) string {
	t.Helper()
	var lines bytes.Buffer
	for key, value := range keys {
		if err := json.NewEncoder(&lines).Encode(map[string]string{"key": key, "value": value}); err != nil {
			t.Fatal(err)
		}
	}
	path := filepath.Join(t.TempDir(), "keys.jsonl")
	if err := os.WriteFile(path, lines.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// A sizedCluster has nodes with default flags, each on a disk of its own, and a ledger of its writes.
type sizedCluster struct {
	*Cluster
	ledger    *writeLedger
	diskBytes int
	slotBytes int // the live bytes of a node without keys
	fillers   int // the folders that sealSegments has written
}

func newSizedCluster(t *testing.T, diskBytes int) *sizedCluster {
	t.Helper()
	return newSizedClusterOf(t, 3, diskBytes)
}

// newSizedClusterOf starts so many nodes, and has disks for the nodes up to n6.
func newSizedClusterOf(t *testing.T, nodes, diskBytes int) *sizedCluster {
	t.Helper()
	_, data := smallDisks(t, fmt.Sprint(diskBytes), "n1", "n2", "n3", "n4", "n5", "n6")
	c := NewCluster(t, Options{Nodes: nodes, Data: data})
	c.waitForPast(t, func(since time.Time) bool { return time.Since(since) > asof.Skew })
	return &sizedCluster{Cluster: c, ledger: newWriteLedger(c), diskBytes: diskBytes, slotBytes: c.storeStatusOf(t, "n1").LiveBytes}
}

// keyBytes returns what the current keys take on a node. One node may lag, since a write needs only two replicas.
func (c *sizedCluster) keyBytes(t *testing.T) (most int) {
	t.Helper()
	for _, id := range c.Nodes() {
		most = max(most, c.storeStatusOf(t, id).LiveBytes-c.slotBytes)
	}
	return most
}

// A storeStatus is a part of a node's /status.
type storeStatus struct {
	LiveBytes    int       `json:"bytes"`
	HistoryBytes int       `json:"history_bytes"`
	HistorySince time.Time `json:"history_since"`
}

func (c *Cluster) storeStatusOf(t *testing.T, id string) (s storeStatus) {
	t.Helper()
	load.Eventually(t, patience, "/status of "+id, func() error { return c.client.Ask(t, c.Address(t, id), "/status", &s) })
	return s
}

// killAndStartNodes restarts all nodes at once.
func (c *Cluster) killAndStartNodes(t *testing.T) {
	t.Helper()
	c.Kill(t, c.Nodes()...)
	for _, id := range c.Nodes() {
		c.Start(t, id)
	}
	c.WaitWhole(t)
}

// sealSegments writes new keys until each node has sealed its active segment, which starts compaction.
func (c *sizedCluster) sealSegments(t *testing.T) {
	t.Helper()
	active := map[string]string{}
	for _, id := range c.Nodes() {
		active[id] = last(t, c.NodeData(id))
	}
	load.Eventually(t, patience, "each node begins a segment", func() error {
		c.fillers++
		c.ledger.put(t, distinctValues(fmt.Sprint("filler/", c.fillers, "/"), 8, 8000, "filler"))
		for id, path := range active {
			if last(t, c.NodeData(id)) == path {
				return fmt.Errorf("%s still writes to %s", id, path)
			}
		}
		return nil
	})
}

// originalsInSegments returns the bytes of the lines with originalMark in a node's segments, and the name of a sealed
// segment that consists mostly of them, if there is one.
func (c *sizedCluster) originalsInSegments(t *testing.T, id string) (total int, uncompacted string) {
	t.Helper()
	segments := files(t, c.NodeData(id), "segment-*.jsonl")
	for i, path := range segments {
		text, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) { // compaction has just removed it
			return 0, path
		} else if err != nil {
			t.Fatal(err)
		}
		originals := 0
		for line := range bytes.Lines(text) {
			if bytes.Contains(line, []byte(originalMark)) {
				originals += len(line)
			}
		}
		total += originals
		if isSealed := i < len(segments)-1; isSealed && originals > len(text)*2/3 {
			uncompacted = path
		}
	}
	return total, uncompacted
}

// awaitCompaction waits until the nodes have moved the values that an accident has destroyed into history, and have
// trimmed it. Until then, an undo would find those values whatever the limit of history is.
func (c *sizedCluster) awaitCompaction(t *testing.T) {
	t.Helper()
	c.sealSegments(t)
	for _, id := range c.Nodes() {
		load.Eventually(t, patience, id+" has compacted the old values", func() error {
			if _, uncompacted := c.originalsInSegments(t, id); uncompacted != "" {
				return fmt.Errorf("they still fill %s", uncompacted)
			}
			// A node writes the hint files of sealed segments last, after it has trimmed history.
			segments := files(t, c.NodeData(id), "segment-*.jsonl")
			for _, path := range segments[:len(segments)-1] {
				hint := strings.NewReplacer("segment-", "hint-", ".jsonl", ".bin").Replace(filepath.Base(path))
				if _, err := os.Stat(filepath.Join(c.NodeData(id), hint)); err != nil {
					return err
				}
			}
			return nil
		})
	}
}

// An accident destroys the keys of the folder app/, and records that in the ledger. It returns the command that undoes
// it. before is a point in time at which the keys were intact.
type accident func(t *testing.T, c *sizedCluster, keys load.KeySet, before string) (undo string)

func deleteRecursively(t *testing.T, c *sizedCluster, keys load.KeySet, before string) string {
	c.awaitOK(t, "DELETE", "g1", "/v1/kv/app/?recurse", "")
	c.ledger.recordDeletes(keys)
	return "ringkv undo -yes -q -to " + before + " app/"
}

var undoCommandLine = regexp.MustCompile(`(?m)^ringkv undo -change .*$`)

func removeByCommand(t *testing.T, c *sizedCluster, keys load.KeySet, before string) string {
	out := shell{T: t, c: c.Cluster}.run(0, undoCommandLine.String(), "ringkv rm -r -yes -q app/")
	c.ledger.recordDeletes(keys)
	if line := undoCommandLine.FindString(out); line != "" {
		return line + " -yes -q"
	}
	return "ringkv undo -yes -q -to " + before + " app/" // the test has failed, and goes on for its figures
}

func importWrongValues(t *testing.T, c *sizedCluster, keys load.KeySet, before string) string {
	wrong := load.KeySet{}
	for key, value := range keys {
		wrong[key] = strings.Replace(value, originalMark, "mistaken-value", 1)
	}
	shell{T: t, c: c.Cluster}.run(0, "", "ringkv import -replace -q "+importFile(t, wrong))
	c.ledger.recordPuts(wrong)
	return "ringkv undo -yes -q -to " + before + " app/"
}

// An undoScenario stores keys, destroys them, waits for compaction, and undoes the accident.
type undoScenario struct {
	diskBytes int
	keys      load.KeySet
	accident  accident
	restart   bool // all nodes restart between the accident and its undo
	// undoMayEvict is for an undo that replaces values. That is a second overwrite of all keys, and nodes promise
	// history for only one.
	undoMayEvict bool

	nodes       int                             // at the start; 3 if zero
	changeNodes func(*sizedCluster, *testing.T) // runs between the accident and its undo; may be nil
}

func (s undoScenario) run(t *testing.T) {
	if planned := plannedDisk(s.keys); s.diskBytes < planned {
		t.Fatalf("the disks have %d bytes, and the manual plans %d", s.diskBytes, planned)
	}
	c := newSizedClusterOf(t, cmp.Or(s.nodes, 3), s.diskBytes)
	c.ledger.put(t, load.KeySet{"other/setting": "earlier"})
	earlier := c.ledger.snapshot("at the start")
	c.ledger.put(t, load.KeySet{"other/setting": "later"})
	c.ledger.put(t, s.keys)
	before := c.ledger.snapshot("before the accident")
	t.Logf("%d keys take %d %% of a disk of %d MiB", len(s.keys), 100*c.keyBytes(t)/s.diskBytes, s.diskBytes>>20)

	undo := s.accident(t, c, s.keys, before)
	c.ledger.snapshot("after the accident")
	c.awaitCompaction(t)
	if s.changeNodes != nil {
		s.changeNodes(c, t)
		c.awaitCompaction(t)
	}
	if s.restart {
		c.killAndStartNodes(t)
		c.awaitCompaction(t)
	}
	for _, id := range c.Nodes() {
		status := c.storeStatusOf(t, id)
		t.Logf("history of %s before the undo: %d %% of its disk", id, 100*status.HistoryBytes/s.diskBytes)
		if s.changeNodes != nil && status.HistorySince.After(c.ledger.began) {
			t.Errorf("the history of %s begins at %v, after the first write", id, status.HistorySince)
		}
	}
	c.ledger.expectCurrentKeys(t, "before the undo")
	c.ledger.expectHistory(t, "before the undo")
	if text, gone := c.download(t, "/at/"+earlier+"/kv/other/setting?raw"); text == "earlier" {
		t.Log("another folder's earlier value: readable")
	} else {
		t.Errorf("another folder's earlier value: %q (%v)", text, gone)
	}

	shell{T: t, c: c.Cluster}.run(0, "", undo)
	c.ledger.recordPuts(s.keys)
	c.ledger.snapshot("after the undo")
	c.sealSegments(t)
	got, restored := c.ledger.expectCurrentKeys(t, "after the undo"), 0
	for key, value := range s.keys {
		if got[key] == value {
			restored++
		}
	}
	t.Logf("keys restored: %d of %d, %d %%", restored, len(s.keys), 100*restored/len(s.keys))
	if s.undoMayEvict {
		c.ledger.expectNoWrongHistory(t, "after the undo")
	} else {
		c.ledger.expectHistory(t, "after the undo")
	}
}

// smallDisk is the smallest disk on which a fifth is more keys of 8,000 bytes than an atomic plan can have.
const smallDisk = 48 << 20

// shareOfSmallDisk returns keys of the folder app/ that take one part in so many of smallDisk.
func shareOfSmallDisk(parts, valueBytes int) load.KeySet {
	return distinctValues("app/", smallDisk/parts/(valueBytes+lineOverhead), valueBytes, originalMark)
}

// Each accident leaves more old values than the tenth of the disk that -history-disk-percent gives history.
func TestTheLargestAccidentsCanBeUndone(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	fifth, eighth := shareOfSmallDisk(5, 8000), shareOfSmallDisk(8, 5000)
	for name, s := range map[string]undoScenario{
		"recurse":             {diskBytes: smallDisk, keys: fifth, accident: deleteRecursively},
		"recurse and restart": {diskBytes: smallDisk, keys: fifth, accident: deleteRecursively, restart: true},
		"rm":                  {diskBytes: smallDisk, keys: fifth, accident: removeByCommand},
		"import":              {diskBytes: smallDisk, keys: eighth, accident: importWrongValues, undoMayEvict: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s.run(t)
		})
	}
}

// The keys take a third of the disk, and after the undo their history takes as much again.
func TestDeletingAllKeysOfAPlannedDiskCanBeUndone(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	keys := distinctValues("app/", 4800, 8000, originalMark)
	// An eighth more is the plan for what else a node holds here: the states of its slots, and the keys of sealSegments.
	undoScenario{diskBytes: plannedDisk(keys) * 9 / 8, keys: keys, accident: deleteRecursively}.run(t)
}

// The old values take two thirds of a tenth of the disk. So only the undo's own writes could evict them. Whether that
// stops the undo is a race with compaction, which small values make likelier. The check of history sees each eviction.
func TestALargeUndoFinishes(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	for name, keys := range map[string]load.KeySet{
		"large values": distinctValues("app/", 1300, 6200, originalMark),
		"small values": distinctValues("app/", 7000, 1000, originalMark),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			undoScenario{diskBytes: 128 << 20, keys: keys, accident: deleteRecursively}.run(t)
		})
	}
}

// The figure is a node's history_bytes after compaction, plus the lines with deleted values that are still in its
// segments, over the live bytes that the keys took. The history must be whole, since an eviction would lower the figure.
func TestRemovedValuesEnterHistoryOnce(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	const limit = 1.3
	c, keys := newSizedCluster(t, 192<<20), distinctValues("app/", 4000, 1000, originalMark)
	c.sealSegments(t) // the states of slots would keep the first segment from being compacted
	filler := c.keyBytes(t)
	c.ledger.put(t, keys)
	before := c.ledger.snapshot("before rm -r")
	deleted := c.keyBytes(t) - filler
	removeByCommand(t, c, keys, before)
	c.ledger.snapshot("after rm -r")
	c.awaitCompaction(t)
	c.ledger.expectCurrentKeys(t, "after rm -r")
	c.ledger.expectHistory(t, "after rm -r") // these reads also have the nodes index their history
	for _, id := range c.Nodes() {
		inSegments, _ := c.originalsInSegments(t, id)
		inHistory := c.storeStatusOf(t, id).HistoryBytes
		ratio := float64(inHistory+inSegments) / float64(deleted)
		t.Logf("%s: history over the deleted data: %.2f (%d bytes of history and %d in segments, for %d)",
			id, ratio, inHistory, inSegments, deleted)
		if ratio > limit {
			t.Errorf("rm -r has left %.2f times the deleted data on %s, want at most %v", ratio, id, limit)
		}
	}
}

// fillWithNewKeys creates keys until the cluster rejects them for lack of disk space, and returns how many it has stored.
func (c *sizedCluster) fillWithNewKeys(t *testing.T) int {
	t.Helper()
	var writers sync.WaitGroup
	var next atomic.Int64
	gateway, value := c.Address(t, "g1"), strings.Repeat("n", 8000)
	deadline := time.Now().Add(2 * patience)
	stored := make([]load.KeySet, 4)
	for i := range stored {
		stored[i] = load.KeySet{}
		writers.Go(func() {
			for key := fmt.Sprint("new/", next.Add(1)); ; {
				r := c.client.Put(t.Context(), gateway, key, value)
				switch {
				case r.Status == 200:
					stored[i][key] = value
					key = fmt.Sprint("new/", next.Add(1))
				case r.Outcome == "none" && (r.Error == "folder_stopped" || strings.Contains(r.Text, "full disk")):
					return
				case time.Now().After(deadline):
					t.Errorf("PUT %s = %.300v", key, r)
					return
				}
			}
		})
	}
	writers.Wait()
	// A write whose outcome was unknown may have taken effect before its retry was rejected, so there may be more keys.
	got, _ := c.exportedKeys(t, "/export?prefix=new/")
	count := 0
	for _, keys := range stored {
		count += len(keys)
		for key := range keys {
			if got[key] != value {
				t.Fatalf("%s was acknowledged, and is %.30q", key, got[key])
			}
		}
	}
	return count
}

// The history of an accident gives way to current values.
func TestNewKeysFillTheDiskAfterAnAccident(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	want := newSizedCluster(t, smallDisk).fillWithNewKeys(t)

	c, keys := newSizedCluster(t, smallDisk), shareOfSmallDisk(5, 8000)
	c.ledger.put(t, keys)
	deleteRecursively(t, c, keys, "")
	c.awaitCompaction(t)
	got := c.fillWithNewKeys(t)
	t.Logf("new keys stored: %d after the accident, %d on a fresh cluster", got, want)
	if got < want*9/10 {
		t.Errorf("the cluster has stored %d new keys, want at least nine tenths of %d", got, want)
	}
}
