// Package retention keeps the segments that compaction has replaced, so that point-in-time reads
// can find old values in them, and deletes them when they expire or the disk needs the room.
//
// Before compaction replaces a segment, the file gets a second name, a hard link:
//
//	segment-00000002.jsonl ──► past-20261224T140500.123Z-00000002-9f86d081884c7d65.jsonl
//
// The time is that of the compaction. Each line in the file was either superseded before then, or
// copied to the new segment. So a value can be found for the retention period after it was
// superseded. Unless history needs nearly all of the segment, an Extract gets such a name instead.
//
// The package owns the files past-*, keys-* and history.json. It reads no records, and treats
// version indexes as opaque bytes. Start reading at Archive.Retain, then Archive.Trim in expire.go.
// manifest.go tracks since when history is complete, evict.go handles a full disk, and backfill.go
// stores history that was copied from other replicas. replace.go swaps files for smaller ones.
// limit.go and allowance.go have the size limit, and loss.go gives up files that can't be read.
package retention
