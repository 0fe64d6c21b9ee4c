package changecmd

import (
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/guards"
)

var Mv = cli.Command{
	Name: "mv", Args: "SOURCE DEST", About: "renames a key, or with -r a folder", JSON: guards.PlanJSON,
	More: `
  ringkv mv app/db/hots app/db/host
  ringkv mv app/limit app/old/
  ringkv mv -r app/staging/ app/test/

A key keeps its type, flags and expiry time. It is created at DEST and deleted at SOURCE in
one transaction, unless the move goes key by key. A DEST that ends in a slash is the folder
to move the key into. A key that has a different value is overwritten only with -replace.

With -r, app/staging/a becomes app/test/a, with or without the slashes, and other keys in
DEST stay. The plan is printed first, and needs confirmation. Up to 512 keys are moved
atomically, since each move changes two keys. Together they must fit the gateway's
-max-value. If someone else has changed a source or a destination since the plan, nothing is
moved. Keys that a session holds are neither moved nor overwritten.

Larger folders need -key-by-key, which copies each key and then deletes its source. If mv is
killed or fails, a key may be in both places: run mv again to finish. It is in neither only if
someone else deletes the copy, as an opposite mv does. A running mv then restores the source.

At the end, mv prints the ringkv undo command that rolls the change back in both places. The
exit status is 0 if all keys of the plan were moved and Consul has no further keys of SOURCE,
and otherwise 1.`,
	Prepare: func(flags *cli.Flags) cli.RunFunc { return prepareCopy(flags, true) },
	Writes:  true, HasDiffs: true, NoMeans: "SOURCE doesn't exist",
}
