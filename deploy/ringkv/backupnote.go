package main

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"time"

	"ringkv/deploy/ringkv/internal/client"
)

// This file reads and writes ringkv's own keys: the note on the last backup, and the ownership table (owners.go).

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

// readOwnKey returns the value of one of ringkv's own keys. It is zero if the key has none, or one that isn't a T.
func readOwnKey[T backupNote | ownerTable](ctx context.Context, gateway *client.Client, key string) (value T, err error) {
	err = gateway.Call(ctx, client.Request{Path: "/kv/" + key, Query: url.Values{"raw": {""}}}, &value)
	if f, failed := errors.AsType[*client.Failure](err); failed && f.Missing || errors.Is(err, client.ErrUnreadable) {
		return *new(T), nil
	}
	return value, err
}

func putJSON[T backupNote | ownerTable](ctx context.Context, gateway *client.Client, path string, value T) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return gateway.Call(ctx, client.Request{Method: http.MethodPut, Path: path,
		Header: http.Header{"Content-Type": {"application/json"}}, Body: text}, new(any))
}
