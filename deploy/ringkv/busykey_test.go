package main

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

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
	withCluster(t, smallCluster, func(t *testing.T, c testCluster) {
		const versions = 2500
		time.Sleep(asof.Skew)
		c.put("/kv/app/busy", "", []byte("before"))
		time.Sleep(time.Second)
		before := fmt.Sprint(time.Now().Unix())
		time.Sleep(time.Second)
		for i := range versions {
			c.put("/kv/app/busy", "", fmt.Append(nil, i+1))
		}
		c.put("/kv/app/quiet", "", []byte("new"))

		var lines atomic.Int64
		proxy := c.proxyTo(c.addr)
		t.Setenv("RINGKV_GATEWAY", c.listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			proxy.ServeHTTP(logCounter{w, &lines}, r)
		})))
		for _, command := range [][]string{{"diff", "-since"}, {"undo", "-yes", "-p", "-to"}} {
			out := c.expect(0, `"2500"`, append(command, before, "app/")...)
			if read := lines.Swap(0); read == 0 || read > versions/2 || !strings.Contains(out, "app/quiet") {
				t.Errorf("%s has read %d lines of the log, and printed:\n%s", command[0], read, out)
			}
		}
		c.expect(0, "before", "get", "app/busy")
	})
}
