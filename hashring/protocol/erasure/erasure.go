// Package erasure has what gateways, nodes and ringkv share about the erasure of a key's old values, and the rule that
// says which records hold such a value. It does no I/O.
//
//	ringkv erase ── POST /erase/KEY ──► gateway ── Request ──► each node, until its Report says that it is done
//	             ◄── lines of Progress ─┘
//
// gateway/handlers/erase serves the gateway's route, and package jsonstore changes the files. Start reading at
// Request.Redact.
package erasure

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"ringkv/hashring/protocol/record"
)

const (
	// Path is the gateway's route, which the key follows.
	Path = "/erase/"
	// NodePath is the route at which a node takes a Request, and responds with a Report.
	NodePath = "/erase-values"
	// MaxTransactions is the largest number of Request.Transactions.
	MaxTransactions = 20_000
)

// ErrClockInDoubt says that a node can't erase yet, since a wrong clock would move the beginning of its history. That is
// normal for some seconds after its start.
var ErrClockInDoubt = errors.New("this node's clock is unchecked or far off: see ringkv status, and try again")

// A Request asks a node to erase the old values of a key. It is safe to repeat.
type Request struct {
	Key string `json:"key"`
	// UpTo is a version that a quorum has for the key. No earlier write can take effect any more, and later ones stay.
	UpTo record.Version `json:"up_to"`
	// Keep is the version by which clients know the value at UpTo. It is zero if the key has none.
	Keep record.Version `json:"keep,omitzero"`

	// Transactions has the IDs of all transactions after KnownSince that may have written the key, in order. The key's
	// history doesn't tell about earlier ones, so a node has to read each of their decisions.
	Transactions []record.Version `json:"transactions,omitempty"`
	KnownSince   record.Version   `json:"known_since"`
}

// A KeyRange has the keys from First to Last, including both.
type KeyRange struct{ First, Last string }

// Ranges returns all keys whose records can hold an old value of the key.
func (r *Request) Ranges() []KeyRange {
	ranges := []KeyRange{{r.Key, r.Key}, {record.DecisionPrefix, record.DecisionKey(r.KnownSince)},
		{record.PlansPrefix, record.PlansPrefix + "\xff"}}
	for _, id := range r.Transactions {
		ranges = append(ranges, KeyRange{record.DecisionKey(id), record.DecisionKey(id)})
	}
	return ranges
}

// A Redaction says what has to happen to a record. The zero Redaction leaves it as it is.
type Redaction struct {
	Drop  bool   // the record loses its value
	Value []byte // if it isn't nil, the record gets this value
}

// IsZero reports whether the record stays as it is.
func (r Redaction) IsZero() bool { return !r.Drop && r.Value == nil }

// MayHold reports whether a record can hold an old value of the key, by its key and versions alone.
func (r *Request) MayHold(rec *record.Record) bool {
	if !rec.Exists() {
		return false
	}
	if rec.Key == r.Key {
		return r.isOld(rec)
	}
	id, isDecision := record.TransactionOf(rec.Key)
	isPlan := strings.HasPrefix(rec.Key, record.PlansPrefix)
	return (isDecision && !id.After(r.UpTo)) || (isPlan && !rec.Known().After(r.UpTo))
}

// isOld reports whether a record of the key is from before UpTo, and not the value that the key has there.
func (r *Request) isOld(rec *record.Record) bool {
	isLater := rec.Version.After(r.UpTo) && rec.Known().After(r.UpTo)
	return rec.Known() != r.Keep && !isLater
}

// Redact returns what takes the old values of the key out of an undamaged record. A transaction's decision keeps the
// values of other keys, which reads of the past may need. The plan of a rollout is dropped, since none does.
func (r *Request) Redact(rec *record.Record) Redaction {
	if !r.MayHold(rec) || len(rec.Value) == 0 {
		return Redaction{}
	}
	if rec.Key == r.Key {
		return Redaction{Drop: true}
	}
	id, isDecision := record.TransactionOf(rec.Key)
	if !isDecision {
		return Redaction{Drop: r.isInPlan(rec.Value)}
	}
	changes, err := record.DecodeChanges(id, rec.Value)
	if err != nil { // no read can use the value, and it may have any key
		return Redaction{Drop: true}
	}
	if change := changes[r.Key]; len(change.Value) == 0 || !r.isOld(&change) {
		return Redaction{}
	}
	return Redaction{Value: record.EraseChange(rec.Value, r.Key)}
}

// isInPlan reports whether the plan of a rollout has a value for the key, or can't be decoded.
func (r *Request) isInPlan(value []byte) bool {
	type change struct {
		Key   string `json:"key"`
		Value []byte `json:"value"`
	}
	var plan struct {
		Changes []change `json:"changes"`
	}
	if json.Unmarshal(value, &plan) != nil {
		return true
	}
	return slices.ContainsFunc(plan.Changes, func(c change) bool { return c.Key == r.Key && len(c.Value) > 0 })
}

// A Report is a node's response to a Request. A node works on a request for some seconds at a time.
type Report struct {
	// Files is the number of the node's files, and Left how many of them it has yet to search. Rewritten counts those that it
	// has replaced for this response.
	Files     int `json:"files"`
	Left      int `json:"left"`
	Rewritten int `json:"rewritten"`

	// The rest is valid once Left is 0, and says why the node may still have an old value, or get one.

	// Current has the keys whose current record on this node holds an old value: the key itself if the node is behind, the
	// decision of an unfinished transaction, or the plan of a rollout.
	Current []string `json:"current,omitempty"`
	// SetAside says that the data directory has damaged-… files, which a node never changes.
	SetAside bool `json:"set_aside,omitempty"`
	// Copying says that the node is copying keys or history from other nodes, or has yet to.
	Copying bool `json:"copying,omitempty"`
	// Generation is that of the node's placement, or 0 if it isn't part of one.
	Generation uint64 `json:"generation"`
}

// Progress is a line of the gateway's response. One comes each second, and the last one has Done set.
type Progress struct {
	Nodes []NodeProgress `json:"nodes"`
	// Done says that the gateway has finished. If Success isn't set too, some of Nodes have a Problem.
	Done    bool `json:"done"`
	Success bool `json:"success"`
	// Versions is the number of the key's versions in history, including its current value.
	Versions int `json:"versions"`
	// Found is set together with Success.
	Found Found `json:"found,omitempty"`
}

// Found says what the cluster has had under the exact name of an erasure. An erasure also succeeds for a name that was
// never a key, so a client needs this to tell whether it has named the key that it meant.
type Found string

const (
	// FoundValues means that the key has had an old value that isn't empty. An earlier request may have erased it.
	FoundValues Found = "values"
	// FoundCurrent means that the key's only known value is its current one, which no erasure removes.
	FoundCurrent Found = "current"
	// FoundName means that the key has had only empty values, like the marker of a folder, or that a transaction has named it.
	FoundName Found = "name"
	// FoundNothing means that neither the keys, their history nor the nodes' files have the name.
	FoundNothing Found = "nothing"
)

// NodeProgress says how far one node has come.
type NodeProgress struct {
	ID        string `json:"id"`
	Files     int    `json:"files"`
	Left      int    `json:"files_left"`
	Rewritten int    `json:"files_rewritten"`
	// Problem says why the node may still have an old value, and what to do.
	Problem string `json:"problem,omitempty"`
}
