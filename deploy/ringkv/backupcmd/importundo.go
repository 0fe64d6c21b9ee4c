package backupcmd

import (
	"context"
	"io"
	"net/url"
	"strings"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
)

// This file makes the undo command of import -replace. The gateway tells no versions, and counts an equal key as stored.
// So history has to show whether the import has changed anything, and whether its writes have the mark of its run.

// maxUnmarkedKeys bounds the search for an import's writes among changes without its mark.
const maxUnmarkedKeys = 1024

// An importUndo has what is known before the first write.
type importUndo struct {
	gateway *client.Client
	line    plan.UndoLine
	run     record.Run
	since   record.Version // zero if the keys have no history
}

func beginImportUndo(ctx context.Context, gateway *client.Client, undoWords []string, extent importExtent) *importUndo {
	place := extent.prefix
	if extent.keys > 1 {
		place = place[:strings.LastIndex(place, "/")+1]
	}
	return &importUndo{gateway: gateway, line: plan.UndoLine{Words: undoWords, Places: []string{place}},
		run: gateway.BeginRun(), since: plan.PresentTime(ctx, gateway, place)}
}

// command returns the command line that rolls the import back, or "" if there is none. reread returns the file's keys.
func (u *importUndo) command(ctx context.Context, reread func() *keyfile.Reader) string {
	if u.since.IsZero() {
		u.gateway.Console.Inform("there is no undo command, since the history of these keys can't be read")
		return ""
	}
	isMarked, unmarked, err := u.findMark(ctx, reread())
	if err == nil && !isMarked && !hasAnyKey(reread(), unmarked) {
		return ""
	}
	u.line.SetRun(u.run)
	u.line.AddWritesAfter(u.since, isMarked || err != nil) // in doubt, the command must spare other clients' writes
	return u.line.Command()
}

// findMark reports whether a change since the import's start has its mark. If none has, it returns the changed keys.
//
// It first tries the file's first key. For the log of a folder, each node has to index all that the import has written.
func (u *importUndo) findMark(ctx context.Context, file *keyfile.Reader) (isMarked bool, unmarked map[string]bool, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), plan.UndoLookupTimeout)
	defer cancel()
	place := u.line.Places[0]
	if first, err := file.Next(); err == nil && first.Key != place {
		if isMarked, _, _ := u.readChanges(ctx, first.Key); isMarked { // after an error, the folder decides
			return true, nil, nil
		}
	}
	return u.readChanges(ctx, place)
}

// readChanges is findMark for the log of one key or folder.
func (u *importUndo) readChanges(ctx context.Context, name string) (isMarked bool, unmarked map[string]bool, err error) {
	unmarked = map[string]bool{}
	r := client.Request{Path: "/log/", Key: name, Query: url.Values{"changed": {""}, "since": {u.since.String()}}}
	err = u.gateway.FetchLines(ctx, r, client.Decoding(func(e keyspace.Event) error {
		if u.run.Made(e.Version) {
			return io.EOF
		}
		if e.Version.After(u.since) && len(unmarked) < maxUnmarkedKeys {
			unmarked[e.Key] = true
		}
		return nil
	}))
	if err == io.EOF {
		return true, nil, nil
	}
	return false, unmarked, err
}

func hasAnyKey(file *keyfile.Reader, keys map[string]bool) bool {
	for len(keys) > 0 {
		rec, err := file.Next()
		if err != nil {
			return false
		}
		if keys[rec.Key] {
			return true
		}
	}
	return false
}
