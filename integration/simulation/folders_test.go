package simulation

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/historyquery"
	"ringkv/gateway/core/watch"
	"ringkv/gateway/handlers/consulkv"
	"ringkv/gateway/handlers/history"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file lists keys through a gateway's /v1/kv/, where the folder cache answers.

func consulAPI(co *coordinator.Coordinator, changes *watch.Watcher, options consulkv.Options, then historyquery.Source,
	cluster httpapi.Cluster) *httpapi.Router {
	r := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	r.Cluster = cluster
	httpapi.MountKV(r, authz.NewStore(co), httpapi.Limits{MaxValue: 1 << 20, MaxInflight: 64 << 20})
	consulkv.Mount(r, authz.NewConsulStore(co), authz.NewWatcher(changes, changes), options)
	history.Mount(r, authz.NewStore(co), then, history.Options{MaxSkew: maxSkew})
	return r
}

// getList sends a query for allKeys, decodes the answer into list, and returns its index.
func getList(ctx context.Context, t *target, query string, list any) (index string, err error) {
	answer := httptest.NewRecorder()
	t.api.ServeHTTP(answer, httptest.NewRequestWithContext(ctx, "GET", "/v1/kv/"+allKeys+"?"+query, nil))
	index = answer.Header().Get("X-Consul-Index")
	switch {
	case answer.Code == http.StatusOK:
		return index, json.Unmarshal(answer.Body.Bytes(), list)
	case answer.Code == http.StatusNotFound:
		return index, nil
	}
	return "", &coordinator.Error{Err: coordinator.ErrQuorumUnavailable, NoEffect: true,
		Detail: fmt.Sprint(answer.Code, " ", answer.Body)}
}

// getFolder returns all keys with their values. With an index, it waits for another one.
func (w *world) getFolder(ctx context.Context, t *target, index string) (
	keys []coordinator.Listed, next string, err error,
) {
	var entries []struct {
		Key         string
		Value       []byte
		ModifyIndex uint64
	}
	next, err = getList(ctx, t, "recurse&index="+index, &entries)
	for _, e := range entries {
		version := w.versionOf(string(e.Value), e.ModifyIndex)
		if version.IsZero() {
			w.fail("a list has %q as %q with the index %d, which nobody wrote", e.Key, e.Value,
				e.ModifyIndex)
		}
		keys = append(keys, coordinator.Listed{Key: e.Key, Version: version})
	}
	return keys, next, err
}

// versionOf returns the version of a value that has this ModifyIndex, zero if there is none.
func (w *world) versionOf(value string, index uint64) record.Version {
	w.mu.Lock()
	defer w.mu.Unlock()
	for version, sent := range w.sent {
		if sent == value && version.Index() == index {
			return version
		}
	}
	return record.Version{}
}

// separator returns one with which most of the keys lie in one subfolder.
func (p *plan) separator() string { return p.keys[0][len(allKeys):][:1] }

// subfolders returns what a list with the separator shows of some keys.
func (p *plan) subfolders(keys []coordinator.Listed) string {
	var names []string
	for _, k := range keys {
		name, _ := wire.Subfolder(k.Key, allKeys, p.separator())
		names = append(names, name)
	}
	return strings.Join(slices.Compact(names), " ")
}

// isSkipped reports whether a list with the separator says nothing about a key, since it has an
// earlier one of the same subfolder.
func (p *plan) isSkipped(key string, listed []coordinator.Listed) bool {
	name, nested := wire.Subfolder(key, allKeys, p.separator())
	return nested && slices.ContainsFunc(listed, func(k coordinator.Listed) bool {
		return strings.HasPrefix(k.Key, name) && k.Key < key
	})
}
