// Package jsonstore is a log-structured storage engine in the style of Bitcask. Its files are JSON
// Lines, which tail -f, jq and grep can read:
//
//	{"key":"a","version":"…","batch":[812,3,64],"head_crc":"…","value":"v","crc":"…"}
//
// The data is a log, cut into segments. Each line is a record, or the state of a slot. The newest
// line of a key counts. Memory holds the keys and the locations of their newest lines, and Get
// reads the value from disk. Compaction copies the live lines out of segments that are mostly
// garbage. The segments that it replaces are retained for a while, for point-in-time reads.
//
// The package doesn't know what versions mean: a record replaces what is there. It isn't for keys
// that outgrow memory. It builds on four internal packages:
//
//	jsonl         the codec of lines, and how a torn write is told from corruption
//	keydir        the in-memory index of keys, and hint files
//	retention     the replaced segments: their manifest, expiry, eviction and backfill
//	versionindex  the sorted index of all versions in a file, for point-in-time reads
//
// Start reading at Apply in write.go (group commit) and Get in read.go. A start is in open.go and
// load.go, compaction in compact.go, the deadline of old values in erase.go, and scrubbing in scrub.go.
// A point-in-time read begins at Past in pointintime.go.
package jsonstore
