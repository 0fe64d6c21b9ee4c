package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
	"ringkv/node/store/disk"
)

// This file is a node's part in leaving an ID with the disk that has it: see namesake.go in package membership.

// namesakeName is the file that says that another node was seen to run under this node's ID.
const namesakeName = "namesake.txt"

// A holderFile is a membership.HolderMemory in the data directory. It holds for one service only.
type holderFile struct {
	disk    disk.Disk // nil for the memory engine, which remembers nothing
	service string
	log     *slog.Logger
}

func (n *node) holderFile() holderFile { return holderFile{n.storage.disk, n.Service, n.Log} }

func (f holderFile) prefix() string {
	return "In the service " + f.service + ", another node has this ID at "
}

// Holder implements membership.HolderMemory.
func (f holderFile) Holder() string {
	if f.disk == nil {
		return ""
	}
	text, err := disk.ReadFile(f.disk, namesakeName, 4<<10)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.log.Error("can't read whether another node has this ID", "file", namesakeName, "error", err)
	}
	if addr, found := strings.CutPrefix(string(text), f.prefix()); found {
		return strings.TrimSpace(addr)
	}
	return ""
}

// NoteHolder implements membership.HolderMemory.
func (f holderFile) NoteHolder(addr string) {
	var err error
	switch {
	case f.disk == nil:
	case addr == "":
		err = f.disk.Remove(namesakeName)
	default:
		err = disk.WriteFile(f.disk, namesakeName, []byte(f.prefix()+addr+"\n"))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.log.Error("can't note whether another node has this ID", "file", namesakeName, "error", err)
	}
}

// startsBeside reports whether this node goes on although a process with another disk serves under its ID. It does if
// the placement has this node's disk. It also does, unregistered, if an earlier run was refused: a supervisor would
// start it again and again, and its probes can't name the conflict unless it runs.
func (n *node) startsBeside(ctx context.Context, other placement.Member) bool {
	if other.Disk == n.storage.diskID {
		return false
	}
	if n.holderFile().Holder() != "" {
		return true
	}
	doc := n.currentPlacement(ctx)
	if doc == nil {
		return false
	}
	latest := doc.Identities(n.storage.id)
	if len(latest) == 0 || doc.Departed(latest[0]) {
		return false
	}
	self := placement.Identity(n.storage.id, n.storage.diskID)
	if latest[0] == placement.Identity(other.ID, other.Disk) && !doc.Knows(self) {
		n.holderFile().NoteHolder(other.Addr)
	}
	return latest[0] == self
}

// refuseBeside says why this node doesn't start while another process serves under its ID.
func (n *node) refuseBeside(other placement.Member) error {
	serves := fmt.Sprintf("another process serves as node %s at %s", n.storage.id, other.Addr)
	if other.Disk != n.storage.diskID && !n.Node.HasData {
		return fmt.Errorf("%s, in the service %s. To replace that node, stop it, and start this one with an empty -data. To "+
			"add a node, give this one its own -id and -data. If this is a second installation, run `kvnode leave` on "+
			"those of its nodes that have joined the first. Then give it its own -service", serves, n.Service)
	}
	advice := "stop that one first, or give this one its own -id and -data (a copied -data has this id)"
	if other.Disk != n.storage.diskID {
		advice += ". That process has another disk: it has replaced this node, or belongs to a second installation"
	}
	return fmt.Errorf("%s: %s", serves, advice)
}

// currentPlacement returns the placement in Consul, or else the one that this node remembers. It may be nil.
func (n *node) currentPlacement(ctx context.Context) *placement.Document {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	value, _, err := membership.NewKeyQuery(n.Consul.Client, membership.Key(n.Service))(ctx, membership.Question{})
	if err == nil {
		if doc, err := placement.Parse(value); err == nil {
			return doc
		}
	}
	return n.Source.Documents.Snapshot()
}

// announceTimeout is the timeout of the requests of announceWait, and the pause between its tries.
const announceTimeout = 2 * time.Second

// announceWait keeps a note in Consul while this node waits for its ID, so that the cluster's status can name it.
func (n *node) announceWait(ctx context.Context) error {
	kv, key := n.Consul.Client.KV(), membership.NamesakeKey(n.Service, n.storage.id)
	note, err := json.Marshal(membership.RosterNode{ID: n.storage.id, Disk: n.storage.diskID, Addr: n.addr})
	if err != nil {
		return err
	}
	announced := false
	for ; ctx.Err() == nil && !n.mayRegister(); poll.Await(ctx, announceTimeout, n.Source.Cleared()) {
		if announced || !n.Source.WaitsForID() {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, announceTimeout)
		_, err := kv.Put(&api.KVPair{Key: key, Value: note}, new(api.WriteOptions).WithContext(limited))
		cancel()
		announced = err == nil
	}
	if announced {
		limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), announceTimeout)
		defer cancel()
		_, _ = kv.Delete(key, new(api.WriteOptions).WithContext(limited)) // the status ignores a note that is left over
	}
	return nil
}

func (n *node) mayRegister() bool {
	select {
	case <-n.Source.Cleared():
		return true
	default:
		return false
	}
}
