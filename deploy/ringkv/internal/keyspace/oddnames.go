package keyspace

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
)

// This file reaches keys that Consul has, and that no path can name there.

// NeedsTransaction reports whether the argument may be such a key, given the error of its read.
func NeedsTransaction(c cli.Call, err error) bool {
	if client.IsConsulName(c.Arg()) {
		return false
	}
	return client.FailureOf(err).Status == http.StatusNotImplemented
}

// transaction returns the request for some operations on the argument.
func transaction(c cli.Call, verbs ...api.KVOp) client.Request {
	var ops api.TxnOps
	for _, verb := range verbs {
		ops = append(ops, &api.TxnOp{KV: &api.KVTxnOp{Verb: verb, Key: c.Arg()}})
	}
	body, _ := json.Marshal(ops) // never fails for this type
	return client.Request{Method: http.MethodPut, Path: "/v1/txn", Body: body}
}

func GetByTransaction(ctx context.Context, c cli.Call) ([]byte, error) {
	var answer api.TxnResponse
	err := c.Gateway.Call(ctx, transaction(c, api.KVGet), &answer)
	switch {
	case isRolledBack(err), err == nil && (len(answer.Results) != 1 || answer.Results[0].KV == nil): // ACLs filter results
		return nil, client.ErrNoKey
	case err != nil:
		return nil, err
	}
	return answer.Results[0].KV.Value, nil
}

func DeleteByTransaction(ctx context.Context, c cli.Call) error {
	err := c.Gateway.Write(ctx, transaction(c, api.KVGet, api.KVDelete))
	if isRolledBack(err) {
		return errors.New("the token may not delete it in Consul, or somebody else just has")
	}
	return err
}

func isRolledBack(err error) bool {
	return client.FailureOf(err).Status == http.StatusConflict
}
