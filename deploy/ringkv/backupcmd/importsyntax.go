package backupcmd

import (
	"bytes"
	"cmp"
	"context"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
	"ringkv/gateway/formats/syntax"
	"ringkv/gateway/formats/valuetext"
	"ringkv/hashring/protocol/record"
)

// This file finds broken values in an export that somebody has edited. A check costs a parse and a read, so without
// -check it covers only the beginning of a large file, and only values that look broken by themselves.

// These bound what an import checks without -check.
const (
	maxImportCheckKeys  = 1000
	MaxImportCheckBytes = 1 << 20
)

// checkSyntax names the broken values that the import would store, and returns an error unless it may go on.
func (r *importRun) checkSyntax(ctx context.Context, c cli.Call, file *keyfile.Reader, survey *keyfile.Survey) error {
	var broken atomic.Int64
	reads, readCtx := errgroup.WithContext(ctx)
	reads.SetLimit(client.Concurrency)
	progress := output.Begin(ctx, output.Phase{Name: "checking the values", Total: survey.Keys})
	defer progress.Finish()
	for n, size := 0, 0; n < survey.Keys && readCtx.Err() == nil; n++ {
		isPastLimit := n >= maxImportCheckKeys || size > MaxImportCheckBytes
		if isPastLimit && !r.guard.Strict {
			c.Inform("checked only the first %s for broken JSON and YAML: -check covers all", output.Count(n, "value"))
			break
		}
		rec, err := file.Next()
		if err != nil {
			return cmp.Or(reads.Wait(), err)
		}
		progress.Add(1)
		size += len(rec.Key) + len(rec.Value)
		if survey.Superseded(n, rec.Key) || !r.mayBeBroken(rec) {
			continue
		}
		reads.Go(func() error {
			old, exists, err := r.guard.ReadOldValue(readCtx, c.Gateway, rec.Key)
			isSkipped := exists && !r.replace.existing
			if err != nil || isSkipped {
				return err
			}
			if found := syntax.Check(rec.Key, old, rec.Value); found != nil {
				c.Hint("%v", found)
				broken.Add(1)
			}
			return nil
		})
	}
	if err := reads.Wait(); err != nil && r.guard.Strict {
		return err
	} else if err != nil {
		c.Hint("%v", err)
	}
	progress.Finish() // a question may follow
	if r.dryRun {
		return r.guard.Admit(ctx, c.Console, int(broken.Load()), nil)
	}
	return r.guard.Admit(ctx, c.Console, int(broken.Load()), r.ask)
}

// mayBeBroken reports whether a line is worth a read of its key's old value.
func (r *importRun) mayBeBroken(rec record.Record) bool {
	// The check is strictest after an old value that parses, and {} does so in both formats.
	isBrokenAs := func(name string) bool { return syntax.Check(name, []byte("{}"), rec.Value) != nil }
	text, encoding := valuetext.Decode(rec.Value)
	text = bytes.TrimSpace(text)
	switch {
	case syntax.Check(rec.Key, nil, rec.Value) != nil:
		return true
	case !r.replace.existing, len(rec.Value) > syntax.MaxBytes:
		return false
	case r.guard.Strict:
		return true
	case encoding == valuetext.Binary:
		return false
	case encoding != valuetext.UTF8, len(text) == 0:
		return true
	case bytes.IndexAny(text, "{[") == 0, bytes.HasPrefix(text, []byte("//")), bytes.HasPrefix(text, []byte("/*")):
		return isBrokenAs(".json")
	default:
		mayBeMapping := bytes.Contains(text, []byte(": ")) || bytes.Contains(text, []byte(":\n"))
		return mayBeMapping && isBrokenAs(".yaml")
	}
}
