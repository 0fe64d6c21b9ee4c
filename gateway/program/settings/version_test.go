package settings

import (
	"runtime/debug"
	"testing"
)

func TestCommitSuffix(t *testing.T) {
	commit := debug.BuildSetting{Key: "vcs.revision", Value: "3b7a25c0123456789"}
	for want, build := range map[string][]debug.BuildSetting{
		"":               {{Key: "GOOS", Value: "linux"}},
		"+3b7a25c":       {commit, {Key: "vcs.modified", Value: "false"}},
		"+3b7a25c-dirty": {commit, {Key: "vcs.modified", Value: "true"}},
	} {
		if got := commitSuffix(build); got != want {
			t.Errorf("commitSuffix(%v) = %q, want %q", build, got, want)
		}
	}
}
