package readcmd

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/machine"
)

func TestASignalEndsAReadThatIsStuck(t *testing.T) {
	clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, c clitest.Cluster) {
		c.Put("/kv/a", "", []byte("a"))
		for _, command := range []string{"grep", "get", "ls", "export"} {
			unread, out := io.Pipe()
			defer unread.Close()
			run, err := clitest.Start(t, []string{command, "a"}, out)
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(machine.With(t.Context(), c.Machine()), time.Second)
			defer cancel()
			ended := make(chan error, 1)
			go func() { ended <- run(ctx) }()
			if time.Sleep(3 * time.Second); len(ended) == 0 {
				t.Fatalf("%s still runs", command)
			} else if exit, _ := errors.AsType[*settings.Exit](<-ended); exit == nil || exit.Status != 2 {
				t.Errorf("%s ends with %v, want status 2", command, exit)
			}
		}
	})
}
