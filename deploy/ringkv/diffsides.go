package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"

	"ringkv/deploy/ringkv/internal/client"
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
	call
	a, b      string
	different output.Spool[keyPair]
	// These count the keys of each side, and the pairs that differ.
	inA, inB, differences int
}

func diffSides(ctx context.Context, c call) error {
	r := sidesRun{call: c, a: c.args[0], b: c.args[1]}
	defer r.different.Close()
	read := r.readKeys
	switch isFolder := r.a == asFolder(r.a); {
	case r.a == "" || r.b == "":
		return &settings.UsageError{Problem: "KEY is empty: is a variable of the shell not set?"}
	case isFolder != (r.b == asFolder(r.b)):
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
		inform("%s and %s are equal", printable(r.a), printable(r.b))
		return nil
	}
	if _, err := r.different.Print(ctx, c.out, "KEY\tDIFFERENCE\tFIRST\tSECOND\n", 1, r.row); err != nil {
		return err
	}
	return answerNo(&settings.Exit{Status: 1})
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
	empty := r.on(r.a)
	if r.inA > 0 {
		empty = r.on(r.b)
	}
	advice := cmp.Or(empty.leadingSlashAdvice(), empty.listAdvice())
	switch {
	case r.inA > 0 && r.inB > 0:
	case r.inA == 0 && r.inB == 0:
		return fmt.Errorf("there is no key at %s, nor at %s%s", printable(r.a), printable(r.b), advice)
	case empty.leadingSlashAdvice() != "":
		return fmt.Errorf("there is no key at %s%s", printable(empty.arg()), advice)
	default:
		hint("there is no key at %s%s", printable(empty.arg()), advice)
	}
	return nil
}

// on returns a call whose argument is one side.
func (r *sidesRun) on(side string) call { return call{gateway: r.gateway, args: []string{side}} }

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
	rec, err := r.on(key).readArgument(ctx)
	if !errors.Is(err, client.ErrNoKey) {
		return rec, err
	}
	if isFolder, _ := r.gateway.HasFolder(ctx, asFolder(key)); isFolder { // a token may lack the right to list it
		return rec, fmt.Errorf("%s is a folder: end both names in a slash", printable(key))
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

// readFolder is eachRecord, but fails if Consul has a part of the folder, since those keys would look absent.
func (r *sidesRun) readFolder(ctx context.Context, folder string, do func(record.Record) error) error {
	r.gateway.ForgetLeftOut()
	if err := r.eachRecord(ctx, folder, do); err != nil {
		return fmt.Errorf("read %s: %w", printable(folder), err)
	}
	if r.gateway.LeftOut() != "" {
		return fmt.Errorf("%s can't be compared, since %w: %s. Name folders that are wholly in ringkv",
			printable(folder), errAllInConsul, r.gateway.LeftOut())
	}
	return nil
}

func (r *sidesRun) row(ctx context.Context, p keyPair) (string, error) {
	if r.json {
		return "", r.printJSON(diffObject{Key: p.Name, Was: exportLine(p.A), Is: exportLine(p.B)})
	}
	ch := change{Was: eventOf(p.A), Is: eventOf(p.B)}
	a, b, _, err := compare(ctx, r.gateway, ch.Was, ch.Is)
	if err != nil {
		return "", err
	}
	lines, err := r.changedLines(ctx, comparison{ch, a, b})
	if err != nil {
		return "", err
	}
	difference := "differs"
	if !p.B.Exists() {
		difference = "only in " + printable(r.a)
	} else if !p.A.Exists() {
		difference = "only in " + printable(r.b)
	}
	return fmt.Sprintf("%s\t%s\t%s\t%s\n%s", printable(p.Name), difference, a, b, lines), nil
}
