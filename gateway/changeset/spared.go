package changeset

import "ringkv/gateway/record"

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
