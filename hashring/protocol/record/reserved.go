package record

import "strings"

// These are the keys in which ringkv stores its own state. Every other key below ReservedPrefix is a
// client's, because released versions let clients use any name.
const (
	ReservedPrefix = ".ringkv/"
	// FoldersKey holds the ownership table of a migration from Consul's KV. Only gateways and nodes write it.
	FoldersKey = ReservedPrefix + "folders"
	// BackupKey describes the last successful backup.
	BackupKey = ReservedPrefix + "backup"
	// WritersPrefix is the folder whose keys say which client is behind the Writer of a version.
	WritersPrefix = ReservedPrefix + "writers/"
)

// Reserved reports whether key holds ringkv's own state.
func Reserved(key string) bool {
	return strings.HasPrefix(key, ReservedPrefix) &&
		(key == FoldersKey || key == BackupKey || strings.HasPrefix(key, WritersPrefix) || IsDecisionKey(key))
}

// Protected reports whether only gateways may write key.
func Protected(key string) bool { return Reserved(key) && key != BackupKey }

// maxOwnState bounds the values for which IsOwnState is true, since any client may write BackupKey.
const maxOwnState = 64 << 10

// IsOwnState reports whether r is the table of folders or the note of the last backup. They don't add up, and
// backups and the start of gateways need them. So they are stored on a full disk, too.
func (r Record) IsOwnState() bool {
	return (r.Key == FoldersKey || r.Key == BackupKey) && len(r.Value) <= maxOwnState
}

// Hidden reports whether a list, export or log of prefix leaves key out. Reserved keys show only to
// those who ask for their folder, and decisions, which have the values of other keys, to nobody.
func Hidden(prefix, key string) bool {
	return Reserved(key) && (!strings.HasPrefix(prefix, ReservedPrefix) || IsDecisionKey(key))
}

// SkipHidden returns where a list of prefix goes on that has read up to the key after. If that is one
// of the many hidden keys below WritersPrefix or DecisionPrefix, it is a position behind them all: keys
// are UTF-8, which has no byte 0xff.
func SkipHidden(prefix, after string) string {
	for _, folder := range []string{WritersPrefix, DecisionPrefix} {
		if Hidden(prefix, after) && strings.HasPrefix(after, folder) {
			return folder + "\xff"
		}
	}
	return after
}
