package authz

import (
	"context"
	"slices"
	"strings"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/protocol/record"
)

// This file decides who gets ringkv's own keys. Their values describe other keys, so a rule for their names isn't enough.
// All of these names begin with record.ReservedPrefix.
//
//	key                      describes                                   a token reads it
//	record.DecisionPrefix    transactions and rollouts, with values      never, nor does a trusted client: see consulacl
//	record.WritersPrefix     authors, reasons, mirrors and migrations    never: /log/ and other routes show its share
//	record.FoldersKey        the folders and locks of a migration        if it may read all of those, and no old value
//	record.BackupKey         no key                                      like any other key

var (
	errPrivateKey = &consulacl.Error{Err: consulacl.ErrDenied, Detail: "the keys below " + record.WritersPrefix +
		" describe all folders, so no token may read or write them: use ringkv log, ringkv mirrors or ringkv rollouts"}
	errOldTable = &consulacl.Error{Err: consulacl.ErrDenied, Detail: "an old value of " + record.FoldersKey +
		" may name any folder, so no token may read it: use /kv/" + record.FoldersKey + " for the current one"}
	errTableNamesOthers = &consulacl.Error{Err: consulacl.ErrDenied, Detail: "this key names folders or keys that the token " +
		"can't read: send a token that may read all names in -from-consul, and the locks in those folders"}
)

// whyPrivate returns nil unless a key is denied to the client whatever its token's rules say.
func (c Client) whyPrivate(name string) *consulacl.Error {
	switch {
	case !strings.HasPrefix(name, record.ReservedPrefix), c.Unrestricted():
		return nil
	case strings.HasPrefix(name, record.WritersPrefix):
		return errPrivateKey
	case name == record.FoldersKey && c.readsOldValues:
		return errOldTable
	}
	return nil
}

// isPrivate reports whether no token opens a key for the client. An operation on all keys of a prefix leaves such a key
// out, or no token could run it.
func (c Client) isPrivate(name string) bool {
	return record.IsDecisionKey(name) || c.whyPrivate(name) != nil
}

// checkValue refuses those of ringkv's own keys whose values may describe keys that the client can't read.
func (c Client) checkValue(ctx context.Context, name string) error {
	if err := c.whyPrivate(name); err != nil {
		return err
	}
	if c.owners == nil || name != record.FoldersKey {
		return nil
	}
	view, err := c.owners.View(ctx)
	if err != nil {
		return err
	}
	may, err := c.rights.Which(ctx, Read, view.Table.Names())
	if slices.Contains(may, false) {
		return errTableNamesOthers
	}
	return err
}

// CheckWritable refuses a key that only nodes and gateways write, whatever a client's token allows. Store applies it
// to each write, so a handler calls it only to refuse early.
func CheckWritable(name string) error {
	detail := record.FoldersKey + " says which folders are in Consul, and only gateways write it: leave this key " +
		"out. ringkv adopt and ringkv release change it"
	switch {
	case !record.Protected(name):
		return nil
	case record.IsDecisionKey(name):
		return consulacl.Client{}.Lacks(Write, name)
	case strings.HasPrefix(name, checkpoint.Prefix):
		detail = "the keys below " + checkpoint.Prefix + " are the checkpoints of mirrors, and only ringkv mirror and " +
			"ringkv promote write them, each for its own folder: leave them out"
	case name != record.FoldersKey:
		detail = "the keys below " + record.WritersPrefix + " say who changed a key, and only gateways write them: " +
			"leave them out. They expire by themselves"
	}
	return &consulacl.Error{Err: consulacl.ErrDenied, Detail: detail}
}
