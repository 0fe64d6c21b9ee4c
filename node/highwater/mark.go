package highwater

import (
	"context"
	"encoding/json"
	"errors"

	"ringkv/hashring/protocol/record"
)

// ErrDenied is wrapped by the errors of Marks if Consul refuses the token.
var ErrDenied = errors.New("access denied")

// Marks holds one value for each node ID.
type Marks interface {
	// Get is a consistent read. modified is the index of the value's last change, 0 if there is no value.
	Get(ctx context.Context, id string) (value []byte, modified uint64, err error)
	// Replace stores a value, or deletes the stored one if value is nil. It does nothing, without an error, if the
	// index is no longer modified.
	Replace(ctx context.Context, id string, value []byte, modified uint64) error
}

// A mark has the newest version of each disk of one node, by the disk's ID. It has several while the placement knows
// several: a machine that is set up anew may start with an empty disk before somebody restores the old one.
type mark map[string]record.Version

// markJSON is how a mark is stored.
type markJSON struct {
	Disks mark `json:"disks"`
	// Refused is the disk that a node has last found outdated, for the cluster's status. It is no promise.
	Refused string `json:"refused,omitempty"`
}

// load returns the mark of a node. A value that can't be parsed counts as an empty mark, and so is replaced.
func load(ctx context.Context, marks Marks, id string) (stored markJSON, modified uint64, _ error) {
	value, modified, err := marks.Get(ctx, id)
	if err != nil || json.Unmarshal(value, &stored) != nil {
		return markJSON{}, modified, err
	}
	return stored, modified, nil
}

// save replaces the mark that load has returned with modified. An empty mark deletes it.
func (m markJSON) save(ctx context.Context, marks Marks, id string, modified uint64) (err error) {
	var value []byte
	if len(m.Disks) > 0 {
		if value, err = json.Marshal(m); err != nil {
			return err
		}
	}
	return marks.Replace(ctx, id, value, modified)
}

// without returns a copy of m that lacks the disks for which drop is true. Its Disks is never nil.
func (m markJSON) without(drop func(disk string) bool) markJSON {
	kept := markJSON{Disks: mark{}}
	for disk, version := range m.Disks {
		if !drop(disk) {
			kept.Disks[disk] = version
		}
	}
	if _, stays := kept.Disks[m.Refused]; stays {
		kept.Refused = m.Refused
	}
	return kept
}
