// Package waves decides when a rollout goes on to its next wave, and when it is taken back. It does no I/O: the caller
// reports what it sees of the machines, about once a second. Start reading at assess in machine.go.
package waves

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringkv/gateway/formats/rollout"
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
	case err != nil || n < 0 || (isPercent && n > 100):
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
	Hold     time.Duration // how long a machine has to pass at least, without a break, once it has the change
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

// Observe takes a Sight of each machine, and the time since the last ones without that in which the caller saw nothing.
// It returns the progress that the rollout may make now, and a sentence on each machine that has just been lost or
// dropped out. After an error, the rollout must be taken back.
//
// A machine that hasn't been reached counts, too: a change may harm the neighbours of those that have it.
func (j *Judge) Observe(sights []Sight, elapsed time.Duration) (next rollout.Progress, losses []string, _ error) {
	verdicts := map[verdict]int{}
	for i, before := range j.machines {
		m := assess(j.rules, before, j.phaseOf(i), sights[i], elapsed)
		if j.machines[i] = m; m.isOut() && !before.isOut() {
			losses = append(losses, m.why)
		}
		verdicts[m.verdict]++
	}
	ready := verdicts[unproven] == 0
	wave := j.machines
	if j.Wave > 0 {
		wave = j.machines[j.waveBegin:j.at.Reached]
	}
	switch next = j.at; {
	case verdicts[lost] > j.rules.Tolerate:
		return next, losses, fmt.Errorf("%d failed, and -tolerate allows %d", verdicts[lost], j.rules.Tolerate)
	case !slices.ContainsFunc(wave, func(m machine) bool { return !m.isOut() }):
		return next, losses, errors.New("all machines of the wave failed")
	case ready && next.Held < next.Reached:
		next.Held = next.Reached
	case ready:
		next.Reached = j.endOfNextWave()
		next.Passed = next.Reached == j.at.Reached
	}
	return next, losses, nil
}

func (j *Judge) phaseOf(position int) phase {
	switch {
	case position < j.at.Held:
		return held
	case position < j.at.Reached:
		return reached
	}
	return waiting
}

// Read returns the planned keys that are read by the machines that aren't out.
func (j *Judge) Read() (keys rollout.KeySet) {
	for _, m := range j.machines {
		if !m.isOut() {
			keys = keys.Union(m.read)
		}
	}
	return keys
}

// Unrecovered returns the reached machines whose checks are worse than before their wave.
func (j *Judge) Unrecovered(checksOf func(name string) Checks) (names []string) {
	for _, m := range j.machines[:j.at.Reached] {
		if m.verdict != droppedOut && m.failure(checksOf(m.name)) != "" {
			names = append(names, m.name)
		}
	}
	return names
}

// endOfNextWave returns the position behind the next wave. Machines that are out don't count for its size.
func (j *Judge) endOfNextWave() int {
	end := j.at.Reached
	for i, left := end, j.rules.Sizes.of(j.Wave, len(j.machines)); i < len(j.machines) && left > 0; i++ {
		if !j.machines[i].isOut() {
			end, left = i+1, left-1
		}
	}
	return end
}
