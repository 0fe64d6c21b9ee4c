//go:build !smallring

package inprocess_test

import (
	"encoding/json"
	"maps"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/inprocess"
	"ringkv/node/store"
	"ringkv/node/store/datadir"
	"ringkv/node/store/jsonstore"
)

// A node of release 0.11 ran in this package:
//
//	4 MB are written, and deleted ─► the node stops, and loses its file of history ─► app/password and app/user are
//	written by PUT, by a transaction, and by PUT again ─► app/password is erased ─► SIGTERM
//
// So its history.json has lost and data_sizes, and its only file of history has two erased values and the rewritten
// decision. The archive has the same kinds of files as that of 0.7. Never replace it.
var erased011 = release{archive: "testdata/a0ec7cda-erased.zip", replicas: 1, nodes: []string{"n1"}}

// baseHistoryBytes is the limit on history in withErasedStore, before the size of the keys is added.
const baseHistoryBytes = 1 << 20

// withErasedStore calls body with the store of erased011's node.
func withErasedStore(t *testing.T, body func(t *testing.T, s *jsonstore.Store)) {
	withReleased(t, erased011, func(t *testing.T, c *releasedCluster) {
		options := jsonstore.Options{History: 7 * 24 * time.Hour, HistoryBytes: baseHistoryBytes, HistoryFollowsData: true}
		c.withStore("n1", options, func(s *jsonstore.Store, _ datadir.Identity) { body(t, s) })
	})
}

func TestErasedValuesOfARelease(t *testing.T) {
	withReleased(t, erased011, func(t *testing.T, c *releasedCluster) {
		c.startAll()
		c.ExpectKeys(t, "g1", "", inprocess.Keys{"app/password": "rotated", "app/user": "current"})
		c.expectHistory()
		if len(c.expected.Dropped) == 0 {
			t.Fatal("the archive has no reads of erased values")
		}
		for _, path := range c.expected.Dropped {
			if got := c.expect(410, "GET", path, ""); !strings.Contains(got, "value_dropped") {
				t.Errorf("GET %s = %s, want value_dropped", path, got)
			}
		}
		// A node rebuilds a version index that it can't read, so the responses alone wouldn't show that.
		if log := c.Log(t, "n1"); strings.Contains(log, "version index") {
			t.Errorf("the node doesn't use the released version indexes:\n%s", log)
		}
	})
}

// Both keys have the transaction's result in their own history, so no request of a client would read the decision.
func TestAnErasedDecisionOfARelease(t *testing.T) {
	withErasedStore(t, func(t *testing.T, s *jsonstore.Store) {
		query := asof.Query{Prefix: record.DecisionPrefix, To: record.At(time.Now()), Values: true, Most: 10}
		lines, _, err := s.Past(t.Context(), query, func(int) store.Counts { return store.Counts{} })
		if err != nil || len(lines) == 0 {
			t.Fatalf("history has the decisions %+v (%v), want one", lines, err)
		}
		changes, erased, err := record.DecodeOldChanges(lines[0].Version, lines[0].Value)
		if got := string(changes["app/user"].Value); err != nil || got != "transaction" {
			t.Errorf("the decision sets app/user to %q (%v), want its value", got, err)
		}
		if want := map[string]int{"app/password": 21}; !maps.Equal(erased, want) {
			t.Errorf("the sizes of the decision's erased values are %v, want %v", erased, want)
		}
	})
}

func TestLostHistoryOfARelease(t *testing.T) {
	withReleased(t, erased011, func(t *testing.T, c *releasedCluster) {
		c.startAll()
		var status struct {
			Since time.Time `json:"history_since"`
			Loss  asof.Loss `json:"history_loss"`
		}
		reply := c.Client.Do(t.Context(), "GET", c.Address(t, "n1"), "/status", nil)
		err := json.Unmarshal([]byte(reply.Text), &status)
		lostUntil := time.Date(2027, 1, 1, 12, 4, 5, 256e6, time.UTC)
		if err != nil || status.Loss.Cause != asof.LostFile || !status.Since.Equal(lostUntil) {
			t.Errorf("the node reports %+v (%v), want a lost file, and history since %v", status, err, lostUntil)
		}
	})
}

func TestThePeakDataSizeOfARelease(t *testing.T) {
	withErasedStore(t, func(t *testing.T, s *jsonstore.Store) {
		const peak = 4_010_928
		if got, want := s.HistoryCapacity(time.Time{}).LimitBytes, int64(baseHistoryBytes+2*peak); got != want {
			t.Errorf("history may take %d bytes, want %d: the deleted keys still count", got, want)
		}
	})
}
