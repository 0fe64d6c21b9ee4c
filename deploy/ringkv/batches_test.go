package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/cluster"
	"ringkv/integration/inprocess"
)

func TestALargeUndoGoesInBatches(t *testing.T) {
	const keys = 2*batchKeys + 10
	var log []map[string]any
	for i := range keys {
		key := fmt.Sprintf("d/%04d", i)
		log = append(log, map[string]any{"key": key, "version": ago(90), "change": "put", "size": 1, "value": "1"},
			map[string]any{"key": key, "version": ago(30), "change": "delete"})
	}
	for name, tt := range map[string]struct {
		keyByKey         bool
		first, single    int // the status of the first batch, and of all later requests
		batches, singles int64
		says             string
	}{
		"undisturbed": {false, 200, 200, 3, 0, "1034 of 1034"},
		"a conflict":  {false, 412, 200, 3, batchKeys, "1034 of 1034"},
		"old gateway": {false, 400, 200, 1, keys, "1034 of 1034"},
		"key by key":  {true, 200, 200, 0, keys, "1034 of 1034"},
		"unknown":     {false, 504, 403, 2, 0, "perhaps up to 512 more"},
	} {
		hints(t)
		history := aLog(t, log...)
		var batches, singles atomic.Int64
		args := []string{"-yes", fmt.Sprint("-key-by-key=", tt.keyByKey), "-to", "1h", "d/"}
		out, _, err := play(t, undoCommand, args, func(r *http.Request, body string) (int, io.Reader) {
			status := 200
			switch {
			case r.URL.Path == "/room":
			case r.Method != "POST":
				return history(r, body)
			case body == "" && tt.single != 200:
				return tt.single, strings.NewReader(`{"error":"forbidden","outcome":"none"}`)
			case body == "":
				singles.Add(1)
			case batches.Add(1) == 1:
				status = tt.first
			default:
				status = tt.single
			}
			return status, strings.NewReader(`{}`)
		})
		if !strings.Contains(fmt.Sprint(out, err), tt.says) || batches.Load() != tt.batches || singles.Load() != tt.singles {
			t.Errorf("%s: %d batches and %d single keys, %v, want %+v", name, batches.Load(), singles.Load(), err, tt)
		}
	}
}

func TestWhichPlansGoInBatches(t *testing.T) {
	const version, keys = "000d162d6dcd290e-3f667a0e42feb466", 2*batchKeys + 10
	for name, tt := range map[string]struct {
		command          command
		args, disk       string
		maxBytes, status int // the gateway's limit, and its answer to a batch
		batches, singles int64
	}{
		"rm":             {rmCommand, "d/", "", 1 << 20, 200, 3, 0},
		"rm -key-by-key": {rmCommand, "-key-by-key d/", "", 1 << 20, 200, 0, keys},
		"full disk":      {rmCommand, "d/", "disk is full", 1 << 20, 200, 0, keys},
		"full memory":    {rmCommand, "d/", "", 1 << 20, 507, 1, keys},
		"low -max-value": {rmCommand, "d/", "", 64 << 10, 200, 5, 0},
		"cp":             {cpCommand, "-key-by-key d/ e/", "", 1 << 20, 200, 3, 0},
	} {
		hints(t)
		var batches, singles atomic.Int64
		out, _, err := play(t, tt.command, strings.Fields("-r -yes "+tt.args), func(r *http.Request, body string) (int, io.Reader) {
			var answer strings.Builder
			switch {
			case r.URL.Path == "/export":
				for i := 0; i < keys && r.URL.Query().Get("prefix") == "d/"; i++ {
					fmt.Fprintf(&answer, `{"key":"d/%04d","value":"v","version":%q}`+"\n", i, version)
				}
				return 200, strings.NewReader(answer.String())
			case r.URL.Path == "/cluster":
				node := cluster.Node{Slots: 1, Reason: tt.disk, Report: &cluster.Report{}}
				_ = json.NewEncoder(&answer).Encode(cluster.Status{Wanted: 1, Nodes: []cluster.Node{node}})
				return 200, strings.NewReader(answer.String())
			case r.URL.Path != "/apply/" || r.URL.Query().Has("dry-run"):
			case strings.Count(body, `"d/`) == 1:
				singles.Add(1)
			default:
				batches.Add(1)
				return tt.status, strings.NewReader(`{"error":"full","outcome":"none"}`)
			}
			return 200, strings.NewReader(fmt.Sprintf(`{"max_bytes":%d}`, tt.maxBytes))
		})
		if err != nil || !strings.Contains(out, "1034 of 1034") || batches.Load() != tt.batches || singles.Load() != tt.singles {
			t.Errorf("%s: %d batches and %d single keys, %v, want %d and %d", name, batches.Load(), singles.Load(), err,
				tt.batches, tt.singles)
		}
	}
}

// Whatever happens to a batch, the counts are right, and the printed undo takes back all that was changed.
func TestDisturbedBatchesCanBeUndone(t *testing.T) {
	withCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c testCluster) {
		c.outwaitSkew()
		s := clusterShell{testCluster: c, interrupted: t.Context(), proxies: new(0)}
		var lines strings.Builder
		for i := range batchKeys + 1 {
			fmt.Fprintf(&lines, `{"key":"from/%03d","value":"v"}`+"\n", i)
		}
		s.sendToGateway("POST", "/import", lines.String())
		before := s.keys("from/")
		moveAndUndo := func(user clusterShell, status int, says string) {
			t.Helper()
			s.run(0, "keys changed", undoLineIn(user.run(status, says, "ringkv mv -r -yes -key-by-key from to")))
			s.expectKeys("from/", before)
			s.expectKeys("to/", "")
		}
		moveAndUndo(s.beforeCommit(func() bool { return true }), 0, "513 of 513 keys moved")

		// No response to a batch ever arrives.
		moveAndUndo(s.through(func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler) {
			if !r.URL.Query().Has("dry-run") && strings.Count(body, "from/") > 1 {
				forward.ServeHTTP(httptest.NewRecorder(), r)
				panic(http.ErrAbortHandler)
			}
			forward.ServeHTTP(w, r)
		}), 0, "513 of 513 keys moved")

		moveAndUndo(s.beforeCommit(func() bool {
			s.sendToGateway("PUT", "/kv/from/007?token=another-client", "theirs")
			before = s.keys("from/")
			return true
		}), 1, "from/007 stays: somebody changed it.*\n512 of 513 keys moved")

		interrupted, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		user := s.beforeCommit(func() bool {
			interrupt()
			return false
		})
		user.interrupted = interrupted
		moveAndUndo(user, 1, "stopped when 512 of 513 keys were moved: ")
	})
}

func TestALargeStoppedFolderCanBeRemoved(t *testing.T) {
	withCluster(t, withMemory(3*smallMemory, 3*smallMemory, 3*smallMemory), func(t *testing.T, c testCluster) {
		if keys := c.runAway(inFolder("jobs/")); keys <= 2*batchKeys {
			t.Fatalf("the folder has stopped at %d keys, which is few enough for one transaction", keys)
		}
		c.removeStopped("jobs/", 5*time.Minute)
	})
}
