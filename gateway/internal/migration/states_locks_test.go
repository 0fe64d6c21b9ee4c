package migration_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/integration/tier"
)

// This file plays the sequences of states_test.go with one more kind of step: the session first acquires app/k, and never
// gives it up. At the end of each sequence, the session second tries to acquire the key through each program.

func TestNoThreeStepsGiveALockASecondHolder(t *testing.T) {
	tier.SkipUnderRace(t)
	wantOneHolder(t, ownerChanges, 3)
}

func TestNoFiveStepsGiveALockASecondHolder(t *testing.T) {
	tier.Long(t)
	tier.SkipUnderRace(t)
	wantOneHolder(t, slices.Concat([]scenarioStep{pinStep("app/"), pinStep("*/k")}, unpinAndMoves), 5)
}

// A disaster may destroy the locks of the store that it strikes, but not those of the other.
func TestNoDisasterGivesALockOfTheOtherStoreASecondHolder(t *testing.T) {
	tier.Long(t)
	tier.SkipUnderRace(t)
	wantOneHolder(t, slices.Concat([]scenarioStep{pinStep("app/k")}, unpinAndMoves,
		onlyIf(lossesOfNodes, func(sc *scenario) bool { return sc.lockStore == consulStore }),
		onlyIf(restoresOfConsul, func(sc *scenario) bool { return sc.lockStore == ringkvStore })), 4)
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
		if !sc.acquires(flaggedGateway, "PUT /v1/kv/app/k?acquire="+first, first) {
			sc.t.Fatalf("%s: a free key can't be acquired", sc)
		}
		sc.lockStore = ringkvStore
		if len(sc.pins) > 0 || isInConsul(sc.state()) {
			sc.lockStore = consulStore
		}
		return true
	}}

// wantOneHolder plays all sequences of up to limit steps, of which one is lockStep.
func wantOneHolder(t *testing.T, steps []scenarioStep, limit int) {
	// A sequence needs room for the lock, and for a step after it.
	steps = onlyIf(steps, func(sc *scenario) bool { return sc.lockStore != "" || len(sc.played) < limit-2 })
	sequences := 0
	explore(t, append(steps, lockStep), limit, func(sc *scenario) {
		if sc.lockStore == "" {
			return
		}
		sequences++
		sc.startRemote("", "app/")
		// After a minute, a gateway may declare a new pin free of ringkv's locks, and stop looking for them.
		for _, pause := range []time.Duration{0, 70 * time.Second} {
			time.Sleep(pause)
			for to := range recipients {
				for _, line := range acquisitions("app/k", second) {
					if sc.acquires(to, line, second) {
						t.Errorf("%s: after %v, %s gives the lock a second holder (%s)", sc, pause, line, recipientNames[to])
						return
					}
				}
			}
		}
	})
	t.Logf("%d sequences with a lock", sequences)
}

// acquires sends an acquisition, and reports whether the same program then shows the session as the holder.
func (sc *scenario) acquires(to recipient, line, session string) bool {
	return sc.sendTo(to, line).Code == http.StatusOK &&
		strings.Contains(sc.sendTo(to, "GET /v1/kv/app/k").Body.String(), session)
}
