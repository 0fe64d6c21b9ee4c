package main

import (
	"cmp"
	"flag"
	"fmt"

	"ringkv/gateway/changeset"
	"ringkv/gateway/record"
)

// This file has what the commands on many keys share to deal with locks. changeset.Spared is the rule.

// whyLocked says why a plan leaves a key alone that holds now and is to hold next, and returns "" if it doesn't.
func (p *plan[K]) whyLocked(now, next record.Record) string {
	if p.includeLocked {
		return ""
	}
	return changeset.Spared(now, next)
}

// includeLockedFlag defines -include-locked. effect says what the command then does to such keys.
func includeLockedFlag(flags *flag.FlagSet, to *bool, effect string) {
	flags.BoolVar(to, "include-locked", false, "also change keys that a session holds, and the .lock keys "+
		"of semaphores. "+effect)
}

const (
	deletionEndsLock = "Deleting a locked key ends its lock, so a second session can acquire the lock"
	holderStays      = "With -replace, a locked key gets the new value and stays locked"
)

// someKeys counts keys, and names the first.
type someKeys struct {
	n     int
	first string
}

func (k *someKeys) add(n int, key string) { k.n, k.first = k.n+n, cmp.Or(k.first, key) }

// String implements fmt.Stringer.
func (k someKeys) String() string {
	if k.n == 1 {
		return printable(k.first)
	}
	return fmt.Sprintf("%d keys, such as %s", k.n, printable(k.first))
}
