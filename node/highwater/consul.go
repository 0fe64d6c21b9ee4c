package highwater

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/hashicorp/consul/api"
)

// Key returns the key in Consul that has the mark of a node. It lies beside the placement, so the nodes' ACL policy
// covers it, and gateways hide it from their clients.
func Key(service, id string) string { return "ringkv/" + service + "/marks/" + id }

// InConsul returns the Marks of a cluster in Consul's KV.
func InConsul(client *api.Client, service string) Marks { return consulMarks{client.KV(), service} }

type consulMarks struct {
	kv      *api.KV
	service string
}

// Get implements Marks.
func (c consulMarks) Get(ctx context.Context, id string) ([]byte, uint64, error) {
	key := Key(c.service, id)
	pair, _, err := c.kv.Get(key, (&api.QueryOptions{RequireConsistent: true}).WithContext(ctx))
	if pair == nil {
		return nil, 0, explain("read", key, err)
	}
	return pair.Value, pair.ModifyIndex, nil
}

// Replace implements Marks.
func (c consulMarks) Replace(ctx context.Context, id string, value []byte, modified uint64) error {
	pair, write := &api.KVPair{Key: Key(c.service, id), Value: value, ModifyIndex: modified}, c.kv.CAS
	if value == nil {
		write = c.kv.DeleteCAS
	}
	_, _, err := write(pair, (&api.WriteOptions{}).WithContext(ctx))
	return explain("write", pair.Key, err)
}

// explain adds what was attempted to an error of Consul's client, and ErrDenied to a refusal. err may be nil.
func explain(verb, key string, err error) error {
	if status, ok := errors.AsType[api.StatusError](err); ok && status.Code == http.StatusForbidden {
		err = fmt.Errorf("%w: %w", ErrDenied, err)
	}
	if err != nil {
		return fmt.Errorf("%s the key %s: %w", verb, key, err)
	}
	return nil
}
