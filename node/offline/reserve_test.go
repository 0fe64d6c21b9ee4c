//go:build !smallring

package offline

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/handlers/list"
	"ringkv/gateway/httpapi"
)

// The cluster of 33f96a0e ran with Consul, -trust loopback, -from-consul and -consul-keys:
//
//	writes, a lock and a transaction ─► adopt, release ─► GET /list/listed/?limit=2, page by page
//	─► GET /watch/watched/?once and /watch/single?single&once ─► changes ─► backups ─► SIGTERM
//
// Each directory has its whole reserve. The file system had preallocated that, so it reads as zeros, and compresses.
// list.jsonl has the pages. The other files are like those of withClusterID, and single*.jsonl like watch*.jsonl.
const withReserve = "33f96a0e"

// A node takes the release's reserve over. If it left that file beside one of its own, it would need the room twice.
func TestReserveOfReleasedVersions(t *testing.T) {
	const minReserve = 8 << 20 // all other files are far smaller
	dirs, _ := unpack(t, withReserve)
	for _, dir := range dirs {
		// An open file keeps its inode, so that no new file can pass for it.
		released, err := os.Open(filepath.Join(dir, "hint-reserve.tmp"))
		if err != nil {
			t.Fatal(err)
		}
		defer released.Close()
		openReplica(t, dir, viewOf(t, dir))
		want, err := released.Stat()
		if err != nil {
			t.Fatal(err)
		}
		entries, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		kept := false
		for _, entry := range entries {
			switch info, err := entry.Info(); {
			case err != nil:
				t.Fatal(err)
			case os.SameFile(info, want):
				kept = info.Size() >= minReserve
			case info.Size() >= minReserve:
				t.Errorf("%s has a second reserve, %s", dir, entry.Name())
			}
		}
		if !kept {
			t.Errorf("the node in %s has given up the reserve", dir)
		}
	}
}

// A client that keeps the next of a page through an upgrade gets the page that the release would have sent.
func TestPagesOfReleasedVersions(t *testing.T) {
	runReleased(t, withReserve, func(t *testing.T, c *runningCluster) {
		router := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
		httpapi.MountKV(router, authz.NewStore(c.Coordinator), httpapi.Limits{MaxValue: 1 << 20, MaxInflight: 8 << 20})
		list.Mount(router, authz.NewReader(c.Coordinator))
		query, pages := url.Values{"limit": {"2"}}, 0
		for line := range bytes.Lines(readFile(t, filepath.Join(c.archive, "list.jsonl"))) {
			var want map[string]any
			if err := json.Unmarshal(line, &want); err != nil {
				t.Fatal(err)
			}
			got := getLines(t, router, "/list/listed/?"+query.Encode())
			if len(got) != 1 || !hasMembers(got[0], want) || got[0]["next"] != want["next"] {
				t.Errorf("?%s gets %v, want %v", query.Encode(), got, want)
			}
			next, _ := want["next"].(string)
			query.Set("after", next)
			pages++
		}
		if pages < 3 {
			t.Errorf("the list has %d pages, want several", pages)
		}
	})
}
