package mover

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strconv"

	consul "github.com/hashicorp/consul/api"
	"golang.org/x/sync/errgroup"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
)

// This file finishes a migration: it deletes the old copies that adoptions have left in Consul. It changes neither the
// ownership table nor clients' keys in ringkv, so it can be interrupted and repeated at any point. finishsurvey.go decides which
// keys are old copies.

// A finisher deletes the old copies below one folder. It uses a mover's access to Consul, but claims no move.
type finisher struct {
	mover
	// includeWritten is the WrittenIndex of a plan that the operator has accepted, or 0. Keys that were written directly
	// in Consul after their adoption are deleted only up to that index.
	includeWritten uint64
	// includeDeleted is the DeletedCount of a plan that the operator has accepted, or 0.
	includeDeleted uint64
}

// A finishResult is the response to POST /folders/finish.
type finishResult struct {
	Deletes int `json:"deletes"`
	// Stays counts the keys that ringkv owns, and that no adoption has copied. It leaves out the keys that Consul owns,
	// since clients take it for the number of keys that may be deleted by hand.
	Stays int `json:"stays"`
	// lostWrites and endedLocks are spared. They have all such keys with a ModifyIndex up to WrittenIndex.
	lostWrites
	endedLocks
	WrittenIndex uint64 `json:"written_index,omitempty"`
	lostDeletions
	outdatedCopies
	heldCopies
	// ReplicatedIn is set only in a dry run: see result.ReplicatedIn.
	ReplicatedIn []string `json:"consul_replicate,omitempty"`
}

var checkFinishParameters = httpapi.RefuseForeignParameters("for a dry run, add &plan",
	"folder", "plan", "include-written", "include-deleted")

// finishFolder serves POST /folders/finish.
func (o *Options) finishFolder(w http.ResponseWriter, r *http.Request, operator authz.Client) error {
	query := r.URL.Query()
	f := &finisher{mover: mover{Options: o, agent: o.agentFor(r, consulRetryTime), operator: operator,
		progress: new(progress)}}
	f.Folder = query.Get("folder")
	var planOnly bool
	if err := cmp.Or(checkFinishParameters(w, r), httpapi.ParseFlag(query, "plan", &planOnly)); err != nil {
		return err
	}
	if query.Has("include-written") {
		index, err := strconv.ParseUint(query.Get("include-written"), 10, 64)
		if err != nil {
			return httpapi.BadRequest.WithDetail("include-written is the written_index of a plan")
		}
		f.includeWritten = index
	}
	if query.Has("include-deleted") {
		count, err := strconv.ParseUint(query.Get("include-deleted"), 10, 64)
		if err != nil {
			return httpapi.BadRequest.WithDetail("include-deleted is the deleted_in_consul_count of a plan")
		}
		f.includeDeleted = count
	}
	if !query.Has("folder") {
		return httpapi.BadRequest.WithDetail("want " + finishPath + "?folder=app/. An empty folder means all keys")
	}
	if err := CheckFolder(f.Folder); err != nil && f.Folder != "" {
		return httpapi.BadRequest.WithDetail(err.Error())
	}
	run := f.run
	if planOnly {
		run = f.plan
	}
	return respondLong(w, r, f.progress, run)
}

// plan returns what run would do, and changes nothing.
func (f *finisher) plan(ctx context.Context) (finishResult, error) {
	if err := f.readOwners(ctx); err != nil {
		return finishResult{}, err
	}
	s, err := f.survey(ctx)
	if index := s.WrittenIndex; err == nil && index > 0 && (len(f.adoptedFolders()) > 1 || s.sawLaterWrite) {
		// The keys are listed one piece after the other. Only lists that begin now have all writes up to that index.
		s, err = f.survey(ctx)
		s.WrittenIndex = index
	}
	if err == nil {
		f.keepSurvey(s)
	}
	if err == nil && s.Deletes+s.Count+s.EndedCount > 0 {
		s.ReplicatedIn = f.findReplication(ctx)
	} else if err == nil && s.Stays == 0 && !s.hasLiveKeys {
		err = f.checkFolderExists(ctx)
	}
	return s.finishResult, err
}

// checkFolderExists tells a mistyped folder from one that is finished already. Neither has keys in Consul.
func (f *finisher) checkFolderExists(ctx context.Context) error {
	_, hasEntry := f.view.Table.Folders[f.Folder]
	if f.Folder == "" || hasEntry || len(f.view.FoldersBelow(f.Folder)) > 0 {
		return nil
	}
	key, err := f.FirstKey(ctx, f.view, f.Folder, func(string) bool { return true })
	if err == nil && (key == "" || isHidden(ctx, f.operator, key)) {
		return refuseKey("nothing is left to delete in %s, but the token sees no key there in ringkv either: check the "+
			"name of the folder", f.Folder)
	}
	return err
}

