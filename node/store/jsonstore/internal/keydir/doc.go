// Package keydir is the in-memory index of the log, like Bitcask's keydir: it maps each key, and
// each slot's state, to the location of its newest line.
//
//	Index ──► table of a slot ──► Entry: version, flags, segment, offset, size
//	      └─► keyOrder: one B-tree with the keys of all slots, for lists
//
// It holds no values and does no I/O. A Hint is the serialized part of the index that points into
// one segment.
//
// Start reading at Index.Put and Index.Get. The memory layout is in table.go, the removal of
// tombstones in tombstones.go, snapshots in snapshot.go, and what compaction needs in compaction.go.
package keydir
