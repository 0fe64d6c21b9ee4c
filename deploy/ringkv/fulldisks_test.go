package main

import (
	"bytes"
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"ringkv/gateway/monitor/diagnosis"
)

// A proxy reports full disks, and sees which requests would make the nodes store values again.
func TestRmDeletesWithoutCopiesOnFullDisks(t *testing.T) {
	const maxCopiedPlan = 256 << 10 // as in package plan
	withCluster(t, smallCluster, func(t *testing.T, c testCluster) {
		large := bytes.Repeat([]byte("v"), maxCopiedPlan)
		fill := func() {
			for _, key := range []string{"junk/large", "junk/large-changed", "junk/a//large"} {
				c.put("/kv/"+key, "", large)
			}
			for _, key := range []string{"junk/small", "junk/small-changed", "few/a", "few/b"} {
				c.put("/kv/"+key, "", []byte("v"))
			}
		}
		node, proxy := diagnosis.Node{ID: "n1", Slots: 1, Report: &diagnosis.Report{Free: new(int64(1 << 30))}}, c.proxy()
		full, fullDisks := false, []string{}
		gateway := c.listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.URL.Path == "/cluster":
				w.Header().Set("Content-Type", "application/json")
				_ = json.NewEncoder(w).Encode(diagnosis.Status{Wanted: 3, Nodes: []diagnosis.Node{node}, FullDisks: fullDisks})
				if full { // the plan has its versions by now
					c.put("/kv/junk/large-changed", "", []byte("new"))
					c.put("/kv/junk/small-changed", "", []byte("new"))
				}
				return
			case full && strings.HasPrefix(r.URL.Path, "/apply/") && !r.URL.Query().Has("dry-run"),
				strings.Contains(r.URL.Path, "large") && r.Header.Get("If-Match") != "":
				t.Errorf("%s %s stores large values again", r.Method, r.URL)
			}
			proxy.ServeHTTP(w, r)
		}))
		rm := []string{"rm", "-r", "-yes", "-gateway", gateway}
		fill()
		c.expect(0, "atomically", append(rm, "junk")...)
		for _, disk := range []struct {
			listed []string
			free   int64
		}{{[]string{"n1"}, 1 << 30}, {[]string{}, maxCopiedPlan}} {
			fill()
			fullDisks, *node.Free, full = disk.listed, disk.free, false
			c.expect(0, "atomically", append(rm, "few")...)
			full = true
			out := c.expect(1, "this will go key by key, and clients may see each state in between: the disks are full",
				append(rm, "junk")...)
			if left := c.expect(0, "", "export", "junk/"); !strings.Contains(out, "3 of 5 keys deleted") ||
				strings.Count(left, "\n") != 2 || strings.Count(left, `"new"`) != 2 {
				t.Errorf("want only the two changed keys left, and have %.500s after:\n%s", left, out)
			}
		}
	})
}
