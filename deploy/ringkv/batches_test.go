package main

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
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
		first, single    int // the status of the first batch, and of single keys
		batches, singles int64
		says             string
	}{
		"undisturbed": {false, 200, 200, 3, 0, "1034 of 1034"},
		"a conflict":  {false, 412, 200, 3, batchKeys, "1034 of 1034"},
		"old gateway": {false, 400, 200, 1, keys, "1034 of 1034"},
		"key by key":  {true, 200, 200, 0, keys, "1034 of 1034"},
		"unknown":     {false, 504, 403, 1, 0, "perhaps up to 512 more"},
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
			}
			return status, strings.NewReader(`{}`)
		})
		if !strings.Contains(fmt.Sprint(out, err), tt.says) || batches.Load() != tt.batches || singles.Load() != tt.singles {
			t.Errorf("%s: %d batches and %d single keys, %v, want %+v", name, batches.Load(), singles.Load(), err, tt)
		}
	}
}
