package client

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/formats/capacity"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// deletionOf returns the need of a deletion of n keys of 1 KiB.
func deletionOf(n int) capacity.HistoryNeed {
	need := capacity.HistoryNeed{}
	for i := range n {
		rec := record.Record{Key: fmt.Sprint("app/", i), Value: []byte(strings.Repeat("v", 1<<10))}
		need.Add(rec.Key, capacity.Of(rec), capacity.Bytes{}, capacity.Bytes{})
	}
	return need
}

func TestCheckHistoryNamesTheCause(t *testing.T) {
	tier.CI(t)
	for _, tt := range []struct{ flag, few, many string }{
		{"-history-size=4MiB", "", "the history of n1 would exceed -history-size by 1"},
		{"-history=0", "history is disabled on n1 by -history 0", "history is disabled"},
		{"-store=memory", "history is disabled on n1 by -store memory", "history is disabled"},
	} {
		t.Run(tt.flag, func(t *testing.T) {
			o := inprocess.Options{Nodes: 1, Replicas: 1, Gateways: 1, NodeArgs: []string{tt.flag}}
			inprocess.Test(t, o, func(t *testing.T, cluster *inprocess.Cluster) {
				c, err := New(silent, cluster.Address(t, "g1"), "")
				if err != nil {
					t.Fatal(err)
				}
				c.HTTP.Transport = &http.Transport{DialContext: cluster.DialContext, DisableKeepAlives: true}
				// An undo that fits into the active segment starts no compaction, and passes whatever the limit is.
				for keys, want := range map[int]string{100: tt.few, 100_000: tt.many} {
					for _, since := range []record.Version{{}, record.At(time.Now())} {
						got, err := c.CheckHistory(t.Context(), since, deletionOf(keys))
						if err != nil || !strings.HasPrefix(got, want) || (got == "") != (want == "") {
							t.Errorf("%d keys since %v: %q, %v, want %q", keys, since, got, err, want)
						}
					}
				}
			})
		})
	}
}

func TestCheckHistoryPassesWithoutTheRoute(t *testing.T) {
	for status, wantErr := range map[int]bool{http.StatusNotFound: false, http.StatusForbidden: false,
		http.StatusMethodNotAllowed: false, http.StatusInternalServerError: true} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		t.Cleanup(server.Close)
		c, err := New(silent, server.URL, "")
		if err != nil {
			t.Fatal(err)
		}
		if got, err := c.CheckHistory(t.Context(), record.Version{}, deletionOf(1)); got != "" || (err != nil) != wantErr {
			t.Errorf("after a %d: %q, %v", status, got, err)
		}
	}
}
