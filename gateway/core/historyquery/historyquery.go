// Package historyquery reads history from a quorum of nodes: it sends an asof.Query to the replicas, hedges, and merges
// their answers. It serves point-in-time reads, logs, backups, and a node's backfill. It authorizes nothing, and doesn't
// resolve pending transactions: package history does both for clients, and follows one read from end to end.
//
// Start reading at Nodes.Changes.
package historyquery

import (
	"context"
	"math"
	"reflect"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// A Source answers history queries from a quorum of nodes.
type Source interface {
	// Changes returns one page of lines in order, and where the next page starts, nil after the last.
	// The result has every acknowledged write and no rejected one, or Changes returns an error: asof.TooOld, or one of
	// package coordinator. A page may be empty, and still have a next one. With a Filter, keys that it doesn't select may be returned, too.
	Changes(ctx context.Context, q asof.Query) ([]asof.Line, *asof.Place, error)
}

// SizeOf returns about how many bytes of memory lines take.
func SizeOf(lines []asof.Line) (bytes int) {
	lineBytes := int(reflect.TypeFor[asof.Line]().Size())
	for i := range lines {
		bytes += lineBytes + len(lines[i].Key) + len(lines[i].Value)
	}
	return bytes
}

// AfterKey returns the position after all lines of a key. The empty key, which no record has,
// stands for the start.
func AfterKey(key string) (p asof.Place) {
	if key != "" {
		p = asof.Place{Key: key, Version: record.Version{HLC: math.MaxUint64, Writer: math.MaxUint64}}
	}
	return p
}
