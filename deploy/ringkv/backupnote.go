package main

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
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
	// Predecessor is the last backup that another cluster had made in the place before this one's first, at Since.
	Predecessor string    `json:"predecessor,omitempty"`
	Since       time.Time `json:"since,omitzero"`
}

// A folderTable is what a backup keeps of record.FoldersKey. Package migration defines the folders.
type folderTable struct {
	Format  int             `json:"format"`
	Folders json.RawMessage `json:"folders"`
}

func (t folderTable) hasUnknown() bool {
	var folders map[string]struct{ In string }
	_ = json.Unmarshal(t.Folders, &folders) // an invalid table has no such folder
	return slices.Contains(slices.Collect(maps.Values(folders)), struct{ In string }{"unknown"})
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

// restoreOwners tells the cluster who owned which folder in a backup. That counts only where it has lost its own table.
func restoreOwners(ctx context.Context, gateway *client.Client, folders json.RawMessage) error {
	return writeOwnKey(ctx, gateway, record.RestoredKey, folderTable{1, folders})
}

// clusterID returns the ID of the gateway's cluster, or "" if that can't be had, as from release 0.4.
func clusterID(ctx context.Context, gateway *client.Client) string {
	var status struct{ Cluster string }
	_, _ = gateway.FetchJSON(ctx, client.Request{Path: "/status"}, &status)
	return status.Cluster
}
