package keyspace

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/backups"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/hashring/protocol/record"
)

// This file has all that the commands know of the format of the ownership table, which says whether a key belongs to
// Consul or to ringkv. The gateway defines that format in an internal package, so this is a partial copy, and its
// tests read the gateway's testdata.

// An OwnerTable is the part of the value of record.FoldersKey that the commands use.
type OwnerTable struct {
	Format int `json:"format"`
	// Folders stays encoded, so that a backup and its restore keep the members that folderOwner lacks.
	Folders json.RawMessage `json:"folders"`
	// Enforced are the folders whose entries bind all programs, and not only gateways with -from-consul.
	Enforced []string `json:"enforced,omitempty"`
	// Pins is empty, except in the data directories of a cluster that was stopped while it had -consul-keys.
	Pins backups.Pins `json:"consul_keys,omitempty"`
}

// A keyStore is the owner of a folder. It is empty for keys that no folder of the table contains, which are ringkv's.
type keyStore string

const (
	InConsul  keyStore = "consul"
	InRingkv  keyStore = "ringkv"
	InUnknown keyStore = "unknown" // the cluster has lost its record of the owner
)

// A folderOwner is the table's entry for one folder.
type folderOwner struct {
	In    keyStore
	Turn  int // the number of the move that brought the folder to its owner; 0 if it has never moved
	Since time.Time
}

// FolderOwners has the table's entries by folder. The folder "" contains all keys.
type FolderOwners map[string]folderOwner

// NewOwnerTable returns a table with the encoded folders of a backup's manifest.
func NewOwnerTable(folders json.RawMessage) OwnerTable {
	return OwnerTable{Format: 1, Folders: folders}
}

// ReadOwnerTable returns the cluster's table, which is zero if the cluster has none.
func ReadOwnerTable(ctx context.Context, gateway *client.Client) (OwnerTable, error) {
	return ReadOwnKey[OwnerTable](ctx, gateway, record.FoldersKey)
}

// ParseOwnerTable decodes the value of record.FoldersKey. It returns the zero table if the value doesn't decode, since
// early releases let clients store that key.
func ParseOwnerTable(value []byte) (t OwnerTable) {
	if json.Unmarshal(value, &t) != nil {
		return OwnerTable{}
	}
	return t
}

func (t OwnerTable) Owners() (o FolderOwners) {
	_ = json.Unmarshal(t.Folders, &o) // an invalid table has no folders
	return o
}

// IsEnforced reports whether all programs obey the table for key. The entries that release 0.4 wrote bind only
// gateways with -from-consul.
func (t OwnerTable) IsEnforced(key string) bool {
	return slices.ContainsFunc(t.Enforced, func(folder string) bool { return strings.HasPrefix(key, folder) })
}

// DescribeInConsul lists the folders and pins by which Consul may own keys with a prefix, in the words that the
// commands use for a gateway's list. It returns "" if there are none.
func (t OwnerTable) DescribeInConsul(prefix string) string {
	owners := t.Owners()
	names := []string{cmp.Or(prefix, "*")}
	if owners.Of(prefix).In != InConsul {
		names = slices.DeleteFunc(slices.Sorted(maps.Keys(owners)),
			func(folder string) bool { return owners[folder].In != InConsul || !strings.HasPrefix(folder, prefix) })
	}
	for _, pin := range t.Pins {
		if strings.HasPrefix(pin, "*") || strings.HasPrefix(pin, prefix) || strings.HasPrefix(prefix, pin) {
			names = append(names, pin)
		}
	}
	return client.NameFolders(names)
}

// LeaveToConsul makes Consul the owner of a folder, and keeps the other entries as they are. t.Folders must be a JSON
// object.
func (t *OwnerTable) LeaveToConsul(folder string) {
	var folders map[string]json.RawMessage
	_ = json.Unmarshal(t.Folders, &folders)
	folders[folder] = json.RawMessage(`{"in":"consul"}`)
	t.Folders, _ = json.Marshal(folders)
}

// Of returns the entry of the longest folder that contains a key or prefix. It is zero if no folder does, and for
// ringkv's own keys, which never move.
func (o FolderOwners) Of(name string) folderOwner {
	if len(o) == 0 || strings.HasPrefix(name, record.ReservedPrefix) || strings.HasPrefix(name, "ringkv/") {
		return folderOwner{}
	}
	for name != "" && o[name].In == "" {
		name = name[:len(name)-1]
	}
	return o[name]
}

// HasUnknown reports whether the owner of some folder is unknown.
func (o FolderOwners) HasUnknown() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(o)), func(e folderOwner) bool { return e.In == InUnknown })
}

// adoptedAt returns the folders that ringkv has owned since exactly t, sorted.
func (o FolderOwners) adoptedAt(t time.Time) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(o)),
		func(folder string) bool { return o[folder].In != InRingkv || !o[folder].Since.Equal(t) })
}
