package changeset

import (
	"strings"

	"ringkv/hashring/protocol/record"
)

// Spared says why commands that change many keys leave a key alone unless they are told otherwise, and returns
// "" if they don't. now is what the key holds, and next what the command would store.
//
// Such keys belong to running programs. To delete one lets a second session acquire the lock. To overwrite one
// names another leader than the holder, or lets more sessions into a semaphore than its limit. To bring one back
// without its session leaves a dead leader that nothing ever deletes.
func Spared(now, next record.Record) string {
	switch {
	case now.Exists() && now.Holder() != "":
		return "a session holds its lock"
	case now.Exists() && record.IsSemaphoreKey(now.Key):
		return "it coordinates a lock or semaphore"
	case next.EndsWithSession():
		return "it had to end with its session"
	}
	return ""
}

// NoOtherKeys is the parameter with which a request to /apply/ fails if its folder has a key that it doesn't name, and
// that is no bystander.
const NoOtherKeys = "no-other-keys"

// IsBystander reports whether a key of a folder doesn't count when the folder is compared with a directory: it is
// Spared, or is named like a dot file.
func IsBystander(folder string, now record.Record) bool {
	isDotted := strings.Contains("/"+strings.TrimPrefix(now.Key, folder), "/.")
	return isDotted || Spared(now, record.Record{}) != ""
}
