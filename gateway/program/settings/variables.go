package settings

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/base/machine"
)

// This file reads flags from environment variables, and finds mistakes in the environment.

const variablePrefix = "RINGKV_"

func variableOf(f *flag.Flag) string {
	return variablePrefix + strings.NewReplacer("-", "_", ".", "_", "/", "_").Replace(strings.ToUpper(f.Name))
}

// setFromEnvironment sets the flags that weren't given. An empty variable counts as missing.
func setFromEnvironment(m machine.Machine, fs *flag.FlagSet) (err error) {
	given := Given(fs)
	fs.VisitAll(func(f *flag.Flag) {
		name := variableOf(f)
		if value := m.Getenv(name); err == nil && strings.TrimSpace(value) != "" && !given[f.Name] {
			err = setFromVariable(fs, f.Name, name, value)
		}
	})
	return err
}

// storedNames are the flags by which a node finds its data. An earlier release may have stored that under a name with
// white space, so trimming such a name could start an empty node.
var storedNames = []string{"data", "id", "service"}

// setFromVariable ignores white space around a value, which Docker's --env-file keeps, and which nobody sees.
func setFromVariable(fs *flag.FlagSet, flagName, variable, value string) error {
	trimmed := strings.TrimSpace(value)
	switch {
	case flagName == freeText:
	case comment.MatchString(value):
		return fmt.Errorf(hasComment, variable)
	case isQuoted(value):
		return fmt.Errorf(hasQuotes, variable)
	case trimmed != value && slices.Contains(storedNames, flagName):
		return fmt.Errorf("%s is %q, with white space around the name: remove that. If it has been in use, keep it, and "+
			"give it as the flag -%s instead", variable, value, flagName)
	}
	if err := fs.Set(flagName, trimmed); err != nil {
		return fmt.Errorf("error setting flag %q from environment variable %q: %w", flagName, variable, err)
	}
	return nil
}

// comment matches what a shell takes for a comment. systemd's EnvironmentFile and Docker's --env-file don't.
var comment = regexp.MustCompile(`\s#|^#\s`)

// hasComment doesn't show the value, which may be a secret.
const hasComment = "%s seems to end in a comment, but the # and what follows it are a part of the value: " +
	"put the comment on a line of its own"

var (
	consulVariables = []string{api.HTTPAddrEnvName, api.HTTPTokenEnvName, api.HTTPTokenFileEnvName, api.HTTPAuthEnvName,
		api.HTTPSSLEnvName, api.HTTPSSLVerifyEnvName, api.HTTPCAFile, api.HTTPCAPath, api.HTTPClientCert,
		api.HTTPClientKey, api.HTTPTLSServerName, api.HTTPNamespaceEnvName, api.HTTPPartitionEnvName}
	commandVariables = []string{"RINGKV_GATEWAY", "RINGKV_TEMPORARY_DIRS", "RINGKV_S3_ADDRESSING_STYLE"}

	// notASetting matches NAME=VALUE for the variables that Kubernetes sets for a service such as ringkv, for those
	// that inject faults in tests, and for the one that Main leaves to users.
	notASetting = regexp.MustCompile(`^\w+_(SERVICE_HOST=|SERVICE_PORT|PORT_\d+_|PORT=\w+://)|^RINGKV_(FAULT_|VERSION=)`)
)

// EnvironmentWarnings describes the variables of m that are misspelled, or have a comment in their value.
//
// fs has the flags of a node or gateway, and any other variable that begins with RINGKV_ gets a warning. For the ringkv
// command, fs is nil. Scripts have such variables of their own, so then only one that resembles a setting does.
func EnvironmentWarnings(m machine.Machine, fs *flag.FlagSet) (warnings []string) {
	known := slices.Clone(consulVariables)
	if fs == nil {
		known = append(known, commandVariables...)
	} else {
		fs.VisitAll(func(f *flag.Flag) { known = append(known, variableOf(f)) })
	}
	unset := slices.DeleteFunc(slices.Clone(known), func(name string) bool { return m.Getenv(name) != "" })
	for _, name := range variableNames(m) {
		value := m.Getenv(name)
		isForBackups := fs == nil && (name == "RINGKV_BACKUP" || strings.HasPrefix(name, "AWS_"))
		isForMirrors := fs == nil && (name == "RINGKV_MIRROR" || strings.HasPrefix(name, "RINGKV_FROM_"))
		if slices.Contains(known, name) || isForBackups || isForMirrors {
			if comment.MatchString(value) {
				warnings = append(warnings, fmt.Sprintf(hasComment, name))
			}
		} else if value == "" || slices.Contains(commandVariables, name) || notASetting.MatchString(name+"="+value) {
			continue
		} else if meant := closestVariable(name, unset); meant != "" {
			warnings = append(warnings, fmt.Sprintf("the variable %s has no effect: did you mean %s?", name, meant))
		} else if fs != nil && strings.HasPrefix(name, variablePrefix) {
			warnings = append(warnings,
				fmt.Sprintf("the variable %s has no effect: %s -h lists the settings", name, fs.Name()))
		}
	}
	return warnings
}

var variableForm = regexp.MustCompile(`^[\w.-]{1,100}$`)

// variableNames returns those names in the environment of m that are safe to print, in order.
func variableNames(m machine.Machine) []string {
	names := slices.Collect(maps.Keys(m.Env))
	if m.IsOS() {
		for _, variable := range os.Environ() {
			name, _, _ := strings.Cut(variable, "=")
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.DeleteFunc(names, func(name string) bool { return !variableForm.MatchString(name) })
}

// closestVariable returns the candidate from which name differs by typos, or by further words, or else "".
func closestVariable(name string, candidates []string) (closest string) {
	name = strings.ToUpper(name)
	for _, candidate := range candidates {
		if strings.HasPrefix(name, variablePrefix) && strings.HasPrefix(name, candidate+"_") {
			closest = candidate
		}
	}
	return cmp.Or(ClosestName(name, candidates), closest)
}
