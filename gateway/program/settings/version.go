package settings

import "runtime/debug"

// number is the version number of all programs. Remove -dev in the commit that is released, and
// begin the next number with -dev right after it. The Makefile reads this line.
const number = "0.14.0-dev"

// Version returns the version that a program reports, given its variable main.version. A value that
// the linker has set is returned as it is. The unset value, "dev", becomes the version number with
// the commit that the Go toolchain recorded, if any: NUMBER+COMMIT.
func Version(linked string) string {
	if linked != "dev" {
		return linked
	}
	if build, ok := debug.ReadBuildInfo(); ok {
		return number + commitSuffix(build.Settings)
	}
	return number
}

// commitSuffix returns the commit as build metadata of a semantic version, in the same form as the
// Makefile. It is empty for a build without version control information.
func commitSuffix(build []debug.BuildSetting) string {
	values := map[string]string{}
	for _, setting := range build {
		values[setting.Key] = setting.Value
	}
	commit := values["vcs.revision"]
	if commit == "" {
		return ""
	}
	suffix := "+" + commit[:min(len(commit), 7)]
	if values["vcs.modified"] == "true" {
		suffix += "-dirty"
	}
	return suffix
}
