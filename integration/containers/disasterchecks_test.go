//go:build integration

package containers

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	consul "github.com/hashicorp/consul/api"
)

// This file shows that the checks of TestFirstDisasterDrill can fail. It gives their clients a server that misbehaves.

// A verdict collects the errors that a check reports, in place of failing the test.
type verdict struct {
	testing.TB

	mu     sync.Mutex // guards errors
	errors []string
}

func (v *verdict) Error(args ...any) { v.Errorf("%s", fmt.Sprint(args...)) }

func (v *verdict) Errorf(format string, args ...any) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.errors = append(v.errors, fmt.Sprintf(format, args...))
}

// want checks that some error has a text. If that is empty, it wants no error.
func (v *verdict) want(text string) {
	v.Helper()
	v.mu.Lock()
	defer v.mu.Unlock()
	if got := strings.Join(v.errors, "\n"); !strings.Contains(got, text) || (text == "" && got != "") {
		v.TB.Errorf("the check reports %q, want %q", got, text)
	}
}

// serveFolder returns a client of a server that acknowledges each write, and lists what list returns. It responds to an
// empty folder as Consul does, and to a nil one as a closed cluster does.
func serveFolder(t *testing.T, list func(written folderState) folderState) *consul.KV {
	var mu sync.Mutex // guards written
	written := folderState{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if key := strings.TrimPrefix(r.URL.Path, "/v1/kv/"); r.Method == http.MethodPut {
			written[key] = key
			_ = json.NewEncoder(w).Encode(true) // the client may have gone
			return
		}
		w.Header().Set("X-Consul-Index", "1")
		w.Header().Set("X-Consul-LastContact", "0")
		state := list(written)
		var pairs consul.KVPairs
		for key, value := range state {
			pairs = append(pairs, &consul.KVPair{Key: key, Value: []byte(value)})
		}
		if state == nil {
			w.WriteHeader(http.StatusInternalServerError)
		} else if pairs == nil {
			w.WriteHeader(http.StatusNotFound)
		}
		_ = json.NewEncoder(w).Encode(pairs) // the client may have gone
	}))
	t.Cleanup(server.Close)
	c, err := consul.NewClient(&consul.Config{Address: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	return c.KV()
}

func TestTheDrillsWatcherNoticesAWrongState(t *testing.T) {
	good, bad := configuration("20", "db2.internal"), configuration("0", "nowhere")
	partial := configuration("20", "db2.internal")
	delete(partial, "app/flags/7")
	for name, c := range map[string]struct {
		between folderState
		want    string
	}{
		"a closed cluster": {nil, ""},
		"an empty folder":  {folderState{}, "sees 0 keys"},
		"a missing key":    {partial, "sees 1101 keys"},
		"a mix of two":     {configuration("0", "db2.internal"), "which nobody has deployed"},
	} {
		t.Run(name, func(t *testing.T) {
			trace := []folderState{good, c.between, bad}
			var lists atomic.Int32
			kv := serveFolder(t, func(folderState) folderState { return trace[min(int(lists.Add(1)), len(trace))-1] })
			v := &verdict{TB: t}
			watchWithConsulsClient(v, kv, "app/", []folderState{good, bad}).await(bad)
			v.want(c.want)
		})
	}
}

func TestTheDrillsLedgerNoticesAWrongRestore(t *testing.T) {
	loss := time.Now()
	before := func(key string, d time.Duration) ledgerWrite {
		return ledgerWrite{key: key, sent: loss.Add(-d), acknowledged: loss.Add(-d)}
	}
	for name, c := range map[string]struct {
		missing  string        // the only acknowledged key that the restored cluster doesn't have
		goneFrom time.Duration // before the loss
		want     string
	}{
		"nothing is lost":                    {},
		"a write within the recovery point":  {missing: "young"},
		"an older write":                     {missing: "old", want: "1 acknowledged writes are lost: [old]"},
		"a write after the restore":          {missing: "ledger/0", want: "1 acknowledged writes are lost: [ledger/0]"},
		"a write after the time of -at back": {goneFrom: recoveryPoint, want: "after the restored time are back: [young]"},
	} {
		t.Run(name, func(t *testing.T) {
			kv := serveFolder(t, func(written folderState) folderState {
				written["old"] = "old"
				written["young"] = "young"
				delete(written, c.missing)
				return written
			})
			v := &verdict{TB: t}
			l := startLedger(v, kv, "ledger/")
			l.add(before("old", recoveryPoint+time.Second))
			l.add(before("young", recoveryPoint-time.Second))
			l.wantRestored(loss.Add(-recoveryPoint), loss.Add(-c.goneFrom), loss)
			v.want(c.want)
		})
	}
}

func TestTheDrillsLedgerNoticesAWriteBeforeTheRestore(t *testing.T) {
	v, loss := &verdict{TB: t}, time.Now()
	l := startLedger(v, serveFolder(t, nil), "ledger/")
	l.awaitWrite()
	l.wantNoneSince(loss)
	v.want("between the loss and the restore")
}
