package fakeconsul

import (
	"errors"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/consul/api"
)

// maxBodySize is Consul's default for both kv_max_value_size and txn_max_req_len.
const maxBodySize = 512 << 10

var missingKey = failure(http.StatusBadRequest, "Missing key name")

func bodyTooLarge(r *request, setting string) response {
	return failure(http.StatusRequestEntityTooLarge, "Request body(%d bytes) too large, max size: %d bytes. "+
		"See https://developer.hashicorp.com/docs/agent/config/config-files#%s.", len(r.body), maxBodySize, setting)
}

// withKey cleans and validates the key in a path, as Consul does since 1.22.
func withKey(serve func(*request) response) func(*request) response {
	return func(r *request) response {
		if r.name != "" {
			isFolder := strings.HasSuffix(r.name, "/")
			r.name = path.Clean(r.name)
			if isFolder && r.name != "/" {
				r.name += "/"
			}
		}
		if err := validateName(r.name); err != nil {
			return failure(http.StatusInternalServerError, "%v", err)
		}
		return serve(r)
	}
}

func (c *Consul) getKeys(r *request) response {
	if r.query.Has("keys") || r.query.Has("recurse") {
		return c.block(r, &c.keysChanged, func() (response, bool) { return c.listKeys(r) })
	} else if r.name == "" {
		return missingKey
	}
	return c.block(r, &c.keysChanged, func() (response, bool) {
		e, found := c.keys.entries.Get(r.name)
		switch {
		case !found:
			return response{status: http.StatusNotFound, index: c.keys.index}, false
		case r.query.Has("raw"):
			return response{text: string(e.Value), index: e.ModifyIndex}, true
		}
		return response{value: []entry{e}, index: e.ModifyIndex}, true
	})
}

func (c *Consul) listKeys(r *request) (resp response, found bool) {
	entries, index := c.keys.list(r.name)
	switch found = len(entries) > 0; {
	case !found && (r.name != "" || !r.query.Has("keys")):
		return response{status: http.StatusNotFound, index: index}, false
	case !r.query.Has("keys"):
		return response{value: entries, index: index}, true
	}
	names, separator := make([]string, len(entries)), r.query.Get("separator")
	for i, e := range entries {
		names[i] = e.Key
		if folder, _, isBelow := strings.Cut(e.Key[len(r.name):], separator); isBelow && separator != "" {
			names[i] = r.name + folder + separator
		}
	}
	return response{value: slices.Compact(names), index: index}, found
}

func (c *Consul) putKey(r *request) response {
	if len(r.body) > maxBodySize {
		return bodyTooLarge(r, "kv_max_value_size")
	}
	return c.writeKey(r, api.KVTxnOp{Verb: api.KVSet, Key: r.name, Value: r.body},
		map[string]api.KVOp{"cas": api.KVCAS, "acquire": api.KVLock, "release": api.KVUnlock})
}

func (c *Consul) deleteKeys(r *request) response {
	return c.writeKey(r, api.KVTxnOp{Verb: api.KVDelete, Key: r.name},
		map[string]api.KVOp{"cas": api.KVDeleteCAS, "recurse": api.KVDeleteTree})
}

// writeKey completes op from the query, and runs it as a transaction. At most one of the query parameters in verbs may
// select another verb.
func (c *Consul) writeKey(r *request, op api.KVTxnOp, verbs map[string]api.KVOp) response {
	plain := op.Verb
	for param, verb := range verbs {
		if r.query.Has(param) {
			if op.Verb != plain {
				return failure(http.StatusBadRequest, "Conflicting flags: %s\n", r.query.Encode())
			}
			op.Verb = verb
		}
	}
	if op.Key == "" && op.Verb != api.KVDeleteTree {
		return missingKey
	}
	op.Session = r.query.Get("acquire") + r.query.Get("release")
	var flagsErr, casErr error
	if r.query.Has("flags") {
		op.Flags, flagsErr = strconv.ParseUint(r.query.Get("flags"), 10, 64)
	}
	if r.query.Has("cas") {
		op.Index, casErr = strconv.ParseUint(r.query.Get("cas"), 10, 64)
	}
	if err := errors.Join(flagsErr, casErr); err != nil {
		return failure(http.StatusInternalServerError, "%v", err)
	}
	_, failed := c.transact([]api.KVTxnOp{op})
	if len(failed) == 0 {
		return response{value: true}
	} else if _, isConflict := errors.AsType[conflict](failed[0].err); isConflict {
		return response{value: false}
	}
	return failure(http.StatusInternalServerError, "raft apply failed: %v", failed[0].err)
}
