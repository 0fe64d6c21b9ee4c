//go:build !smallring

package offline

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/cdc"
	"ringkv/gateway/core/historyquery"
	"ringkv/gateway/core/watch"
	"ringkv/gateway/handlers/history"
	"ringkv/gateway/handlers/stream"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
)

// The cluster of 262088aa ran with Consul, -trust loopback, -from-consul and -consul-keys:
//
//	writes, locks and transactions ─► adopt, release ─► an entry leaves -consul-keys
//	─► GET /watch/watched/?once ─► a change, a deletion and a new key ─► backups ─► SIGTERM
//
// expected.json includes the old copies in the released folder. watch.jsonl is the response to that
// request, and watch-resumed.jsonl the release's response to its cursor after the three writes.
const withClusterID = "262088aa"

func TestClusterIDOfReleasedVersions(t *testing.T) {
	const want = "ringkv-node:8e8dc8d91e094922"
	dirs, _ := unpack(t, withClusterID)
	for _, dir := range dirs {
		doc, err := placement.Parse(readFile(t, filepath.Join(dir, "placement.json")))
		if err != nil || doc.ClusterID() != want {
			t.Fatalf("%s has the placement %+v (%v), want that of the cluster %s", dir, doc, err, want)
		}
		// With -nodes, a node without its placement is recognized by making the ID again from the disks.
		if got := placement.NewClusterID("ringkv-node", doc.Nodes); got != want {
			t.Errorf("the nodes in %s make the ID %s, want %s", dir, got, want)
		}
	}
}

// A client that keeps its cursor through an upgrade gets what the release would have sent: for a folder, the
// difference to its copy, and no reset.
func TestCursorsOfReleasedVersions(t *testing.T) {
	for _, tt := range []struct{ release, file, request string }{
		{withClusterID, "watch", "/watch/watched/?once"},
		{withReserve, "watch", "/watch/watched/?once"},
		{withReserve, "single", "/watch/single?single&once"},
	} {
		t.Run(tt.release+" "+tt.file, func(t *testing.T) {
			runReleased(t, tt.release, func(t *testing.T, c *runningCluster) { c.checkCursors(t, tt.file, tt.request) })
		})
	}
}

// checkCursors resumes request from the cursors in FILE.jsonl and FILE-resumed.jsonl.
func (c *runningCluster) checkCursors(t *testing.T, file, request string) {
	metrics := prometheus.NewRegistry()
	router := httpapi.NewRouter(metrics, slog.New(slog.DiscardHandler))
	httpapi.MountKV(router, authz.NewStore(c.Coordinator), httpapi.Limits{MaxValue: 1 << 20, MaxInflight: 8 << 20})
	watcher := watch.New(watch.Options{Store: c.Coordinator, View: func() *placement.View { return c.view }, Peers: c})
	defer watcher.Close()
	stream.Mount(router, authz.NewStreams(watcher, cdc.Source{}), c.history(), stream.Options{Metrics: metrics})

	_, before := readBatch(t, filepath.Join(c.archive, file+".jsonl"))
	changes, after := readBatch(t, filepath.Join(c.archive, file+"-resumed.jsonl"))
	for cursor, want := range map[string][]map[string]any{before: changes, after: nil} {
		got := getLines(t, router, request+"&cursor="+cursor)
		if len(got) != len(want)+1 {
			t.Fatalf("the cursor %s gets %v, want %v and an end line", cursor, got, want)
		}
		for i, line := range want {
			if !hasMembers(got[i], line) {
				t.Errorf("the cursor %s gets %v, want %v", cursor, got[i], line)
			}
		}
	}
}

// history returns the history of all replicas, as a gateway reads it.
func (c *runningCluster) history() historyquery.Source {
	return &history.Transactions{Outcome: c.Outcome, Source: &historyquery.Nodes{
		View: func() *placement.View { return c.view }, Timeout: time.Minute, Random: rand.Float64,
		Ask: func(ctx context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
			return c.replicas[m.ID].Past(ctx, q)
		}}}
}

// readBatch returns the lines of a recorded batch of /watch/, and the cursor of its end line.
func readBatch(t *testing.T, path string) (lines []map[string]any, cursor string) {
	t.Helper()
	for text := range bytes.Lines(readFile(t, path)) {
		var line map[string]any
		if err := json.Unmarshal(text, &line); err != nil {
			t.Fatal(err)
		}
		if cursor, isEnd := line["cursor"].(string); isEnd {
			return lines, cursor
		}
		lines = append(lines, line)
	}
	t.Fatalf("%s has no end line", path)
	return nil, ""
}
