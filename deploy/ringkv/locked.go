package main

import "flag"

// This file has what the commands on many keys share to deal with locks. changeset.Spared is the rule.

// includeLockedFlag defines -include-locked. effect says what the command then does to such keys.
func includeLockedFlag(flags *flag.FlagSet, to *bool, effect string) {
	flags.BoolVar(to, "include-locked", false, "also change keys that a session holds, and the .lock keys "+
		"of semaphores. "+effect)
}

const (
	deletionEndsLock = "Deleting a locked key ends its lock, so a second session can acquire the lock"
	holderStays      = "With -replace, a locked key gets the new value and stays locked"
)
