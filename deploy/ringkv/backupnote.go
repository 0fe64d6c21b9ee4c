package main

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"time"

	"ringkv/deploy/internal/client"
)

// This file reads and writes the keys in which a cluster keeps what its backups need to know. It uses /kv/, which
// -consul-keys never sends on to Consul.

// A backupNote is the value of record.BackupKey.
type backupNote struct {
	Time time.Time `json:"time"`
	Name string    `json:"name"`
	Keys int       `json:"keys"`
	// Predecessor is the last backup that another cluster had made in the place before this one's first, at Since.
	Predecessor string    `json:"predecessor,omitempty"`
	Since       time.Time `json:"since,omitzero"`
}

// A folderTable is what a backup keeps of record.FoldersKey. Package migration defines the folders.
type folderTable struct {
	Format  int             `json:"format"`
	Folders json.RawMessage `json:"folders"`
}

// stores returns the store of each folder: ringkv, consul or unknown.
func (t folderTable) stores() map[string]string {
	var folders map[string]struct{ In string }
	_ = json.Unmarshal(t.Folders, &folders) // an invalid table has no folders
	stores := map[string]string{}
	for folder, entry := range folders {
		stores[folder] = entry.In
	}
	return stores
}

// leaveToConsul makes a folder Consul's. The table is valid.
func (t *folderTable) leaveToConsul(folder string) {
	var folders map[string]json.RawMessage
	_ = json.Unmarshal(t.Folders, &folders)
	folders[folder] = json.RawMessage(`{"in":"consul"}`)
	t.Folders, _ = json.Marshal(folders)
}

// storeOf returns the store of the longest folder that contains a name, "" if none does.
func storeOf(stores map[string]string, name string) string {
	for name != "" && stores[name] == "" {
		name = name[:len(name)-1]
	}
	return stores[name]
}

// readOwnKey returns the value of one of ringkv's own keys. It is zero if the key has none, or one that isn't a T.
func readOwnKey[T backupNote | folderTable](ctx context.Context, gateway *client.Client, key string) (value T, err error) {
	err = gateway.Call(ctx, client.Request{Path: "/kv/" + key, Query: url.Values{"raw": {""}}}, &value)
	if f, failed := errors.AsType[*client.Failure](err); failed && f.Missing || errors.Is(err, client.ErrUnreadable) {
		return *new(T), nil
	}
	return value, err
}

func writeOwnKey[T backupNote | folderTable](ctx context.Context, gateway *client.Client, key string, value T) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return gateway.Call(ctx, client.Request{Method: http.MethodPut, Path: "/kv/" + key,
		Header: http.Header{"Content-Type": {"application/json"}}, Body: text}, new(any))
}

// clusterID returns the ID of the gateway's cluster, or "" if that can't be had, as from release 0.4.
func clusterID(ctx context.Context, gateway *client.Client) string {
	var status struct{ Cluster string }
	_, _ = gateway.FetchJSON(ctx, client.Request{Path: "/status"}, &status)
	return status.Cluster
}
