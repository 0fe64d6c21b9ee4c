package main

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"ringkv/deploy/internal/client"
	"ringkv/gateway/record"
)

// This file reads and writes the keys in which a cluster keeps what its backups need to know. It uses /kv/, which
// -consul-keys never sends on to Consul.

// A backupNote is the value of record.BackupKey.
type backupNote struct {
	Time time.Time `json:"time"`
	Name string    `json:"name"`
	Keys int       `json:"keys"`
	// First is the time of the cluster's first backup. Older ones in any place are another cluster's.
	First time.Time `json:"first,omitzero"`
	// InConsul says that the backup lacks keys because Consul has them.
	InConsul bool `json:"in_consul,omitempty"`
}

// A folderTable is what commands need of record.FoldersKey. Package migration defines the folders.
type folderTable struct {
	Format  int             `json:"format"`
	Folders json.RawMessage `json:"folders"`
	// Enforced are the folders whose entries all programs obey.
	Enforced []string `json:"enforced,omitempty"`
	Pins     []string `json:"consul_keys,omitempty"`
	// PinsUntil has the entries that have left -consul-keys.
	PinsUntil map[string]time.Time `json:"consul_keys_until,omitempty"`
}

// isPinned is consulproxy.Keys.Has, whose package would link the HTTP server.
func (t folderTable) isPinned(key string) bool {
	return slices.ContainsFunc(t.Pins, func(pin string) bool {
		suffix, isSuffix := strings.CutPrefix(pin, "*")
		return isSuffix && strings.HasSuffix(key, suffix) || strings.HasPrefix(key, pin)
	})
}

// A folderOwner is the entry of one folder.
type folderOwner struct {
	In    string // ringkv, consul or unknown
	Turn  int    // 0 if the folder has never moved
	Since time.Time
}

type folderOwners map[string]folderOwner

func (t folderTable) owners() (o folderOwners) {
	_ = json.Unmarshal(t.Folders, &o) // an invalid table has no folders
	return o
}

// leaveToConsul makes a folder Consul's. The table is valid.
func (t *folderTable) leaveToConsul(folder string) {
	var folders map[string]json.RawMessage
	_ = json.Unmarshal(t.Folders, &folders)
	folders[folder] = json.RawMessage(`{"in":"consul"}`)
	t.Folders, _ = json.Marshal(folders)
}

// of returns the entry of the longest folder that contains a name. It is zero if none does, or the name never moves.
func (o folderOwners) of(name string) folderOwner {
	if len(o) == 0 || strings.HasPrefix(name, record.ReservedPrefix) || strings.HasPrefix(name, "ringkv/") {
		return folderOwner{}
	}
	for name != "" && o[name].In == "" {
		name = name[:len(name)-1]
	}
	return o[name]
}

// readOwnKey returns the value of one of ringkv's own keys. It is zero if the key has none, or one that isn't a T.
func readOwnKey[T backupNote | folderTable](ctx context.Context, gateway *client.Client, key string) (value T, err error) {
	err = gateway.Call(ctx, client.Request{Path: "/kv/" + key, Query: url.Values{"raw": {""}}}, &value)
	if f, failed := errors.AsType[*client.Failure](err); failed && f.Missing || errors.Is(err, client.ErrUnreadable) {
		return *new(T), nil
	}
	return value, err
}

func putJSON[T backupNote | folderTable](ctx context.Context, gateway *client.Client, path string, value T) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return gateway.Call(ctx, client.Request{Method: http.MethodPut, Path: path,
		Header: http.Header{"Content-Type": {"application/json"}}, Body: text}, new(any))
}

// A gatewayStatus is what commands need of /status.
type gatewayStatus struct {
	Version string
	Cluster string // the ID; release 0.4 doesn't tell it
}

// statusOf returns the gateway's status, which is zero if it can't be had.
func statusOf(ctx context.Context, gateway *client.Client) (status gatewayStatus) {
	_, _ = gateway.FetchJSON(ctx, client.Request{Path: "/status"}, &status)
	return status
}

// checkGuardsOldCopies refuses a gateway of release 0.4 once an entry has left -consul-keys. It would let old copies
// replace the values.
func checkGuardsOldCopies(ctx context.Context, gateway *client.Client) error {
	if !strings.HasPrefix(statusOf(ctx, gateway).Version, "0.4.") {
		return nil
	}
	if table, _ := readOwnKey[folderTable](ctx, gateway, record.FoldersKey); len(table.PinsUntil) == 0 { // or the token may not know
		return nil
	}
	return errors.New("keys have left -consul-keys, and this gateway is too old to tell their old copies from their " +
		"values: name a newer one with -gateway, or add -include-shadowed")
}
