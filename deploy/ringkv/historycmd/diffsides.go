package historycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/protocol/record"
)

// This file is diff with two keys or two folders. It reads exports, which fail if the token can't read every key, so
// that a hidden key never looks absent.

// A keyPair is what the two sides have under one name. The record of a side that lacks the key is zero.
type keyPair struct {
	Name string        // relative to the folders, or else the second key
	A, B record.Record `json:",omitzero"`
}

// A sidesRun is one comparison of the keys or folders a and b.
type sidesRun struct {
	cli.Call
	a, b      string
	different output.Spool[keyPair]
	// These count the keys of each side, and the pairs that differ.
	inA, inB, differences int
}

func diffSides(ctx context.Context, c cli.Call) error {
	r := sidesRun{Call: c, a: c.Args[0], b: c.Args[1]}
	defer r.different.Close()
	read := r.readKeys
	switch isFolder := r.a == cli.AsFolder(r.a); {
	case r.a == "" || r.b == "":
		return &settings.UsageError{Problem: "KEY is empty: is a variable of the shell not set?"}
	case isFolder != (r.b == cli.AsFolder(r.b)):
		return &settings.UsageError{Problem: "name two keys, or two folders that both end in a slash"}
	case isFolder:
		read = r.readFolders
	}
	if err := read(ctx); err != nil {
		return err
	}
	if err := r.checkEmptySides(); err != nil {
		return err
	}
	if r.differences == 0 {
		c.Inform("%s and %s are equal", output.Printable(r.a), output.Printable(r.b))
		return nil
	}
	if _, err := r.different.Print(ctx, c.Out, "KEY\tDIFFERENCE\tFIRST\tSECOND\n", 1, r.row); err != nil {
		return err
	}
	return cli.AnswerNo(&settings.Exit{Status: 1})
}

func (r *sidesRun) add(p keyPair) error {
	if p.A.Exists() {
		r.inA++
	}
	if p.B.Exists() {
		r.inB++
	}
	if p.A.Exists() && p.B.Exists() && p.A.SameValue(p.B) {
		return nil
	}
	r.differences++
	return r.different.Add(p)
}

// checkEmptySides warns of a side without keys, whose name may have a typo. It fails if that is all but certain.
func (r *sidesRun) checkEmptySides() error {
	empty := r.WithName(r.a)
	if r.inA > 0 {
		empty = r.WithName(r.b)
	}
	advice := cmp.Or(empty.LeadingSlashAdvice(), empty.ListAdvice())
	switch {
	case r.inA > 0 && r.inB > 0:
	case r.inA == 0 && r.inB == 0:
		return fmt.Errorf("there is no key at %s, nor at %s%s", output.Printable(r.a), output.Printable(r.b), advice)
	case empty.LeadingSlashAdvice() != "":
		return fmt.Errorf("there is no key at %s%s", output.Printable(empty.Arg()), advice)
	default:
		r.Hint("there is no key at %s%s", output.Printable(empty.Arg()), advice)
	}
	return nil
}

func (r *sidesRun) readKeys(ctx context.Context) error {
	a, err := r.readKey(ctx, r.a)
	if err != nil {
		return err
	}
	b, err := r.readKey(ctx, r.b)
	if err != nil {
		return err
	}
	return r.add(keyPair{r.b, a, b})
}

// readKey returns the record of a key, which is zero if the key is certain to be missing.
func (r *sidesRun) readKey(ctx context.Context, key string) (record.Record, error) {
	rec, err := keyspace.ReadArgument(ctx, r.WithName(key))
	if !errors.Is(err, client.ErrNoKey) {
		return rec, err
	}
	if isFolder, _ := r.Gateway.HasFolder(ctx, cli.AsFolder(key)); isFolder { // a token may lack the right to list it
		return rec, fmt.Errorf("%s is a folder: end both names in a slash", output.Printable(key))
	}
	return record.Record{}, nil
}

// readFolders merges the two sorted folders in constant memory.
func (r *sidesRun) readFolders(ctx context.Context) error {
	var first output.Spool[record.Record]
	defer first.Close()
	if err := r.readFolder(ctx, r.a, first.Add); err != nil {
		return err
	}
	next, stop := iter.Pull2(first.All())
	defer stop()
	a, spoolErr, more := next()
	// takeUpTo adds the keys of the first folder that sort before a name, and returns its record of that name, if any.
	takeUpTo := func(name string) (same record.Record, err error) {
		for more && err == nil && spoolErr == nil && a.Key <= r.a+name {
			if a.Key == r.a+name {
				same = a
			} else {
				err = r.add(keyPair{Name: a.Key[len(r.a):], A: a})
			}
			a, spoolErr, more = next()
		}
		return same, cmp.Or(err, spoolErr)
	}
	if err := r.readFolder(ctx, r.b, func(b record.Record) error {
		name := b.Key[len(r.b):]
		same, err := takeUpTo(name)
		if err != nil {
			return err
		}
		return r.add(keyPair{name, same, b})
	}); err != nil {
		return err
	}
	const afterAllNames = "\xff" // no UTF-8 has this byte
	_, err := takeUpTo(afterAllNames)
	return err
}

// readFolder calls do with each key. It fails if Consul has a part of the folder, since those keys would look absent.
func (r *sidesRun) readFolder(ctx context.Context, folder string, do func(record.Record) error) error {
	r.Gateway.ForgetLeftOut()
	if err := client.ForEach(r.Gateway.Records(ctx, folder), do); err != nil {
		return fmt.Errorf("read %s: %w", output.Printable(folder), err)
	}
	if r.Gateway.LeftOut() != "" {
		return fmt.Errorf("%s can't be compared, since %w: %s. Name folders that are wholly in ringkv",
			output.Printable(folder), cli.ErrAllInConsul, r.Gateway.LeftOut())
	}
	return nil
}

func (r *sidesRun) row(ctx context.Context, p keyPair) (string, error) {
	if r.JSON {
		return "", r.PrintJSON(diffObject{Key: p.Name, Was: exportLine(p.A), Is: exportLine(p.B)})
	}
	ch := keyspace.Change{Was: keyspace.EventOf(p.A), Is: keyspace.EventOf(p.B)}
	a, b, _, err := keyspace.Compare(ctx, r.Gateway, ch.Was, ch.Is)
	if err != nil {
		return "", err
	}
	lines, err := keyspace.ChangedLines(ctx, r.Call, keyspace.Comparison{Change: ch, Old: a, New: b})
	if err != nil {
		return "", err
	}
	difference := "differs"
	if !p.B.Exists() {
		difference = "only in " + output.Printable(r.a)
	} else if !p.A.Exists() {
		difference = "only in " + output.Printable(r.b)
	}
	return fmt.Sprintf("%s\t%s\t%s\t%s\n%s", output.Printable(p.Name), difference, a, b, lines), nil
}
