//go:build unix

package historycmd

import (
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/clitest"
)

// On a machine whose clock is an hour behind, -to 10m takes back 70 minutes.
func TestUndoAndDiffWarnOfAWrongClock(t *testing.T) {
	clitest.Serial(t)
	clitest.WithPast(t, clitest.ADayOf("app/db/"), func(t *testing.T, c clitest.Cluster) {
		for ahead, want := range map[time.Duration]string{time.Hour: "1h0m0s behind", -time.Hour: "1h0m0s ahead of",
			time.Second: ""} {
			for flags, cmd := range map[string]cli.Command{"-to": Undo, "-since": Diff} {
				_, _, _ = c.PlayOver(clitest.ClockedGateway{RoundTripper: c.HTTP.Transport, Ahead: ahead}, cmd, flags, "10m", "app/")
				if text := c.Hints(); !strings.Contains(text, want) || strings.Contains(text, "clock") != (want != "") {
					t.Errorf("with a gateway that is %v ahead, %s says %q", ahead, cmd.Name, text)
				}
			}
		}
	})
}
