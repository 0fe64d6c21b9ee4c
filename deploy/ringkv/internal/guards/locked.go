package guards

import "ringkv/deploy/ringkv/internal/cli"

// This file has what the commands on many keys share to deal with locks. changeset.Spared is the rule.

// IncludeLockedFlag defines -include-locked. effect says what the command then does to such keys.
func IncludeLockedFlag(flags *cli.Flags, to *bool, effect string) {
	flags.BoolVar(to, "include-locked", false, "also change keys that a session holds, and the .lock keys "+
		"of semaphores. "+effect)
}

const (
	DeletionEndsLock = "Deleting a locked key ends its lock, so a second session can acquire the lock"
	HolderStays      = "With -replace, a locked key gets the new value and stays locked"
)

// UndoWords returns the first words of the undo of a command. includeLocked says that the command changes locked keys.
func UndoWords(flags *cli.Flags, includeLocked bool) []string {
	if includeLocked {
		return append(flags.NextCommand("undo"), "-include-locked")
	}
	return flags.NextCommand("undo")
}
