package backupcmd

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
)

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

func putJSON[T backupNote | keyspace.OwnerTable](ctx context.Context, gateway *client.Client, path string, value T) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return gateway.Call(ctx, client.Request{Method: http.MethodPut, Path: path,
		Header: http.Header{"Content-Type": {"application/json"}}, Body: text}, new(any))
}
