// Package consulapi has the rules of Consul's KV API that hold whichever store serves a request, so that packages
// consulkv, consulproxy and migration can't disagree on them. list.go has the form of a list.
package consulapi

import (
	"cmp"
	"net/url"
	"time"

	consul "github.com/hashicorp/consul/api"
)

// Writes has all verbs of a transaction, and whether they write.
var Writes = map[consul.KVOp]bool{
	consul.KVSet: true, consul.KVCAS: true, consul.KVDelete: true, consul.KVDeleteCAS: true,
	consul.KVDeleteTree: true, consul.KVLock: true, consul.KVUnlock: true,
	consul.KVGet: false, consul.KVGetOrEmpty: false, consul.KVGetTree: false,
	consul.KVCheckIndex: false, consul.KVCheckNotExists: false, consul.KVCheckSession: false,
}

// IsTree reports whether the key of op is a prefix.
func IsTree(op *consul.KVTxnOp) bool {
	return op.Verb == consul.KVGetTree || op.Verb == consul.KVDeleteTree
}

// MaxWait is the longest wait of a blocking query.
const MaxWait = 10 * time.Minute

// Wait returns how long a blocking query waits, without jitter.
func Wait(query url.Values) (time.Duration, error) {
	wait, err := time.ParseDuration(cmp.Or(query.Get("wait"), "0"))
	if wait <= 0 {
		wait = 5 * time.Minute
	}
	return min(wait, MaxWait), err
}

// ForeignPause is how long a blocking query waits whose index says nothing of what the client has seen, and
// which Consul would keep waiting. To wait for a change could miss one that came before, such as a deletion, and
// to answer at once makes a busy loop of a client that sends the same index again.
const ForeignPause = time.Second
