// Package offline is the offline export: it reads the keys of a stopped cluster from the data
// directories of its nodes. It reads all released formats, salvages what it can from damaged files,
// and never writes to the directories.
//
//	node1/data ─┐
//	node2/data ─┼─► the newest record of each key, in the order of the keys
//	node3/data ─┘
//
// Start reading at Open.
package offline

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/gofrs/flock"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/node/replica"
	"ringkv/node/store"
	"ringkv/node/store/datadir"
	"ringkv/node/store/disk"
	"ringkv/node/store/jsonstore"
)

// A Cluster is what some nodes of a cluster have stored.
type Cluster struct{ nodes []*node }

// A node is what one node has stored on one disk.
type node struct {
	id, disk string
	intact   bool // false if records are lost, of keys that are unknown
	states   [hashring.Slots]*replica.State
	store.Store
}

func (n *node) identity() string { return placement.Identity(n.id, n.disk) }

// Open opens data directories, whose nodes must have stopped. It includes damaged files that a node
// has quarantined in its directory, and excludes the data of nodes that were removed by force, unless
// no others are named.
func Open(dirs []string) (*Cluster, error) {
	if err := checkOneCluster(dirs); err != nil {
		return nil, err
	}
	c := &Cluster{}
	var last struct { // the latest placement that any node has seen
		Generation uint64
		Lost       []string
	}
	for _, dir := range dirs {
		if err := c.open(dir, func(text []byte) {
			seen := last
			seen.Lost = nil
			if json.Unmarshal(text, &seen) == nil && seen.Generation >= last.Generation {
				last = seen
			}
		}); err != nil {
			return nil, errors.Join(fmt.Errorf("read %s: %w", dir, err), c.Close())
		}
	}
	isLost := func(n *node) bool { return slices.Contains(last.Lost, n.identity()) }
	lost := Cluster{slices.DeleteFunc(slices.Clone(c.nodes), func(n *node) bool { return !isLost(n) })}
	if len(lost.nodes) == len(c.nodes) {
		return c, nil
	}
	c.nodes = slices.DeleteFunc(c.nodes, isLost)
	return c, lost.Close()
}

// checkOneCluster returns an error if the directories are of different clusters, whose keys would mix.
func checkOneCluster(dirs []string) error {
	docs := map[string]*placement.Document{}
	var named []string
	for _, dir := range dirs {
		// A placement that is damaged, or in the unnumbered format, says nothing. The keys can be read all the same.
		if doc, _ := (datadir.Placement{Disk: disk.OpenReadOnly(dir, "")}).Load(); doc != nil {
			docs[dir], named = doc, append(named, dir)
		}
	}
	// A node that was away for long may be related to the first one only through others.
	for n := 1; n < len(named); n++ {
		i := slices.IndexFunc(named[n:], func(dir string) bool {
			return slices.ContainsFunc(named[:n], func(other string) bool {
				return docs[dir].SameCluster(docs[other])
			})
		})
		if i < 0 {
			return fmt.Errorf("%s belongs to the cluster %s, and %s to %s: name the directories of one cluster",
				named[0], docs[named[0]].ClusterID(), named[n], docs[named[n]].ClusterID())
		}
		named[n], named[n+i] = named[n+i], named[n]
	}
	return nil
}

// Close closes the files.
func (c *Cluster) Close() error {
	var errs []error
	for _, n := range c.nodes {
		errs = append(errs, n.Close())
	}
	return errors.Join(errs...)
}

var quarantined = regexp.MustCompile(`^damaged-[0-9T.]+-`) // the name prefix of quarantined files

// open adds the stores in a directory, and calls placement with the text of each placement.json
// there.
func (c *Cluster) open(dir string, placement func(text []byte)) error {
	if err := checkNotInUse(dir); err != nil {
		return err
	}
	names, err := disk.OpenReadOnly(dir, "").List()
	if err != nil {
		return err
	}
	prefixes := []string{""}
	for _, name := range names {
		if p := quarantined.FindString(name); p != "" && !slices.Contains(prefixes, p) {
			prefixes = append(prefixes, p)
		}
	}
	found := false
	for _, prefix := range prefixes {
		files := disk.OpenReadOnly(dir, prefix)
		text, err := disk.ReadFile(files, "placement.json", 1<<20)
		if err == nil {
			placement(text)
		}
		n, err := openNode(files)
		if err != nil {
			return err
		}
		if n != nil {
			c.nodes, found = append(c.nodes, n), true
		}
	}
	if !found {
		return errors.New("there is no segment-00000001.jsonl or the like: name the -data " +
			"directories of nodes")
	}
	return nil
}

// checkNotInUse returns an error if a node has the directory open.
func checkNotInUse(dir string) error {
	path := filepath.Join(dir, "lock")
	if _, err := os.Stat(path); err != nil {
		return nil //nolint:nilerr // a copy may lack the file, and other errors surface later
	}
	lock := flock.New(path, flock.SetFlag(os.O_RDONLY))
	free, err := lock.TryRLock()
	if err == nil && !free {
		err = errors.New("its node runs: stop it, or export through a gateway, without -data")
	}
	return errors.Join(err, lock.Close())
}

// openNode opens the store in files. It returns nil if there is none.
func openNode(files disk.Disk) (*node, error) {
	head, err := firstHeader(files)
	if err != nil || head == nil {
		return nil, err
	}
	n := &node{id: head.Node, disk: head.Disk}
	if head.Format == 2 {
		n.Store, n.intact, err = convert(files)
	} else {
		var s *jsonstore.Store
		s, err = jsonstore.Open(files, jsonstore.Options{Node: n.id, Disk: n.disk, ReadOnly: true})
		if errors.Is(err, store.ErrFormat) { // that error would advise this very export
			err = errors.New("a later version of ringkv wrote the data: use the program ringkv of " +
				"that version")
		}
		if err == nil {
			n.Store, n.intact = s, !s.Incomplete()
		}
	}
	if err != nil {
		return nil, err
	}
	truncated, err := isTruncated(files)
	if err != nil {
		return nil, errors.Join(err, n.Close())
	}
	n.intact = n.intact && !truncated
	for slot := range n.states {
		var s replica.State
		if json.Unmarshal(n.SlotState(slot), &s) == nil && s.Promised != nil {
			n.states[slot] = &s
		}
	}
	return n, nil
}
