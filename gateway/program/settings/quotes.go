package settings

import (
	"flag"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"ringkv/hashring/base/machine"
)

// This file rejects settings whose quotes nothing has removed. A shell and systemd remove them, but Docker's --env-file
// and a container's list of arguments don't. A prefix or a path with quotes is valid, and means something else.

// freeText is the flag whose value is only shown to people, so it may have quotes and #.
const freeText = "label"

// hasQuotes doesn't show the value, which may be a secret.
const hasQuotes = "%s is in quotes, which would be a part of its value: remove them. Unlike a shell, Docker's " +
	"--env-file and a container's arguments keep quotes"

var quoted = regexp.MustCompile(`(?s)^\s*(".*"|'.*'|“.*”|‘.*’)\s*$`)

// isQuoted reports whether quotes enclose a value, or one of its comma-separated entries.
func isQuoted(value string) bool {
	return quoted.MatchString(value) || slices.ContainsFunc(strings.Split(value, ","), quoted.MatchString)
}

// checkQuotedFlags returns an error if a flag's value is in quotes.
func checkQuotedFlags(given FlagValues) error {
	for _, name := range slices.Sorted(maps.Keys(given)) {
		if name != freeText && slices.ContainsFunc(given[name], isQuoted) {
			return fmt.Errorf(hasQuotes, "-"+name)
		}
	}
	return nil
}

// CheckQuotedVariables returns an error if a variable that sets no flag is in quotes. fs is as for EnvironmentWarnings.
func CheckQuotedVariables(m machine.Machine, fs *flag.FlagSet) error {
	for _, name := range variableNames(m) {
		isOfCommand := name == "RINGKV_GATEWAY" || name == "RINGKV_TEMPORARY_DIRS"
		isRead := slices.Contains(consulVariables, name) || (fs == nil && isOfCommand)
		if isRead && quoted.MatchString(m.Getenv(name)) {
			return fmt.Errorf(hasQuotes, name)
		}
	}
	return nil
}
