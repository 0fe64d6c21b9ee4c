// Package versionindex builds and searches version indexes. A version index is an immutable sorted
// file, like an SSTable, that lists every version of every key in one segment, with the location of
// its line. Point-in-time reads use it to find what a key was without scanning the segment.
//
//	+--------------+
//	| data block   |  entries, sorted by key and version; about 4 KiB in each block
//	| …            |
//	+--------------+ ◄── data end
//	| index block  |  one entry for each block of the level below: its first key and version,
//	| …            |  its offset, and the oldest and the newest version in it
//	+--------------+ ◄── root
//	| index block  |  the top level; if there is only one data block, that is the root
//	+--------------+
//	| footer       |
//	+--------------+
//
// So a search reads one block of each level. The bytes are:
//
//	footer  | data end: 4 | root: 4 | "ringkv keys 2\n" | CRC32C of these: 4 |
//	block   | length of the entries: 4 | CRC32C of the entries: 4 | entry | entry | … |
//	entry   | shared: v | unshared: v | key suffix | version: 16 | flags: 1 |
//	        | offset: v | length: v | value size: v | origin: 16 | expires: v | newest: 16 | lock |
//	lock    | session length: v | session | index: v | delete: 1 | delay: v | until: v |
//
// Numbers of 4 bytes are little-endian, v is a uvarint, and versions are big-endian so that their
// bytes sort. Keys are prefix-compressed: shared counts the bytes in common with the previous key
// of the block. The last four fields are present only if the flags say so. Only the index of a
// segment of format 5 or later has locks, and only from format 6 on voids.
//
// In an index block, the origin field holds the newest version in the block that the entry points
// to, so that a search for recent changes can skip that block. Indexes of 0.3 don't have that.
// Likewise, the expires field holds the HLC of the oldest version, for searches of an earlier time.
// Indexes of 0.9 or earlier don't have that.
//
// The package opens no files and reads no values. Start reading at Builder.Finish and
// Reader.Search. A Collector merges the entries of several files into one page of results.
package versionindex
