package mover

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulapi"
)

// This file lets ringkv finish delete by the survey of its plan, so that it reads each value only once. That needs a plan
// without findings, at the same gateway and with the same token, after which neither the owners nor Consul's keys have
// changed. Otherwise the run makes a survey of its own. Each deletion is conditional on its key's index in both cases.

// surveyLifetime is how long a gateway keeps the survey of a plan, at 16 bytes for each key. The run follows its plan at once:
// after a question, the command asks for a new plan.
const surveyLifetime = time.Minute

// A keptSurvey is a survey with the inputs that it depends on, besides the keys.
type keptSurvey struct {
	survey
	folder   string
	identity string // see consulapi.Agent.Identity
	fence    uint64
	owners   ownership.Entries
}

// A surveyCache holds at most one survey. The zero value is empty, and it is safe for concurrent use.
type surveyCache struct {
	mu     sync.Mutex // guards the rest
	kept   *keptSurvey
	expiry *time.Timer
}

// swap replaces the survey by next, which may be nil, and returns the previous one.
func (c *surveyCache) swap(next *keptSurvey) (previous *keptSurvey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.expiry != nil {
		c.expiry.Stop()
	}
	if next != nil {
		c.expiry = time.AfterFunc(surveyLifetime, func() { c.swap(nil) })
	}
	previous, c.kept = c.kept, next
	return previous
}

// keepSurvey keeps the survey of a plan for its run, unless the operator has to decide on some keys.
func (f *finisher) keepSurvey(s survey) {
	hasFindings := s.Count+s.EndedCount+s.DeletedCount > 0 || f.includeWritten > 0
	if hasFindings {
		f.lastSurvey.swap(nil)
		return
	}
	f.lastSurvey.swap(&keptSurvey{survey: s, folder: f.Folder, identity: f.agent.Identity(), fence: f.fence,
		owners: f.view.Table.Folders})
}

// reuseSurvey returns the survey of the last plan if that still holds, with the walks of listOldCopies that have shown so.
// Otherwise walks is nil.
func (f *finisher) reuseSurvey(ctx context.Context) (_ survey, walks []*consulapi.Walk, _ error) {
	kept := f.lastSurvey.swap(nil)
	isOwn := kept != nil && kept.folder == f.Folder && kept.identity == f.agent.Identity()
	if !isOwn || kept.fence != f.fence || !maps.Equal(kept.owners, f.view.Table.Folders) {
		return survey{}, nil, nil
	}
	walks, err := f.listOldCopies(ctx)
	isUnchanged := func(then folderState, walk *consulapi.Walk) bool { return then == stateOf(walk) }
	if err != nil || !slices.EqualFunc(kept.folders, walks, isUnchanged) {
		return survey{}, nil, err
	}
	return kept.survey, walks, nil
}
