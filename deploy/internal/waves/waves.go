// Package waves decides when a rollout goes on to its next wave, and when it is taken back. It does no I/O: the caller
// reports what it sees of the machines, about once a second. Start reading at Judge.Observe.
package waves

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringkv/gateway/rollout"
)

// Sizes says how many machines each wave has, such as 1,5%,25%. The last size repeats.
type Sizes []string

// String implements flag.Value.
func (s *Sizes) String() string { return strings.Join(*s, ",") }

// Set implements flag.Value.
func (s *Sizes) Set(text string) error {
	*s = strings.Split(text, ",")
	for wave := range *s {
		if s.of(wave, 1) == 0 {
			return errors.New("want the sizes of the waves, as numbers or percentages of the machines, such as 1,5%,25%")
		}
	}
	return nil
}

// of returns the size of a wave, which counts from 0. Percentages are rounded up. An invalid size is 0.
func (s *Sizes) of(wave, machines int) int {
	text, isPercent := strings.CutSuffix(strings.TrimSpace((*s)[min(wave, len(*s)-1)]), "%")
	switch n, err := strconv.Atoi(text); {
	case err != nil || n < 0 || isPercent && n > 100:
		return 0
	case isPercent:
		return (n*machines + 99) / 100
	default:
		return n
	}
}

// For returns the size of each wave for a number of machines.
func (s *Sizes) For(machines int) (sizes []int) {
	for left := machines; left > 0; left -= sizes[len(sizes)-1] {
		sizes = append(sizes, min(left, s.of(len(sizes), machines)))
	}
	return sizes
}

// Rules are the settings of a rollout.
type Rules struct {
	Sizes    Sizes
	Hold     time.Duration // how long a machine has to pass without a break once it has the change
	Grace    time.Duration // how long a machine may fail in total, or stay silent at a stretch
	Tolerate int           // how many machines may exceed Grace
}

// A Judge follows the machines of one rollout.
type Judge struct {
	Wave int // the number of waves that have begun

	rules     Rules
	machines  []machine
	at        rollout.Progress
	waveBegin int // the position of the present wave's first machine
}

type machine struct {
	name                            string
	failedFor, silentFor, passedFor time.Duration
	passing                         bool // the last observation has found the machine healthy, with the change
	lost                            bool // the machine has exceeded Grace, and no longer holds up a wave
}

// NewJudge returns the Judge of some machines, in the order in which they are to be reached.
func NewJudge(rules Rules, names []string) *Judge {
	j := &Judge{rules: rules}
	for _, name := range names {
		j.machines = append(j.machines, machine{name: name})
	}
	return j
}

// Confirm takes the progress that a gateway has stored. If a wave has begun with it, Confirm returns its machines.
func (j *Judge) Confirm(p rollout.Progress) (wave []string) {
	if p.Reached > j.at.Reached {
		j.Wave, j.waveBegin = j.Wave+1, j.at.Reached
		for _, m := range j.machines[j.waveBegin:p.Reached] {
			wave = append(wave, m.name)
		}
	}
	j.at = p
	return wave
}

// An Observation is what the caller has seen of the machines.
type Observation struct {
	Elapsed  time.Duration // the time since the last Observation, without that in which the caller saw nothing
	Failures []string      // why each machine fails; empty for one that passes
	Silent   []int         // as in rollout.Status, sorted
}

// Observe returns the progress that the rollout may make now, and says why each machine is lost that has just exceeded
// its grace. After an error, the rollout must be taken back.
//
// A machine that hasn't been reached counts, too: a change may harm the neighbours of those that have it.
func (j *Judge) Observe(o Observation) (next rollout.Progress, losses []string, _ error) {
	lost, ready := 0, true
	for i := range j.machines {
		m, failure, reached, held := &j.machines[i], o.Failures[i], i < j.at.Reached, i < j.at.Held
		_, silent := slices.BinarySearch(o.Silent, i)
		m.observe(o.Elapsed, failure != "", silent, held || reached && !silent)
		if !m.lost && max(m.failedFor, m.silentFor) >= j.rules.Grace {
			m.lost, losses = true, append(losses, m.explain(failure, reached, held))
		}
		if m.lost {
			lost++
		} else if failure != "" || silent || reached && m.passedFor < j.rules.Hold {
			ready = false
		}
	}
	wave := j.machines
	if j.Wave > 0 {
		wave = j.machines[j.waveBegin:j.at.Reached]
	}
	switch next = j.at; {
	case lost > j.rules.Tolerate:
		return next, losses, fmt.Errorf("%d failed, and -tolerate allows %d", lost, j.rules.Tolerate)
	case !slices.ContainsFunc(wave, func(m machine) bool { return !m.lost }):
		return next, losses, errors.New("all machines of the wave failed")
	case ready && next.Held < next.Reached:
		next.Held = next.Reached
	case ready:
		next.Reached = j.endOfNextWave()
		next.Passed = next.Reached == j.at.Reached
	}
	return next, losses, nil
}

// endOfNextWave returns the position behind the next wave. Lost machines don't count for its size.
func (j *Judge) endOfNextWave() int {
	end := j.at.Reached
	for i, left := end, j.rules.Sizes.of(j.Wave, len(j.machines)); i < len(j.machines) && left > 0; i++ {
		if !j.machines[i].lost {
			end, left = i+1, left-1
		}
	}
	return end
}

func (m *machine) observe(elapsed time.Duration, fails, silent, hasChange bool) {
	if fails {
		m.failedFor += elapsed
	}
	m.silentFor += elapsed
	if !silent {
		m.silentFor = 0
	}
	m.passedFor += elapsed
	if fails || !m.passing {
		m.passedFor = 0
	}
	m.passing = hasChange && !fails
}

func (m *machine) explain(failure string, reached, held bool) string {
	switch {
	case failure != "" && reached:
		return m.name + " fails with the change: " + failure
	case failure != "":
		return m.name + " fails, though it doesn't have the change: " + failure
	case held:
		return m.name + " has stopped reading since it got the change: its client may have exited, and left the change " +
			"in its files"
	case reached:
		return m.name + " has not read the change: is its client still running?"
	}
	return fmt.Sprintf("%s doesn't read the folder at http://GATEWAY/as/%[1]s: check its address and its token, and "+
		"that its gateway is up to date", m.name)
}
