package plan

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/changeset"
	"ringkv/hashring/protocol/record"
)

// This file carries out the plan of rm -r by a recursive delete. That stores only tombstones, so it works for any number of
// keys, and on full disks. Its request can't name each key. It has a limit instead, and the plan's versions above that:
//
//	the plan has     a at 9:00    b at 9:30    c at 11:59:58    d tomorrow      and was begun at 12:00
//	the request      up to 9:30, and the versions of c and d
//
// Any write that the plan hasn't seen has another version above the limit, so its key stays.

const (
	// maxTransactionDeletes is the most bytes of values that rm -r deletes by a transaction, which stores them twice more.
	// Gateways take that much however full the disks are.
	maxTransactionDeletes = 256 << 10
	// writeLifetime is how long after its timestamp a write may still arrive, with the default timeout and clock skew.
	writeLifetime = 15 * time.Second
)

// A folderDeletion is the state of a plan with a DeletedFolder.
type folderDeletion struct {
	// began is the cluster's time before the plan has read a key. It is zero if the gateway has responded with rejection.
	began     record.Version
	rejection error
	request   changeset.FolderDeletion
}

// beginFolderDeletion asks the gateway whether it would take a recursive delete. Call it before any key is read.
func (p *Plan) beginFolderDeletion(ctx context.Context) {
	if p.DeletedFolder != "" && !p.KeyByKey {
		p.deletion.began, p.deletion.rejection = p.Gateway.TryDeleteFolder(ctx, p.DeletedFolder)
	}
}

// prefersFolderDeletion reports whether the plan deletes a folder that is more than a small transaction.
func (p *Plan) prefersFolderDeletion() bool {
	return p.DeletedFolder != "" && (p.oldBytes > maxTransactionDeletes || p.checkFits(p.MaxBytes) != nil)
}

// tryFolderDeletion prepares the request of a recursive delete. It returns an obstacle if the plan needs another mode.
func (p *Plan) tryFolderDeletion() (obstacle, err error) {
	if leftOut := p.Gateway.LeftOut(); leftOut != "" {
		return fmt.Errorf("a folder can't be deleted at once while Consul has a part of it (%s)", leftOut), nil
	}
	f, isRejected := errors.AsType[*client.Failure](p.deletion.rejection)
	switch {
	case p.deletion.rejection == nil:
	case !isRejected || f.Transient:
		return nil, p.deletion.rejection
	case f.Status == http.StatusForbidden && p.DryRun: // CI may only read
		return nil, nil
	case f.Status == http.StatusBadRequest && f.Name == "bad_request":
		return errors.New("the gateway is too old to delete a folder at once"), nil
	default:
		return fmt.Errorf("the gateway can't delete the folder at once: %w", f), nil
	}
	request := changeset.FolderDeletion{IncludeLocked: p.IncludeLocked}
	seen := newSeenVersions(p.deletion.began)
	for s, err := range p.steps.All() {
		switch {
		case err != nil:
			return nil, err
		case !record.IsInTree(p.DeletedFolder, s.Key):
			return fmt.Errorf("%s is one of ringkv's own keys", output.Printable(s.Key)), nil
		case s.isTodo():
			seen.add(s.Version)
		case len(request.Keep) <= record.MaxSparedKeys:
			request.Keep = append(request.Keep, s.Key)
		}
	}
	if !changeset.CanKeep(request.Keep) {
		return errors.New("too many keys of locks have to stay for the folder to be deleted at once"), nil
	}
	request.UpTo, request.Versions = seen.split()
	if request.UpTo.After(p.deletion.began) {
		return errors.New("too many keys have a timestamp after the start of the plan for the folder to be deleted at once"), nil
	}
	p.deletion.request = request
	return nil, nil
}

// seenVersions collects the versions of a plan's keys.
type seenVersions struct {
	settled   record.Version // no write up to this version was in flight when the plan began
	newestOld record.Version // the newest version that isn't after settled
	recent    map[record.Version]bool
}

func newSeenVersions(began record.Version) *seenVersions {
	return &seenVersions{settled: record.At(began.Moment().Add(-writeLifetime)), newestOld: record.Version{HLC: 1},
		recent: map[record.Version]bool{}}
}

func (s *seenVersions) add(v record.Version) {
	if v.After(s.settled) {
		s.recent[v] = true
	} else {
		s.newestOld = record.Later(s.newestOld, v)
	}
}

// split returns the limit of a request, and the versions above it. If the recent ones are too many, the limit rises.
func (s *seenVersions) split() (upTo record.Version, later []record.Version) {
	later = slices.SortedFunc(maps.Keys(s.recent), record.Version.Compare)
	if excess := len(later) - record.MaxSeenVersions; excess > 0 {
		return later[excess-1], later[excess:]
	}
	return s.newestOld, later
}

func (p *Plan) commitFolderDeletion(ctx context.Context) error {
	result, isRepeated, err := p.Gateway.DeleteFolder(ctx, p.DeletedFolder, p.deletion.request)
	switch {
	case errors.Is(err, client.ErrUnknown):
		p.mu.Lock()
		p.Undo.addUnknown()
		p.mu.Unlock()
		insistOnUndo(p.Console, p.UndoCommand(ctx))
		return fmt.Errorf("%w. Either the folder was deleted, or none of its keys: look with ringkv ls, or run rm again", err)
	case err != nil:
		return fmt.Errorf("nothing was changed: %w. Or add -key-by-key", err)
	}
	ctx = context.WithoutCancel(ctx) // the keys are gone, so Ctrl-C must not cut the report short
	kept, err := p.countDeleted(result, isRepeated)
	if err == nil {
		err = p.settleKept(ctx, result.Kept, kept)
	}
	if err != nil {
		insistOnUndo(p.Console, p.UndoCommand(ctx))
		return fmt.Errorf("the folder was deleted, except for keys that may have changed since the plan: %w. %s", err, p.Resume)
	}
	return p.printOutcome(ctx)
}

// countDeleted adds a recursive delete to the counts and the undo command. It returns the steps of the keys that it has kept.
func (p *Plan) countDeleted(result changeset.FolderResult, isRepeated bool) (kept map[string]*Step, _ error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if isRepeated {
		defer p.Undo.addUnknown()
	}
	kept = map[string]*Step{}
	for s, err := range p.steps.All() {
		if err != nil {
			return nil, err
		}
		if _, isKept := slices.BinarySearch(result.Kept, s.Key); isKept {
			kept[s.Key] = s
			continue
		}
		p.done++
		p.deleted++
		p.Undo.add(result.Version, s.changes())
	}
	return kept, nil
}

// settleKept names the keys that a recursive delete has kept, unless the plan has done so.
func (p *Plan) settleKept(ctx context.Context, keys []string, steps map[string]*Step) error {
	for _, key := range keys {
		var whyNot string
		var err error
		switch s := steps[key]; {
		case s == nil:
			whyNot, err = p.explainNewKey(ctx, key)
		case s.isTodo():
			// The key may be unchanged, if a replica was behind, or had the intent of a transaction that has aborted since.
			whyNot, err = p.writeAndCount(ctx, s)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", output.Printable(key), err)
		}
		if whyNot != "" {
			_ = p.printStays(key, whyNot) // printOutcome meets the same error
		}
	}
	return nil
}

func (p *Plan) explainNewKey(ctx context.Context, key string) (whyNot string, _ error) {
	now, err := p.Gateway.ReadRecord(ctx, key)
	if err != nil || !now.Exists() {
		return "", err
	}
	return "somebody created it at " + output.ShortTime(now.Known().Time()), nil
}
