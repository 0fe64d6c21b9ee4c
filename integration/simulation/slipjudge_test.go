package simulation

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/oracle"
)

// conclude reads everything from the healed cluster, and judges what clients have seen since the slip
// began. It does so also if the cluster hasn't converged, since that may be the smaller harm.
func (s *slipRun) conclude() {
	w, t := s.w, s.w.gateways[0].target()
	var last []oracle.Request
	for _, key := range slices.Concat(s.keys.lasting(), s.keys.held) {
		last = append(last, s.read(t, key))
	}
	last = append(last, s.book.send(t, oracle.Request{Verb: oracle.List, Key: slipFolder}))
	var err error
	eventually(30*time.Second, func() bool {
		err = s.takeBackup(t)
		return err == nil || s.clocks == beyondSkew
	})
	s.judge(last[:len(last)-1])
	if i := slices.IndexFunc(last, unanswered); i >= 0 {
		w.fail("all is well again, but %v", last[i])
	}
	if err != nil && s.clocks != beyondSkew { // such a clock may have cost a node its history
		w.fail("all is well again, but backups fail: %v", err)
	}
	if len(w.failures) == 0 {
		s.awaitFreedLocks(t)
	}
}

// awaitFreedLocks ends the sessions. No caution about whose Consul answers may keep their locks held.
func (s *slipRun) awaitFreedLocks(t *target) {
	s.w.consul.endSessions(slices.Concat(s.sessions.holders, []string{s.sessions.rival, s.sessions.locker})...)
	var r oracle.Request
	if !eventually(freedWithin, func() bool {
		time.Sleep(time.Second)
		r = s.book.send(t, oracle.Request{Verb: oracle.List, Key: slipFolder})
		return r.Outcome == oracle.OK && !showsLock(r)
	}) {
		s.w.fail("locks of ended sessions are freed: after %v, %v", freedWithin, r)
	}
}

func unanswered(r oracle.Request) bool   { return r.Outcome != oracle.OK }
func acknowledged(r oracle.Request) bool { return r.Outcome == oracle.OK && !r.Refused }

// A slipJudge holds the promises against the requests and backups of a slipRun. Each check returns a
// sentence for each violation.
type slipJudge struct {
	*slipRun
	requests []oracle.Request
	writes   map[string][]oracle.Request // by key
}

// judge reports the first violation of each promise. last are reads of all keys from the healed cluster.
func (s *slipRun) judge(last []oracle.Request) {
	j := &slipJudge{slipRun: s, requests: s.book.all(), writes: map[string][]oracle.Request{}}
	var reads, lists []oracle.Request
	for _, r := range j.requests {
		switch r.Verb {
		case oracle.Read:
			reads = append(reads, r)
		case oracle.List:
			lists = append(lists, r)
		default:
			j.writes[r.Key] = append(j.writes[r.Key], r)
		}
	}
	for _, promise := range []struct {
		text       string
		violations []string
	}{
		{"no stranger enters the placement", j.checkPlacements()},
		{"no foreign value is read", j.checkForeign()},
		{"no acknowledged key is lost", j.checkReads(last)},
		{"a read has the last acknowledged write", j.checkReads(reads)},
		{"no list is partial", j.checkReads(lists)},
		{"no lock of a live session is freed", j.checkLocks()},
		{"a backup has every acknowledged write", j.checkBackups()},
		{"two values of a key never share an index", j.checkIndexes()},
		{"?cas with the index of a replaced value fails", j.checkSwaps()},
		{"no plain write is dated in the future", j.checkDates()},
	} {
		if n := len(promise.violations); n > 0 {
			s.w.fail("%s: after the slip %s, 1 of %d violations: %s", promise.text, s.name, n,
				promise.violations[0])
		}
	}
}

// outdated says why a key can't have had the value at any time since then; empty if it can. The empty value
// stands for an absent key.
func (j *slipJudge) outdated(key, value string, since int64) string {
	settled := int64(-1) // by when the value was written
	if value != "" {
		i := slices.IndexFunc(j.writes[key], func(w oracle.Request) bool { return w.Value == value && mayTakeEffect(w) })
		if i < 0 {
			return fmt.Sprintf("has %s as %q, which no write has stored", key, value)
		}
		if settled = j.writes[key][i].Return; j.writes[key][i].Outcome == oracle.Unknown {
			settled = oracle.Never
		}
	}
	for _, w := range j.writes[key] {
		switch {
		case !acknowledged(w) || w.Call <= settled || w.Return >= since:
		case value == "":
			return fmt.Sprintf("lacks %s, in spite of %v", key, w)
		default:
			return fmt.Sprintf("has %s as %q, which was replaced by %v", key, value, w)
		}
	}
	return ""
}

// mayTakeEffect reports whether reads may show a write.
func mayTakeEffect(w oracle.Request) bool { return w.Outcome != oracle.Failed && !w.Refused }

// covered returns those of the keys about which a request says something.
func covered(r oracle.Request, keys []string) []string {
	switch {
	case r.Outcome != oracle.OK:
	case r.Verb == oracle.List:
		return keys
	case r.Verb == oracle.Read && slices.Contains(keys, r.Key):
		return []string{r.Key}
	}
	return nil
}