// run deletes the old copies. It deletes none if a client may still use them.
func (f *finisher) run(ctx context.Context) (finishResult, error) {
	if err := f.readOwners(ctx); err != nil {
		return finishResult{}, err
	}
	s, walks, err := f.reuseSurvey(ctx)
	if err == nil && walks == nil {
		s, err = f.survey(ctx)
	}
	if err != nil {
		return finishResult{}, err
	}
	if spared := slices.Concat(s.Names, s.Ended); len(spared) > 0 {
		return finishResult{}, refuseWritten(spared[0])
	}
	if uint64(s.DeletedCount) > f.includeDeleted {
		return finishResult{}, refuseKey("%s was deleted in Consul since its adoption, and ringkv still has it. A client may "+
			"still use Consul: point it at a gateway", s.Deleted[0])
	}
	if walks == nil {
		if walks, err = f.listOldCopies(ctx); err != nil {
			return finishResult{}, err
		}
	}
	if err := f.logFinish(ctx); err != nil {
		return finishResult{}, err
	}
	if s.Deletes, err = f.deleteSurveyed(ctx, s, walks); err != nil {
		return finishResult{}, err
	}
	f.Log.Info("deleted the old copies of a folder in Consul", "folder", f.Folder, "keys", s.Deletes)
	return s.finishResult, nil
}

// listOldCopies begins a walk over the names of the old copies in each of the adopted folders. The walks have no request under
// way yet.
func (f *finisher) listOldCopies(ctx context.Context) (walks []*consulapi.Walk, _ error) {
	f.progress.begin(phaseList, 0)
	for _, folder := range f.adoptedFolders() {
		walk, err := f.agent.Walk(ctx, folder, func(key string) bool { return !ownership.Reserved.Contain(key) && f.wasCopied(key) })
		if err != nil {
			return nil, err
		}
		if err := checkUnfiltered(walk, folder); err != nil {
			return nil, err
		}
		walk.SkipValues()
		walks = append(walks, walk)
	}
	return walks, nil
}

// deleteSurveyed deletes the old copies that a survey has seen, each on the condition that it still has the index of that
// time. It stops at the first one that was written since. walks are those of listOldCopies.
func (f *finisher) deleteSurveyed(ctx context.Context, s survey, walks []*consulapi.Walk) (deletes int, err error) {
	txns, running := errgroup.WithContext(ctx)
	txns.SetLimit(concurrentTxns)
	var batch []*consul.KVTxnOp
	flush := func() {
		if ops := batch; len(ops) > 0 {
			txns.Go(func() error {
				_, err := f.fencedTxn(running, ops...)
				return err
			})
		}
		deletes += len(batch)
		f.progress.add(len(batch))
		batch = nil
	}
	deleteAll := func(walk *consulapi.Walk) error {
		defer walk.Close()
		for running.Err() == nil {
			p, err := walk.Next(running)
			if p == nil {
				return err
			}
			index, isSurveyed := s.indexes.of(p.Key)
			if !isSurveyed {
				return refuseWritten(p.Key)
			}
			batch = append(batch, &consul.KVTxnOp{Verb: consul.KVDeleteCAS, Key: p.Key, Index: index})
			if len(batch) == consulapi.MaxTxnOps-1 { // the fence takes one operation
				flush()
			}
		}
		return running.Err()
	}
	f.progress.begin(phaseDelete, s.Deletes)
	for i, folder := range f.adoptedFolders() {
		if err := cmp.Or(deleteAll(walks[i]), checkUnfiltered(walks[i], folder)); err != nil {
			return 0, cmp.Or(txns.Wait(), err)
		}
	}
	flush()
	return deletes, txns.Wait()
}

func refuseWritten(key string) error {
	return refuseKey("%s has changed in Consul since its adoption, and stays there. A client may still use Consul: "+
		"point it at a gateway", key)
}

// readOwners reads the mover key, and then the ownership table. The order keeps the deletions from reaching keys that a
// release has given back to Consul. A release that the table doesn't show yet writes the mover key before it looks at
// Consul's keys, and each deletion is conditional on that key's index.
func (f *finisher) readOwners(ctx context.Context) error {
	if err := f.checkACLs(ctx); err != nil {
		return err
	}
	notes, err := consulapi.GetAll[consul.KVPair](ctx, f.agent, consulapi.KeyURL(f.MoverKey))
	if err != nil {
		return f.moverKeyError(err)
	}
	f.view, err = consulapi.Call(ctx, f.agent, f.ReadForMove)
	if err != nil {
		return err
	}
	name := httpapi.QuoteName(ownership.Folders{f.Folder}.String(), httpapi.LongName)
	switch at := f.location(); {
	case at.Lost:
		return refuse("the owner of some keys of %s is unknown, so Consul may have their only values: "+
			"see ringkv folders", name)
	case at.Moving:
		return refuse("%s is moving, or its move was interrupted: wait for that ringkv adopt or release, or run it "+
			"again. The next move of any folder also ends an interrupted one", name)
	case len(f.adoptedFolders()) == 0:
		return refuse("no part of %s is adopted, so Consul has no old copies there: ringkv folders shows which "+
			"folders are", name)
	case len(notes) == 0:
		return refuse("Consul lacks the key %s that each move writes, so its keys may not be those that were adopted. "+
			`If they are, see "Deleting keys by hand" in the manual`, f.MoverKey)
	}
	f.fence = notes[0].ModifyIndex
	f.marks, err = f.ReadMarks(ctx, f.view)
	return err
}

// adoptedFolders returns the prefixes that have to be listed in Consul to find all old copies.
func (f *finisher) adoptedFolders() []string {
	return ownership.Outermost(slices.DeleteFunc(append([]string{f.Folder}, f.view.FoldersBelow(f.Folder)...),
		func(folder string) bool { return !f.view.EntryOf(folder).IsAdopted() }))
}
