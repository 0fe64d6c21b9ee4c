package aged

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/datadir"
	"ringkv/node/store/disk"
	"ringkv/node/store/jsonstore"
)

// DiskID is the disk ID of all three nodes. Each segment names it, so sharing it lets them use the same files.
const DiskID = "a6eda6eda6eda6ed"

// Nodes returns the IDs of the cluster's nodes.
func Nodes() []string { return []string{"n1", "n2", "n3"} }

// Build creates the directory template, with the files that a node has if the workload ends at end. It returns the
// store's figures at that time.
func (w Workload) Build(ctx context.Context, template string, end time.Time) (_ store.Stats, err error) {
	dir, err := disk.OpenOS(template)
	if err != nil {
		return store.Stats{}, err
	}
	first, err := firstPlacement(end.Add(-w.Age - time.Minute).UTC().Truncate(time.Second))
	if err != nil {
		return store.Stats{}, err
	}
	if err := (datadir.Placement{Disk: unsyncedDisk{dir}}).Save(first); err != nil {
		return store.Stats{}, err
	}
	r := &fakeReplica{now: first.Founded, values: map[string]record.Record{}}
	r.store, err = jsonstore.Open(unsyncedDisk{dir}, jsonstore.Options{Node: Nodes()[0], Disk: DiskID, Manual: true,
		Unpaced: true, SegmentBytes: w.SegmentBytes, HistoryBegan: first.Founded,
		History: cmp.Or(w.History, 7*24*time.Hour), HistoryBytes: cmp.Or(w.HistoryBytes, 10<<30),
		Now: func() time.Time { return r.now },
		At:  func(point string) { r.rotated = r.rotated || point == jsonstore.PointRotateSealed }})
	if err != nil {
		return store.Stats{}, err
	}
	defer func() { err = errors.Join(err, r.store.Close()) }()
	if err := r.run(ctx, w, first, end); err != nil {
		return store.Stats{}, fmt.Errorf("age the store in %s: %w", template, err)
	}
	return r.store.Stats(), nil
}

func firstPlacement(founded time.Time) (*placement.Document, error) {
	var nodes []placement.Node
	for _, id := range Nodes() {
		nodes = append(nodes, placement.Node{ID: id, Weight: 1, Disk: DiskID})
	}
	first, err := placement.First(nodes, len(nodes), "first nodes: "+strings.Join(Nodes(), ", "))
	if err != nil {
		return nil, err
	}
	first.Cluster = placement.NewClusterID("ringkv-node", nodes)
	first.Founded = founded
	return first, nil
}

// Copy creates the data directory of one of Nodes from a template, which stays as it is.
func Copy(template, data, node string) error { return derive(template, data, node, copyFile) }

// Link is Copy with hard links for history and its indexes, which nodes never change in place. It saves gigabytes, but
// is not for a test that damages those files.
func Link(template, data, node string) error { return derive(template, data, node, os.Link) }

func derive(template, data, node string, shareHistory func(from, to string) error) error {
	files, err := os.ReadDir(template)
	if err != nil {
		return err
	}
	dir, err := disk.OpenOS(data)
	if err != nil {
		return err
	}
	for _, file := range files {
		share := copyFile
		if strings.HasPrefix(file.Name(), "past-") || strings.HasPrefix(file.Name(), "keys-") {
			share = shareHistory
		}
		if err := share(filepath.Join(template, file.Name()), filepath.Join(data, file.Name())); err != nil {
			return err
		}
	}
	first, err := datadir.Placement{Disk: dir}.Load()
	if err != nil {
		return err
	}
	if first == nil {
		return fmt.Errorf("%s has no placement: create it with Build", template)
	}
	return datadir.Assign(unsyncedDisk{dir},
		datadir.Identity{Node: node, Disk: DiskID, Created: first.Founded, History: first.Founded})
}

func copyFile(from, to string) error {
	text, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return os.WriteFile(to, text, 0o600)
}

// An unsyncedDisk skips each fsync. It also hides the disk's size, so that the files are the same on each machine.
type unsyncedDisk struct{ disk.Disk }

func (d unsyncedDisk) Create(name string) (disk.File, error) { return unsynced(d.Disk.Create(name)) }
func (d unsyncedDisk) Open(name string) (disk.File, error)   { return unsynced(d.Disk.Open(name)) }
func (unsyncedDisk) SyncDir() error                          { return nil }

type unsyncedFile struct{ disk.File }

func (unsyncedFile) Sync() error { return nil }

func unsynced(f disk.File, err error) (disk.File, error) {
	if err != nil {
		return nil, err
	}
	return unsyncedFile{f}, nil
}
