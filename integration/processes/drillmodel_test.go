//go:build integration && linux

package processes

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// This file is the judge of TestDrill: a map, and the rules by which it explains what a command has left.

// Each folder of the drill has the same keys.
var (
	movingFolders = []string{"mix/a/", "mix/b/"} // begin in Consul
	drillFolders  = append([]string{"own/"}, movingFolders...)

	settingNames = []string{"db/host", "db/port", "limit", "mode", "url"}
	accountNames = []string{"bank/0", "bank/1", "bank/2", "bank/3", "bank/4", "bank/5"}
)

const (
	leaderName = "leader" // a lock that its session's end releases
	memberName = "member" // a lock that its session's end deletes

	// expiryMargin is how much longer than its ttl a key may live.
	expiryMargin = 2 * time.Second
)

// foldersIn returns the folders of the drill that begin with a prefix.
func foldersIn(prefix string) []string {
	return slices.DeleteFunc(slices.Clone(drillFolders), func(f string) bool { return !strings.HasPrefix(f, prefix) })
}

func folderOf(key string) string {
	return drillFolders[slices.IndexFunc(drillFolders, func(f string) bool { return strings.HasPrefix(key, f) })]
}

// A drillValue is what a key holds. The zero drillValue is an absent key.
type drillValue struct {
	Value   string
	Flags   uint64
	Expires int64 // in Unix seconds
	Session string
	slack   int64 // how much later than Expires the key may expire, until a read has told
}

func (v drillValue) exists() bool { return v.Value != "" }

func (v drillValue) expiredAt(t time.Time) bool { return v.Expires != 0 && v.Expires <= t.Unix() }

// allows reports whether a read during r may show got.
func (v drillValue) allows(got drillValue, r drillResult) bool {
	if !got.exists() {
		return !v.exists() || v.expiredAt(r.ended)
	}
	return got.Value == v.Value && got.Flags == v.Flags && got.Session == v.Session &&
		got.Expires >= v.Expires && got.Expires <= v.Expires+v.slack && !got.expiredAt(r.began.Add(-expiryMargin))
}

func (v drillValue) String() string {
	if !v.exists() {
		return "absent"
	}
	return fmt.Sprintf("%q (flags %d, expires %d, session %q)", v.Value, v.Flags, v.Expires, v.Session)
}

type drillKeys map[string]drillValue

// addList adds the keys of a response to ?recurse.
func (k drillKeys) addList(text string) error {
	var entries []struct {
		Key, Session string
		Value        []byte
		Flags        uint64
		ExpireTime   time.Time
	}
	err := json.Unmarshal([]byte(text), &entries)
	for _, e := range entries {
		k[e.Key] = drillValue{Value: cmp.Or(string(e.Value), "(empty)"), Flags: e.Flags, Session: e.Session,
			Expires: max(e.ExpireTime.Unix(), 0)}
	}
	return err
}

// balance is what an account is opened with.
const balance = 100

// checkSums wants the accounts of each folder to have the sum with which they were opened.
func (k drillKeys) checkSums(folders []string) error {
	for _, folder := range folders {
		sum := 0
		for _, name := range accountNames {
			held, _ := strconv.Atoi(k[folder+name].Value)
			sum += held
		}
		if want := len(accountNames) * balance; sum != want {
			return fmt.Errorf("the accounts in %s have %d, want %d", folder, sum, want)
		}
	}
	return nil
}

// A drillEffect returns what a command makes of a key that it finds at some time, and how it counts that.
type drillEffect func(key string, found drillValue, at time.Time) (drillValue, drillCount)

func noEffect(_ string, found drillValue, _ time.Time) (drillValue, drillCount) {
	return found, notCounted
}

// A drillCount is one of the numbers that commands print, as the regular expression that finds it.
type drillCount string

const (
	notCounted   drillCount = ""
	countChanged drillCount = `(\d+) of \d+ keys? (?:were )?(?:changed|deleted|copied|moved)`
	countStored  drillCount = `(\d+) keys stored`
	countKept    drillCount = `(\d+) left alone since`
	countExpired drillCount = `(\d+) expired`
	countMoved   drillCount = `(\d+) keys?: \d+ to copy`
	// These make the exit status 1.
	countForeign drillCount = `doesn't own them: (\d+) keys`
	countRefused drillCount = "has no number"
	countDiffers drillCount = "is in the number of kept keys"
)

func (c drillCount) in(output string) (n int) {
	if match := regexp.MustCompile(string(c)).FindStringSubmatch(output); match != nil {
		n, _ = strconv.Atoi(match[1])
	}
	return n
}

// A drillModel is what the keys would be without the command that is running.
//
// Clients repeat each write until it is acknowledged, so their last write of a key is known. The command
// has come before or after it. For all other keys, the model allows one outcome, unless a ttl ends meanwhile.
type drillModel struct {
	keys    drillKeys
	earlier map[string][]drillValue // what else the keys that clients have written may have held meanwhile
}

// write records a client's write.
func (m *drillModel) write(key string, v drillValue) {
	m.earlier[key] = append(m.earlier[key], m.keys[key])
	m.keys[key] = v
}

// accept goes on from keys that were read and judged.
func (m *drillModel) accept(keys drillKeys) {
	m.keys = keys
	clear(m.earlier)
}

// states returns all that a key may have held since the last read.
func (m *drillModel) states(key string) []drillValue {
	return append(slices.Clone(m.earlier[key]), m.keys[key])
}

