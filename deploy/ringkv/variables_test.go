package main

import (
	"io"
	"strings"
	"testing"
)

// The warnings come first, since a comment in RINGKV_BACKUP makes the arguments invalid.
func TestEachCommandWarnsOfMistakesInVariables(t *testing.T) {
	t.Setenv("RINGKV_GATEWAY", "")
	t.Setenv("RINGKV_GATWAY", "gw")
	t.Setenv("RINGKV_BACKUP", "/var/backups # hourly")
	for _, c := range commands {
		t.Run(c.name, func(t *testing.T) {
			said := hints(t)
			c.start([]string{"-no-such-flag"}, io.Discard)
			if text := said(); !strings.Contains(text, "mean RINGKV_GATEWAY?") || !strings.Contains(text, "comment") {
				t.Errorf("standard error has %q", text)
			}
		})
	}
}
