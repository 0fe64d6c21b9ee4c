package main

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
)

// A proxy may lose its route before any request of a command. Its 404 must never pass for a missing key, an empty
// folder or a node.
func TestNoCommandBelievesThe404OfAProxy(t *testing.T) {
	clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, c clitest.Cluster) {
		c.Expect(0, "", "put", "app/a", "1")
		c.Expect(0, "", "put", "app//odd", "1")
		time.Sleep(time.Minute) // the history begins
		files := t.TempDir()
		if err := os.WriteFile(filepath.Join(files, "a"), []byte("1"), 0o600); err != nil {
			t.Fatal(err)
		}
		var left atomic.Int64 // requests until the route is lost
		proxy := c.Listen(8080, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if left.Add(-1) >= 0 {
				c.Proxy().ServeHTTP(w, r)
			} else if r.URL.Path == "/kv/app//odd" {
				http.Error(w, `{"error":"Not Found"}`, http.StatusNotFound)
			} else {
				http.NotFound(w, r)
			}
		}))
		for _, line := range []string{"get app/a", "get app//odd", "get -r app/", "ls app/", "ls -l app/", "du app/",
			"grep 1 app/", "export app/", "log app/a", "diff -since 1s app/", "status", "where app/a",
			"put app/a 1", "cp -yes -r app/ copy/", "rm -yes -r copy/", "apply -yes " + files + " files/",
			"backup " + t.TempDir()} {
			words := strings.Fields(line)
			for passed := int64(0); ; passed++ {
				left.Store(passed)
				status, out, errs := c.Ringkv(append([]string{words[0], "-gateway", proxy}, words[1:]...)...)
				if left.Load() >= 0 {
					break
				}
				said := out + errs
				right := strings.Contains(said, "a proxy without a healthy gateway")
				if status == 0 { // the work was done, and only a last request for a note or for advice has failed
					right = strings.Contains(out, "2 of 2 keys") || strings.Contains(out, "1 of 1 key") ||
						(right && (words[0] == "backup" || words[0] == "status")) || (words[0] == "status" && passed == 1)
				}
				if !right || strings.Contains(said, "this is a node") || strings.Contains(said, "can't export") {
					t.Errorf("ringkv %s, with 404 after %d requests: exit status %d\n%s%s",
						line, passed, status, out, errs)
				}
			}
		}
	})
}