// drillKeyNames returns all keys that the drill writes, and those of found.
func drillKeyNames(found drillKeys) []string {
	names := slices.Collect(maps.Keys(found))
	for _, folder := range drillFolders {
		for _, name := range slices.Concat(settingNames, accountNames, []string{leaderName, memberName}) {
			names = append(names, folder+name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// changedIn returns the keys that differ from the model, though no client and no expiry has changed them.
func (m *drillModel) changedIn(read drillKeys, at time.Time) []string {
	return slices.DeleteFunc(drillKeyNames(read), func(key string) bool {
		return m.earlier[key] != nil || m.keys[key].expiredAt(at) || read[key] == m.keys[key]
	})
}

// outcomes returns what an effect makes of a key at the beginning and at the end of r, and how it counts.
func (e drillEffect) outcomes(key string, v drillValue, r drillResult) (values []drillValue, counts []drillCount) {
	for _, at := range []time.Time{r.began.Add(-expiryMargin), r.ended} {
		if v.expiredAt(at) {
			v = drillValue{}
		}
		next, count := e(key, v, at)
		values, counts = append(values, next), append(counts, count)
	}
	return values, counts
}

// explain returns an error unless each key that was read is what one of the effects makes of it.
func (m *drillModel) explain(r drillResult, effects ...drillEffect) error {
	var errs []error
	for _, key := range drillKeyNames(r.keys) {
		var allowed []drillValue
		if m.earlier[key] != nil {
			allowed = append(allowed, m.keys[key])
		}
		for _, effect := range effects {
			values, _ := effect.outcomes(key, m.keys[key], r)
			allowed = append(allowed, values...)
		}
		if !slices.ContainsFunc(allowed, func(v drillValue) bool { return v.allows(r.keys[key], r) }) {
			errs = append(errs, fmt.Errorf("%s is %v, want one of %v", key, r.keys[key], slices.Compact(allowed)))
		}
	}
	return errors.Join(errs...)
}

// countRange returns how many keys an effect has counted in one of some ways, at least and at most.
func (m *drillModel) countRange(r drillResult, effect drillEffect, as ...drillCount) (least, most int) {
	for _, key := range drillKeyNames(nil) {
		always, sometimes := true, false
		for _, v := range m.states(key) {
			_, counts := effect.outcomes(key, v, r)
			for _, count := range counts {
				always, sometimes = always && slices.Contains(as, count), sometimes || slices.Contains(as, count)
			}
		}
		if always {
			least++
		}
		if sometimes {
			most++
		}
	}
	return least, most
}

// judge returns an error unless the keys are what a command has said. A command has finished if it has done
// all that it can, which may be with exit status 1.
func (m *drillModel) judge(c drillCommand, r drillResult) (finished bool, err error) {
	leastRefused, mostRefused := m.countRange(r, c.effect, countForeign, countRefused, countDiffers)
	switch {
	case r.status == 0 && leastRefused > 0:
		return false, fmt.Errorf("there are %d keys that it can't have changed as it was asked to", leastRefused)
	case r.status == 0:
		return true, m.checkFinished(c, r)
	case r.status != 1:
		return false, errors.New("that is no exit status of a command that has run")
	case r.says("nothing was (changed|stored|moved)|Nothing was stored|was not moved"):
		return false, m.explain(r, noEffect)
	case mostRefused+len(c.omits) > 0 && !r.retried() && m.checkFinished(c, r) == nil:
		return true, nil
	case c.atomic && m.explain(r, noEffect) == nil:
		return false, nil
	case c.atomic && r.says("unknown"):
		return false, m.explain(r, c.effect)
	case c.atomic:
		return false, m.checkFinished(c, r)
	}
	said := countChanged.in(r.output) + countStored.in(r.output)
	_, most := m.countRange(r, c.effect, countChanged, countStored)
	if said > most || (said < len(r.changed) && !r.retried()) {
		return false, fmt.Errorf("it counts %d keys. It has changed %v, and had %d to change", said, r.changed, most)
	}
	return false, m.explain(r, noEffect, c.effect)
}

// retried reports whether the command has said that it can't know what one of its requests did.
func (r drillResult) retried() bool { return r.says("trying again|the counts may be too low") }

// checkFinished wants all of a command's effect, true counts, and the names of what it has changed or omitted.
func (m *drillModel) checkFinished(c drillCommand, r drillResult) error {
	if err := m.explain(r, c.effect); err != nil {
		return err
	}
	groups := [][]drillCount{{countChanged}, {countMoved}, {countStored, countKept, countDiffers, countExpired, countForeign}}
	if !r.retried() { // a repeated request finds the keys that the first one has stored
		groups = append(groups, [][]drillCount{{countStored}, {countKept, countDiffers}, {countExpired}, {countForeign}}...)
	}
	for _, group := range groups {
		said := 0
		for _, count := range group {
			said += count.in(r.output)
		}
		if least, most := m.countRange(r, c.effect, group...); said < least || said > most {
			return fmt.Errorf("it counts %d for %v, want %d to %d", said, group, least, most)
		}
	}
	for _, key := range r.changed {
		row := "(?m)^" + key + "\t(put back|bring back|change|create|delete|move)\t|\t(copy|move)\t(to|replaces) " + key + "\t"
		if r.says(string(countChanged)) && !r.says(row) {
			return fmt.Errorf("it has changed %s, which its plan doesn't say", key)
		}
	}
	return r.checkOmissions(c.omits)
}

// checkOmissions wants the output to name the folders that the command has left out.
func (r drillResult) checkOmissions(inConsul []string) error {
	for _, folder := range inConsul {
		if !r.says(folder) || !r.says("Consul") {
			return fmt.Errorf("it doesn't say that it leaves out %s, which is in Consul", folder)
		}
	}
	return nil
}
