package main

import (
	"cmp"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/hashring/base/machine"
)

func TestATerminalIsAskedAboutANewName(t *testing.T) {
	clitest.Serial(t)
	screen := newTestScreen(t)
	clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, c clitest.Cluster) {
		c.Put("/kv/source", "", []byte("v"))
		for _, tt := range []struct{ line, key, answer string }{
			{"put app/ v", "app/", "n\n"},
			{"cp source s3://b/", "s3://b/source", "n\n"},
			{"mv -q source a//b", "a//b", "n\n"},
			{"put a//b v", "a//b", "y\n"},
			{"put a//b w", "a//b", ""}, // the key exists
			{"put -yes app/ v", "app/", ""},
		} {
			screen.press(t, cmp.Or(tt.answer, "n\n"))
			text, err := screen.run(machine.With(t.Context(), c.Machine()), tt.line)
			status, _, _ := c.Ringkv("get", tt.key)
			if want := tt.answer != "n\n"; (status == 0) != want || (err == nil) != want ||
				strings.Contains(text, "Use this name?") != (tt.answer != "") {
				t.Errorf("%s: %v, and get has status %d:\n%s", tt.line, err, status, text)
			}
		}
	})
}
