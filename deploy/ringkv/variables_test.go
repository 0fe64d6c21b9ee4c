package main

import (
	"io"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/mirrorcmd"
)

// The warnings come first, since a comment in RINGKV_BACKUP makes the arguments invalid.
func TestEachCommandWarnsOfMistakesInVariables(t *testing.T) {
	t.Setenv("RINGKV_GATWAY", "gw")
	t.Setenv("RINGKV_BACKUP", "/var/backups # hourly")
	for _, c := range commands {
		t.Run(c.Name, func(t *testing.T) {
			said := clitest.Hints(t)
			c.Start(clitest.ProgramOf(t), []string{"-no-such-flag"}, io.Discard)
			if text := said(); !strings.Contains(text, "mean RINGKV_GATEWAY?") || !strings.Contains(text, "comment") {
				t.Errorf("standard error has %q", text)
			}
		})
	}
}

func TestACommentInTheSettingsOfAMirrorIsNamed(t *testing.T) {
	t.Setenv("RINGKV_MIRROR", "-from gw:8001 app/ # to dc2")
	t.Setenv("RINGKV_FROM_TOKEN", "secret # of dc1")
	said := clitest.Hints(t)
	mirrorcmd.Mirror.Start(clitest.ProgramOf(t), []string{"-no-such-flag"}, io.Discard)
	if text := said(); strings.Count(text, "seems to end in a comment") != 2 || strings.Contains(text, "secret") {
		t.Errorf("the command says %q, want a warning for each variable, without its value", text)
	}
}
