package waves

import (
	"fmt"
	"slices"
	"time"

	"ringkv/gateway/formats/rollout"
)

// A Sight is what the caller has seen of one machine.
type Sight struct {
	Checks Checks
	Silent bool           // see rollout.Status.Silent
	Owed   string         // a planned key that a silent machine has yet to read, if that is known
	Read   rollout.KeySet // see rollout.Status.Read
}

// A phase says how far the rollout has come for one machine.
type phase int

const (
	waiting phase = iota
	reached
	held
)

// A verdict is what one machine means for the rollout. The last two are final.
type verdict int

const (
	unproven   verdict = iota // the rollout waits
	proven                    // as far as the machine's phase goes
	droppedOut                // it was withdrawn before its wave
	lost                      // it has exceeded Grace
)

// A machine is what the observations so far amount to.
type machine struct {
	name    string
	verdict verdict
	why     string // a sentence on a final verdict

	warnings []string // names of the checks that have warned before the machine's wave
	checks   int      // number of checks before that wave
	read     rollout.KeySet

	failedFor, silentFor, passedFor time.Duration
	passing                         bool // the last observation has found the machine healthy, with the change
}

func (m machine) isOut() bool { return m.verdict >= droppedOut }

// assess returns a machine after one more observation. A reached machine is proven only by evidence: its clients have
// read, and since their last new key, its checks have run and were no worse than before its wave.
func assess(r Rules, m machine, p phase, s Sight, elapsed time.Duration) machine {
	if m.isOut() {
		return m
	}
	if p == waiting {
		if s.Checks.IsWithdrawn() {
			m.verdict, m.why = droppedOut, m.name+" drops out before its wave: "+s.Checks.Failure(nil)
			return m
		}
		m.warnings, m.checks = slices.Concat(m.warnings, s.Checks.newWarnings(m.warnings).Warnings()), len(s.Checks)
	}
	failure := m.failure(s.Checks)
	if failure != "" {
		m.failedFor += elapsed
	}
	if m.silentFor += elapsed; !s.Silent {
		m.silentFor = 0
	}
	if m.passedFor += elapsed; failure != "" || !m.passing || m.read.Union(s.Read).Len() > m.read.Len() {
		m.passedFor = 0
	}
	if m.read = m.read.Union(s.Read); !m.passing {
		m.read = s.Read // without the keys from before the change
	}
	m.passing = failure == "" && (p == held || (p == reached && !s.Silent))
	switch {
	case max(m.failedFor, m.silentFor) >= r.Grace:
		m.verdict, m.why = lost, m.name+explain(m.name, p, failure, s.Owed)
	case failure == "" && !s.Silent && (p == waiting || m.passedFor >= s.Checks.Hold(r.Hold)):
		m.verdict = proven
	default:
		m.verdict = unproven
	}
	return m
}

// failure says in which way the checks are worse than before the machine's wave. It is empty if they aren't.
func (m machine) failure(now Checks) string {
	if failure := now.Failure(m.warnings); failure != "" || len(now) >= m.checks {
		return failure
	}
	return fmt.Sprintf("only %d of its %d checks are still registered", len(now), m.checks)
}

func explain(name string, p phase, failure, owed string) string {
	if owed != "" {
		owed = fmt.Sprintf(" (%q)", owed)
	}
	switch {
	case failure != "" && p != waiting:
		return " fails with the change: " + failure
	case failure != "":
		return " fails, though it doesn't have the change: " + failure
	case p == held:
		return " has stopped reading since it got the change" + owed + ": its client may have exited, or crash at each " +
			"start, and its files may still have the change. If it just needs a key no more, change that one separately"
	case p == reached:
		return " has not read the change" + owed + ": is its client still running?"
	}
	return fmt.Sprintf(" doesn't read the folder at http://GATEWAY/as/%s: check its address and its token, and "+
		"that its gateway is up to date", name)
}
