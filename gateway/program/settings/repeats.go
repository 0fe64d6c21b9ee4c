package settings

import (
	"flag"
	"fmt"
	"maps"
	"slices"
)

// This file handles flags that are given more than once, of which package flag silently keeps the last value.

// safeguards are the flags whose earlier value must not be dropped, each with what to do instead. All other flags
// are settings, which a script may override by repeating them.
var safeguards = map[string]struct {
	isList bool // the value has commas between its entries
	advice string
}{
	"rollout":     {false, "a rollout follows one service, so name one that runs on the machines of both"},
	"if-version":  {false, "name one version"},
	"change":      {false, "run undo once for each change, the latest first"},
	"from-consul": {true, "give it once, with commas between the folders"},
}

// FlagValues has all values that a command line has given to each flag, in their order.
type FlagValues map[string][]string

// Parse is fs.Parse, and adds the values that it sets.
func (given FlagValues) Parse(fs *flag.FlagSet, args []string) error {
	fs.VisitAll(func(f *flag.Flag) { f.Value = recordedValue{f.Value, f.Name, given} })
	defer fs.VisitAll(func(f *flag.Flag) { f.Value = f.Value.(recordedValue).Value })
	usage := fs.Usage
	defer func() { fs.Usage = usage }()
	fs.Usage = func() {} // the default would print the recorded values, and callers print their own help
	return fs.Parse(args)
}

// CheckRepeats returns an error if a repetition has dropped a safeguard, and a warning for each other flag that has
// lost a value. Neither shows a value, which may be a secret. cumulative names the flags of which all values count.
func (given FlagValues) CheckRepeats(cumulative ...string) (warnings []string, _ error) {
	for _, name := range slices.Sorted(maps.Keys(given)) {
		values := given[name]
		last := values[len(values)-1]
		safeguard, isSafeguard := safeguards[name]
		isDropped := func(earlier string) bool {
			if safeguard.isList {
				return !hasAllEntries(last, earlier)
			}
			return earlier != "" && earlier != last
		}
		if slices.Contains(cumulative, name) || !slices.ContainsFunc(values, isDropped) {
			continue
		}
		if isSafeguard && last != "" { // an empty value can only be meant to replace the others
			return nil, fmt.Errorf("-%s is given more than once, and only its last value would count: %s", name,
				safeguard.advice)
		}
		warnings = append(warnings, fmt.Sprintf("-%s is given more than once, and only its last value counts", name))
	}
	return warnings, nil
}

// hasAllEntries reports whether one comma-separated list has all entries of another.
func hasAllEntries(list, other string) bool {
	var have, want List
	_, _ = have.Set(list), want.Set(other) // the flag has accepted both
	return !slices.ContainsFunc(want, func(entry string) bool { return !slices.Contains(have, entry) })
}

// A recordedValue stands in for a flag's value during FlagValues.Parse.
type recordedValue struct {
	flag.Value
	name  string
	given FlagValues
}

func (v recordedValue) Set(text string) error {
	v.given[v.name] = append(v.given[v.name], text)
	return v.Value.Set(text)
}

// A boolFlag may need no argument. Package flag finds the method by a type assertion.
type boolFlag interface{ IsBoolFlag() bool }

var _ boolFlag = recordedValue{}

func (v recordedValue) IsBoolFlag() bool {
	boolean, ok := v.Value.(boolFlag)
	return ok && boolean.IsBoolFlag()
}
