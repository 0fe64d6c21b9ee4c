package main

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
)

func TestAWrongValueOfAFlagNamesTheRightOnes(t *testing.T) {
	for _, line := range []string{"ls -json=no", "rm -r app/ -yes=y", "put app/k -q=on v"} {
		if _, err := clitest.Start(t, strings.Fields(line), io.Discard); err == nil || !strings.Contains(err.Error(), "true or false") {
			t.Errorf("ringkv %s: %v", line, err)
		}
	}
}

func TestRepeatedFlagsOfCommands(t *testing.T) {
	const first, second = "000d162d6dcd290e-3f667a0e42feb466", "000d162d6dcd290f-3f667a0e42feb466"
	const refused, warned, fine = "only its last value would count", "only its last value counts\n<nil>", "<nil>"
	said := clitest.Hints(t)
	for line, want := range map[string]string{
		"apply -rollout api dir app/ -rollout web":                   refused,
		"put -if-version " + first + " -if-version " + second + " k": refused,
		"undo -change " + first + " -change " + second + " app/":     refused,
		"apply -rollout web -rollout web dir app/":                   fine,
		"apply -rollout web -waves 1 -waves 50% dir app/":            warned,
		"rm -dry-run -r app/ -dry-run=false":                         warned,
		"backup -encrypt-to a -encrypt-to b dir":                     fine,
		"restore -identity a -identity b dir":                        fine,
		"export -data a -data b":                                     fine,
	} {
		_, err := clitest.Start(t, append(strings.Fields(line), "-gateway", "localhost:1"), io.Discard)
		got := said() + fmt.Sprint(err)
		if !strings.Contains(got, want) || (want == fine && got != fine) {
			t.Errorf("ringkv %s: %q, want %q", line, got, want)
		}
	}
}
