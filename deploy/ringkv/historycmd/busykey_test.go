package historycmd

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/hashring/protocol/asof"
)

type logCounter struct {
	http.ResponseWriter
	lines *atomic.Int64
}

func (c logCounter) Write(p []byte) (int, error) {
	c.lines.Add(int64(strings.Count(string(p), `"change":`)))
	return c.ResponseWriter.Write(p)
}

func TestDiffAndUndoSkipTheVersionsOfABusyKey(t *testing.T) {
	clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, c clitest.Cluster) {
		const versions = 2500
		time.Sleep(asof.Skew)
		c.Put("/kv/app/busy", "", []byte("before"))
		time.Sleep(time.Second)
		before := fmt.Sprint(time.Now().Unix())
		time.Sleep(time.Second)
		for i := range versions {
			c.Put("/kv/app/busy", "", fmt.Append(nil, i+1))
		}
		c.Put("/kv/app/quiet", "", []byte("new"))

		var lines atomic.Int64
		proxy := c.ProxyTo(c.Addr)
		clitest.SetGateway(t, c.Listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			proxy.ServeHTTP(logCounter{w, &lines}, r)
		})))
		for _, command := range [][]string{{"diff", "-since"}, {"undo", "-yes", "-p", "-to"}} {
			out := c.Expect(0, `"2500"`, append(command, before, "app/")...)
			if read := lines.Swap(0); read == 0 || read > versions/2 || !strings.Contains(out, "app/quiet") {
				t.Errorf("%s has read %d lines of the log, and printed:\n%s", command[0], read, out)
			}
		}
		c.Expect(0, "before", "get", "app/busy")
	})
}
