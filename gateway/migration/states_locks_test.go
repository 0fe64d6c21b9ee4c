package migration_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	consul "github.com/hashicorp/consul/api"

	"ringkv/integration/harness/tier"
)

// This file plays the sequences of states_test.go with one more kind of step: the session first acquires app/k, and never
// gives it up. At the end of each sequence, the session second tries to acquire the key through each program.

func TestNoThreeStepsGiveALockASecondHolder(t *testing.T) {
	tier.CI(t)
	wantOneHolder(t, ownerChanges, 3, 41)
}

func TestNoFiveStepsGiveALockASecondHolder(t *testing.T) {
	tier.Verify(t)
	tier.SkipUnderRace(t)
	wantOneHolder(t, slices.Concat([]scenarioStep{pinStep("app/"), pinStep("*/k")}, unpinAndMoves), 5, 260)
}

// A disaster may destroy the locks of the store that it strikes, but not those of the other.
func TestNoDisasterGivesALockOfTheOtherStoreASecondHolder(t *testing.T) {
	tier.Verify(t)
	tier.SkipUnderRace(t)
	wantOneHolder(t, slices.Concat([]scenarioStep{pinStep("app/k")}, unpinAndMoves,
		onlyIf(lossesOfNodes, func(sc *scenario) bool { return sc.lockStore == consulStore }),
		onlyIf(restoresOfConsul, func(sc *scenario) bool { return sc.lockStore == ringkvStore })), 4, 132)
}

// onlyIf returns the steps with one more condition.
func onlyIf(steps []scenarioStep, holds func(*scenario) bool) (restricted []scenarioStep) {
	for _, step := range steps {
		restricted = append(restricted, scenarioStep{step.name,
			func(sc *scenario, s keyState) bool { return holds(sc) && step.isPossible(sc, s) }, step.play})
	}
	return restricted
}

var lockStep = scenarioStep{"lock",
	func(sc *scenario, _ keyState) bool { return sc.lockStore == "" },
	func(sc *scenario) bool {
		if len(sc.pins) > 0 { // through a gateway of 0.13
			sc.consul.put(consul.KVPair{Key: "app/k", Session: first, LockIndex: 1})
			sc.lockStore = consulStore
			return true
		}
		if c := sc.flagged.send("PUT /v1/kv/app/k?acquire=" + first); !isGranted(c) {
			sc.t.Fatalf("%s: a free key can't be acquired: %d %s", sc, c.Code, c.Body)
		}
		sc.flagged.ok("GET /v1/kv/app/k", first)
		sc.lockStore = ringkvStore
		if isInConsul(sc.state()) {
			sc.lockStore = consulStore
		}
		return true
	}}

// wantOneHolder plays all sequences of up to limit steps, of which one is lockStep. A step that is refused ends its
// sequence without a check, so wantOneHolder also fails if fewer than minSequences are left.
func wantOneHolder(t *testing.T, steps []scenarioStep, limit, minSequences int) {
	// A sequence needs room for the lock, and for a step after it.
	steps = onlyIf(steps, func(sc *scenario) bool { return sc.lockStore != "" || len(sc.played) < limit-2 })
	sequences := 0
	explore(t, append(steps, lockStep), limit, func(sc *scenario) {
		if sc.lockStore == "" {
			return
		}
		sequences++
		sc.startRemote("app/")
		for to := range recipients {
			if !sc.serves(to) {
				continue
			}
			for _, line := range acquisitions("app/k", second) {
				if c := sc.sendTo(to, line); !isDenied(c) || sc.isHolderInAnyStore(second) {
					t.Errorf("%s: %s = %d %s (%s), want a denial that leaves the lock no second holder",
						sc, line, c.Code, c.Body, recipientNames[to])
					return
				}
			}
		}
	})
	t.Logf("%d sequences with a lock", sequences)
	if sequences < minSequences {
		t.Errorf("only %d sequences with a lock were checked, want at least %d", sequences, minSequences)
	}
}

func isGranted(c *call) bool {
	return c.Code == http.StatusOK && strings.TrimSpace(c.Body.String()) == "true"
}

// isDenied reports whether an acquisition was refused, or has failed because the lock is held.
func isDenied(c *call) bool {
	body := strings.TrimSpace(c.Body.String())
	switch c.Code {
	case http.StatusOK:
		return body == "false"
	case http.StatusConflict: // of a transaction
		return strings.Contains(body, "lock is already held")
	case http.StatusInternalServerError: // the store that had the key before has a holder, or may have one
		return strings.Contains(body, "stop its holders")
	}
	return isRefused(c)
}

// isHolderInAnyStore reports whether a session holds app/k in either store, even if clients can't see that.
func (sc *scenario) isHolderInAnyStore(session string) bool {
	held := sc.nodes.Held("app/k")
	sc.consul.mu.Lock()
	defer sc.consul.mu.Unlock()
	return held.Holder() == session || sc.consul.pairs["app/k"].Session == session
}
