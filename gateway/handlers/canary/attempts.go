package canary

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/planview"
	"ringkv/gateway/formats/rollout"
	"ringkv/hashring/protocol/record"
)

// This file remembers the rollouts that haven't passed. A machine that one has broken is left out of the next, which
// would otherwise store the value, or break the next machine.

const (
	maxAttempts = 8 // for one folder and service
	attemptsTTL = 7 * 24 * time.Hour
)

// An attempt is stored before each wave, since its driver may die.
type attempt struct {
	ID      string              `json:"id"`
	Time    time.Time           `json:"time"`
	Digests []uint64            `json:"digests"`
	Reached map[string][]string `json:"reached"` // see rollout.Attempt
}

// digestsOf returns a hash of each change.
func digestsOf(changes []planview.Change) (digests []uint64) {
	for _, c := range changes {
		digests = append(digests, xxhash.Sum64(fmt.Appendf(nil, "%q %t %s", c.Key, c.Deleted, c.Value)))
	}
	return digests
}

func (d *description) attemptsKey() string {
	return fmt.Sprintf("%sattempts/%.16x", plansPrefix, sha256.Sum256(fmt.Appendf(nil, "%q %q", d.Folder, d.Service)))
}

func (s *Server) loadAttempts(ctx context.Context, d *description) (attempts []attempt, _ error) {
	rec, err := s.store.Get(ctx, d.attemptsKey(), coordinator.ReadOptions{})
	if err == nil && rec.Exists() {
		err = json.Unmarshal(rec.Value, &attempts)
	}
	return attempts, err
}

// earlierAttempts returns rollout.Status.Earlier for a new plan.
func (s *Server) earlierAttempts(ctx context.Context, p storedPlan) (earlier []rollout.Attempt, _ error) {
	attempts, err := s.loadAttempts(ctx, &p.description)
	digests := digestsOf(p.Changes)
	for _, a := range attempts {
		both := slices.Compact(slices.Sorted(slices.Values(slices.Concat(a.Digests, digests))))
		earlier = append(earlier, rollout.Attempt{Reached: a.Reached, Time: a.Time,
			Repeated: len(both) == max(len(digests), len(a.Digests))})
	}
	return earlier, err
}

// noteAttempt stores which machines a rollout is about to reach. If it has passed, its machines have got over all
// attempts. A folder has one rollout at a time, so nobody else writes the key.
func (s *Server) noteAttempt(ctx context.Context, p *plan, to rollout.Progress) error {
	attempts, err := s.loadAttempts(ctx, &p.description)
	if err != nil {
		return err
	}
	own := attempt{p.id, s.now().UTC(), p.digests, map[string][]string{}}
	for _, name := range p.Machines[:to.Reached] {
		own.Reached[name] = append([]string{}, p.Warnings[name]...)
	}
	attempts = append(slices.DeleteFunc(attempts, func(a attempt) bool { return a.ID == p.id }), own)
	if to.Passed {
		attempts = slices.DeleteFunc(attempts, func(a attempt) bool {
			for _, name := range p.Machines[:to.Reached] {
				delete(a.Reached, name)
			}
			return len(a.Reached) == 0
		})
	}
	value, _ := json.Marshal(attempts[max(0, len(attempts)-maxAttempts):]) // never fails for this type
	_, err = s.store.Put(ctx, record.Record{Key: p.attemptsKey(), Value: value, Expires: s.now().Add(attemptsTTL).Unix()})
	return err
}
