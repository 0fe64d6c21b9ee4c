package consulkv

import (
	"testing"

	"ringkv/gateway/core/watch"
	"ringkv/hashring/protocol/record"
)

func TestListIndex(t *testing.T) {
	tests := []struct {
		name   string
		client uint64
		keys   int
		hash   uint32
		want   uint64
	}{
		{"first time", 0, 1, 0x10, 1<<32 | 0x10},
		{"no change", 5<<32 | 0x10, 1, 0x10, 5<<32 | 0x10},
		{"higher hash", 5<<32 | 0x10, 1, 0x20, 5<<32 | 0x20},
		{"lower hash", 5<<32 | 0x20, 1, 0x10, 6<<32 | 0x10},
		{"hash 0", 0, 1, 0, 1 << 32},
		{"hash below the client's number", 0x10, 1, 0x10, 1<<32 | 0x10},
		{"all numbers used up", 1<<48 - 2, 1, 0x10, 1<<32 | 0x10},
		{"the highest number", 1<<48 - 2, 1, 1<<32 - 2, 1<<48 - 2},
		{"a key's number", 1<<48 + 0x10, 1, 0x10, 1<<32 | 0x10},
		{"something where nothing was", 5<<32 | 0x11, 1, 0x10, 6<<32 | 0x10},
		{"nothing, first time", 0, 0, 0, 1},
		{"nothing any more", 5<<32 | 0x10, 0, 0, 5<<32 | 0x11},
		{"still nothing", 5<<32 | 0x11, 0, 0, 5<<32 | 0x11},
	}
	for _, tt := range tests {
		got := ListIndex(tt.client, watch.Summary{Keys: tt.keys, Hash: tt.hash})
		if got != tt.want {
			t.Errorf("%s: ListIndex(%#x, %d keys with %#x) = %#x, want %#x",
				tt.name, tt.client, tt.keys, tt.hash, got, tt.want)
		}
	}
}

func TestKeyIndex(t *testing.T) {
	present := record.Record{Version: record.Version{HLC: 1 << 52, Writer: 1}}
	again := present
	again.Version.HLC, again.Origin = 1<<52+9, present.Version
	deleted := record.Record{Version: present.Version, Deleted: true}
	index := present.Version.Index()
	tests := []struct {
		name   string
		client uint64
		held   record.Record
		want   uint64
	}{
		{"a value", 0, present, index},
		{"a value that the client has", index, present, index},
		{"a value that was stored again", index, again, index},
		{"a value where nothing was", 1, present, index},
		{"never written", 0, record.Record{}, 1},
		{"deleted", index, deleted, index | 1},
		{"still deleted", index | 1, deleted, index | 1},
	}
	for _, tt := range tests {
		if got := keyIndex(tt.client, tt.held); got != tt.want {
			t.Errorf("%s: keyIndex(%d) = %d, want %d", tt.name, tt.client, got, tt.want)
		}
	}
}