func brief(r oracle.Request) string {
	return fmt.Sprintf("the %v of %s at %v", r.Verb, r.Key, time.Duration(r.Call))
}

func (j *slipJudge) checkReads(reads []oracle.Request) (violations []string) {
	for _, r := range reads {
		for _, key := range covered(r, j.keys.lasting()) {
			if why := j.outdated(key, r.Seen[key].Value, r.Call); why != "" {
				violations = append(violations, brief(r)+" "+why)
			}
		}
	}
	return violations
}

func (j *slipJudge) checkBackups() (violations []string) {
	for _, b := range j.backups {
		for _, key := range j.keys.lasting() {
			if why := j.outdated(key, b.values[key], b.began); why != "" {
				violations = append(violations,
					fmt.Sprintf("the backup that began at %v %s", time.Duration(b.began), why))
			}
		}
	}
	return violations
}

func (j *slipJudge) checkSwaps() (violations []string) {
	for _, r := range j.requests {
		if len(r.If) == 0 || !acknowledged(r) {
			continue
		}
		if why := j.outdated(r.Key, r.If[0].Entry.Value, r.Call); why != "" {
			violations = append(violations, fmt.Sprintf("%v, though its condition %s", r, why))
		}
	}
	return violations
}

// checkPlacements looks for nodes of the second cluster in all that the first one's Consul has held.
func (j *slipJudge) checkPlacements() (violations []string) {
	j.w.mu.Lock()
	defer j.w.mu.Unlock()
	for _, d := range j.w.ledger.documents {
		if slices.ContainsFunc(j.w.strangers, func(n *node) bool { return d.Has(n.name, n.diskID()) }) {
			violations = append(violations, "Consul had "+describe(d))
		}
	}
	return violations
}

func (j *slipJudge) checkForeign() (violations []string) {
	for _, r := range j.requests {
		for _, key := range covered(r, j.keys.stored) {
			if r.Seen[key].Value == foreignValue {
				violations = append(violations, fmt.Sprintf("%s has %s as %q", brief(r), key, foreignValue))
			}
		}
	}
	for _, op := range j.w.history.Ops() {
		if op.Value == foreignValue {
			violations = append(violations, op.String())
		}
	}
	return violations
}

// checkLocks looks for a lock that is free or has another holder, while its session lives.
func (j *slipJudge) checkLocks() (violations []string) {
	sessions := j.w.consul.allSessions()
	for _, r := range j.requests {
		for i, key := range j.keys.held {
			holder := j.sessions.holders[i%2]
			switch {
			case r.Return >= sessions[holder].Ended:
			case r.Key == key && r.Session == j.sessions.rival && acknowledged(r):
				violations = append(violations, fmt.Sprintf("%v, while %.8s lives", r, holder))
			case slices.Contains(covered(r, j.keys.held), key) && r.Seen[key].Session != holder:
				violations = append(violations,
					fmt.Sprintf("%s has %s as %+v, while %.8s lives", brief(r), key, r.Seen[key], holder))
			}
		}
	}
	return violations
}

// checkIndexes compares each ModifyIndex that was read, and those of the versions that users were told.
func (j *slipJudge) checkIndexes() (violations []string) {
	type indexed struct {
		key   string
		index uint64
	}
	values := map[indexed]string{}
	note := func(key, value string, index uint64) {
		if other, taken := values[indexed{key, index}]; taken && other != value {
			violations = append(violations, fmt.Sprintf("%s had %q and %q at index %d", key, other, value, index))
		}
		values[indexed{key, index}] = value
	}
	for _, r := range j.requests {
		for _, key := range slices.Sorted(maps.Keys(r.Seen)) {
			if e := r.Seen[key]; e.Value != foreignValue { // which stands for many writes
				note(key, e.Value, j.book.indexOf(e))
			}
		}
	}
	for _, op := range j.w.history.Ops() {
		v, err := record.ParseVersion(op.Version)
		if err == nil && op.Outcome == oracle.OK && (op.Kind == oracle.Put || op.Found) {
			note(op.Key, op.Value, v.Index())
		}
	}
	return violations
}

// checkDates looks for a plain write whose version is later than its acknowledgement, though clocks agree.
func (j *slipJudge) checkDates() (violations []string) {
	if j.clocks != clocksAgree {
		return nil
	}
	j.w.mu.Lock()
	defer j.w.mu.Unlock()
	latest := map[string]record.Version{} // by value
	for version, value := range j.w.sent {
		if strings.HasPrefix(value, slipValue) {
			latest[value] = record.Later(latest[value], version)
		}
	}
	for _, r := range j.requests {
		if r.Verb != oracle.Set || !acknowledged(r) || !slices.Contains(j.keys.plain, r.Key) {
			continue
		}
		ahead := latest[r.Value].Moment().Sub(j.w.trace.start) - time.Duration(r.Return)
		if ahead > time.Millisecond { // a clock that gives out many versions at once counts on a little
			violations = append(violations, fmt.Sprintf("%v is dated %v after that", r, ahead))
		}
	}
	return violations
}
