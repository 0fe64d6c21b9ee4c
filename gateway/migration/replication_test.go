package migration_test

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	consul "github.com/hashicorp/consul/api"
)

const replicationStatuses = "service/consul-replicate/statuses/"

// replicationStatus returns a status as consul-replicate writes it.
func replicationStatus(source, destination string) string {
	return fmt.Sprintf("{\n  \"LastReplicated\": 17,\n  \"Source\": %q,\n  \"Destination\": %q\n}", source, destination)
}

func replicatedIn(g *gateway, request string) []string {
	var plan struct {
		Datacenters []string `json:"consul_replicate"`
	}
	g.ok(request + "&plan").decode(&plan)
	return plan.Datacenters
}

func TestThePlanOfAnAdoptionNamesConsulReplicate(t *testing.T) {
	withDatacenters(t, func(near *gateway, far *world) {
		far.inConsul("no JSON", replicationStatuses+"1")
		for _, tt := range []struct {
			status, request string
			found           bool
		}{
			{replicationStatus("app/", "copy/"), adoptApp, true},
			{replicationStatus("global/", "app/"), adoptApp, true},
			{replicationStatus("ap", "ap"), adoptApp, true},
			{replicationStatus("app/db", "db"), adoptApp, true},
			{replicationStatus("app", "app"), adoptApp + "&no-copy", true},
			{replicationStatus("web", "web"), "POST /folders?folder=&to=ringkv", true},
			{replicationStatus("apps", "web/app/"), adoptApp, false},
			{"{}", adoptApp, false},
		} {
			far.inConsul(tt.status, replicationStatuses+"2")
			if got := replicatedIn(near, tt.request); slices.Equal(got, []string{"dc2"}) != tt.found {
				t.Errorf("with the status %s, %s names %q", tt.status, tt.request, got)
			}
		}
	})
}

func TestASilentDatacenterHidesNoReplicationInAnother(t *testing.T) {
	inWorld(t, func(w *world) {
		w.consul.far = newFakeConsul()
		status := consul.KVPair{Key: replicationStatuses + "1", Value: []byte(replicationStatus("app", "app"))}
		w.consul.put(status)
		w.consul.far.put(status)
		g := w.gateway("*")
		if got := replicatedIn(g, adoptApp); !slices.Equal(got, []string{"dc1", "dc2"}) {
			t.Errorf("the plan names %q, want both datacenters", got)
		}
		silent := g.trap("GET /v1/kv/"+replicationStatuses+"?dc=dc1", 0)
		plan := g.startUntil(silent, adoptApp+"&plan")
		time.Sleep(10 * time.Second)
		silent.resume()
		plan.want(http.StatusOK, `"consul_replicate"`, `"dc2"`)
	})
}

// consul-replicate would erase its copy after an empty answer.
func TestABlockingQueryOfAnotherDatacenterDoesNotReportTheDeletionOfOldCopies(t *testing.T) {
	withDatacenters(t, func(near *gateway, far *world) {
		const list = "GET /v1/kv/app/?recurse&stale&dc=dc2"
		there := far.gateway("*")
		far.inConsul("1", "app/a")
		query := near.start(list + "&index=" + near.ok(list).index()).wantWaiting()
		far.inConsul("1", "app/b")
		query = near.start(list + "&index=" + query.want(http.StatusOK, "app/b").index()).wantWaiting()

		there.ok(adoptApp)
		time.Sleep(time.Second)
		query.wantWaiting()
		far.consul.mu.Lock()
		far.consul.txn(consul.TxnOps{{KV: &consul.KVTxnOp{Verb: consul.KVDeleteTree, Key: "app/"}}})
		far.consul.mu.Unlock()
		query.want(http.StatusNotImplemented, "old copies")
	})
}
