package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"ringkv/deploy/ringkv/internal/checkout"
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/protocol/record"
)

// exportDir is export -dir, the inverse of apply.
func exportDir(ctx context.Context, c cli.Call, dir string) error {
	if dir == "" {
		return &settings.UsageError{Problem: "-dir is empty: is a variable of the shell not set?"}
	}
	folder, err := checkout.Folder(c.Arg())
	if err != nil {
		return &settings.UsageError{Problem: "name a folder of keys, as in ringkv export -dir config app/" +
			c.LeadingSlashAdvice()}
	}
	c.Args = []string{folder}
	e := dirExport{console: c.Console}
	if e.writer, err = checkout.NewWriter(dir, folder); err != nil {
		return err
	}
	defer e.writer.Close()
	err = client.ForEach(c.Gateway.Records(ctx, folder), e.add)
	e.warn()
	if err := c.ExplainEmptyList(e.keys, err); err != nil {
		return e.discard(err, dir)
	}
	if err := e.writer.KeepEmptyFolders(); err != nil {
		return e.discard(err, dir)
	}
	ignored, err := e.writer.Ignored(ctx)
	if err != nil {
		return e.discard(err, dir)
	}
	c.HintKeys(ignored[:min(len(ignored), maxIgnoredNames)], len(ignored),
		"Git ignores these files, so git add leaves them out:")
	switch {
	case e.refused > 0:
		return fmt.Errorf("%s has %s, and is missing the %s named above. Rename or delete such keys, and export again, or "+
			"else apply the directory only without -delete", output.Printable(dir), output.Count(e.files, "file"),
			output.Count(e.refused, "key"))
	case len(ignored) > 0:
		return fmt.Errorf("%s has all keys, but a clone would be missing the %s named above, and apply -delete would fail "+
			"there. Commit them with git add -f, or move those keys out of %s, and export again", output.Printable(dir),
			output.Count(len(ignored), "file"), output.Printable(folder))
	case e.files == 0:
		c.Hint("%s has only empty folders, and apply needs at least one file", output.Printable(folder))
	}
	c.Inform("wrote %s to %s, through the gateway %s", output.Count(e.files, "file"), output.Printable(dir), c.Gateway)
	return nil
}

// maxIgnoredNames limits the list of the files that Git ignores.
const maxIgnoredNames = 100

// A dirExport writes keys as files, and notes what the files lack.
type dirExport struct {
	console              *output.Console
	writer               *checkout.Writer
	keys, files, refused int
	temporary            output.SomeKeys // keys that end with their TTL or their session
	flagged              output.SomeKeys // keys that have flags
}

func (e *dirExport) add(rec record.Record) error {
	e.keys++
	err := e.writer.Write(rec.Key, rec.Value)
	if _, isRefused := errors.AsType[checkout.NameError](err); isRefused {
		e.console.Hint("%s can't be a file: %v", output.Printable(rec.Key), err)
		e.refused++
		return nil
	}
	if err != nil || strings.HasSuffix(rec.Key, "/") {
		return err
	}
	e.files++
	if rec.Expires != 0 || rec.EndsWithSession() {
		e.temporary.Add(1, rec.Key)
	}
	if rec.Flags != 0 {
		e.flagged.Add(1, rec.Key)
	}
	return nil
}

// discard removes the files of an export that has failed with err, since apply would take them for all keys. It returns
// the error to report.
func (e *dirExport) discard(err error, dir string) error {
	if e.keys == 0 {
		return err
	}
	if removeErr := e.writer.Discard(); removeErr != nil {
		return fmt.Errorf("%w. The export is incomplete: remove what is in %s, and export again (%w)", err,
			output.Printable(dir), removeErr)
	}
	return fmt.Errorf("%w. The export is incomplete, so its files were removed: export again", err)
}

func (e *dirExport) warn() {
	if e.temporary.N > 0 {
		e.console.Hint("files have no ttl or session, so apply would make these keys permanent: %s", e.temporary)
	}
	if e.flagged.N > 0 {
		e.console.Hint("files have no flags, so apply would create these keys without theirs: %s", e.flagged)
	}
}
