package record

import "strings"

// These are the keys in which ringkv stores its own state. Every other key below ReservedPrefix is a
// client's, because released versions let clients use any name.
const (
	ReservedPrefix = ".ringkv/"
	// FoldersKey holds the ownership table of a migration from Consul's KV. Only gateways write it.
	FoldersKey = ReservedPrefix + "folders"
	// BackupKey describes the last successful backup.
	BackupKey = ReservedPrefix + "backup"
	// WritersPrefix is the folder whose keys say which client is behind the Writer of a version.
	WritersPrefix = ReservedPrefix + "writers/"
)

// Reserved reports whether key holds ringkv's own state.
func Reserved(key string) bool {
	return strings.HasPrefix(key, ReservedPrefix) &&
		(key == FoldersKey || key == BackupKey || strings.HasPrefix(key, WritersPrefix))
}

// Protected reports whether only gateways may write key.
func Protected(key string) bool { return key == FoldersKey || strings.HasPrefix(key, WritersPrefix) }

// Hidden reports whether a list, export or log of prefix leaves key out. Reserved keys show only to
// those who ask for their folder.
func Hidden(prefix, key string) bool {
	return Reserved(key) && !strings.HasPrefix(prefix, ReservedPrefix)
}

// SkipHidden returns where a list of prefix goes on that has read up to the key after. If that is one
// of the many hidden keys below WritersPrefix, it is a position behind them all: keys are UTF-8, which
// has no byte 0xff.
func SkipHidden(prefix, after string) string {
	if Hidden(prefix, after) && strings.HasPrefix(after, WritersPrefix) {
		return WritersPrefix + "\xff"
	}
	return after
}
