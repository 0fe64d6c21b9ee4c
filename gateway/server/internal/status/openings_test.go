package status

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/consul/api"
	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/gateway/monitor/exposure"
	"ringkv/gateway/program"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/cached"
	"ringkv/hashring/placement"
)

func TestOpeningsFromRegistrations(t *testing.T) {
	entry := func(id, access string, checks ...*api.HealthCheck) *api.ServiceEntry {
		meta := map[string]string{"node_id": id, exposure.MetaKey: access}
		return &api.ServiceEntry{Service: &api.AgentService{ID: id, Meta: meta}, Checks: checks}
	}
	services := map[string][]*api.ServiceEntry{
		"ringkv-node": {entry("n1", "off"), entry("dead", "off", &api.HealthCheck{CheckID: "serfHealth", Status: api.HealthCritical})},
		// Only g3 shows that the cluster is meant to be secured. g2 is like the gateway that is asked.
		"ringkv-gateway": {entry("g2", "off"), entry("g3", "narrow,auto,token")},
	}
	var down atomic.Bool
	var unfiltered atomic.Int32
	consul := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if down.Load() {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		service, filter := path.Base(r.URL.Path), r.URL.Query().Get("filter")
		if service == "ringkv-gateway" && filter == "" {
			unfiltered.Add(1)
		}
		var found []*api.ServiceEntry
		for _, e := range services[service] {
			if filter != "Service.Meta.access != `"+e.Service.Meta[exposure.MetaKey]+"`" {
				found = append(found, e)
			}
		}
		_ = json.NewEncoder(w).Encode(found)
	}))
	defer consul.Close()
	client, err := api.NewClient(&api.Config{Address: consul.URL})
	if err != nil {
		t.Fatal(err)
	}
	p := &program.Program{Consul: &settings.Consul{Client: client},
		Access: acltest.Start(t, "any", acltest.NewConsul(map[string]acltest.Rules{"anonymous": {}}))}
	p.Service = "ringkv-node"
	o := &overview{Program: p, ID: "g1", accessInConsul: cached.New[struct{}, exposure.Facts](0)}
	expect := func(when, want string) {
		t.Helper()
		if got := fmt.Sprint(exposure.Find(o.registeredAccess())); got != want {
			t.Errorf("%s: found %s, want %s", when, got, want)
		}
	}
	const open = "[{no_trust [gateway g1 gateway g2 node n1]}]"
	expect("with one secured gateway", open)
	down.Store(true)
	expect("while Consul is down", open)
	services["ringkv-gateway"] = services["ringkv-gateway"][:1]
	unfiltered.Store(0)
	down.Store(false)
	expect("without a secured program", "[]")
	if unfiltered.Load() > 0 {
		t.Error("Consul had to list all gateways, although nothing is to report")
	}
}

func TestOpeningsFromTheNodesAnswers(t *testing.T) {
	answers := map[string]nodeStatus{}
	if err := json.Unmarshal([]byte(`{
		"n1": {"access": {"on": true, "trusts_all": false}},
		"n2": {"access": {"on": false}},
		"n3": {"access": {"on": true, "trusts_all": true}},
		"n4": {"access": {"on": true}}}`), &answers); err != nil {
		t.Fatal(err)
	}
	const want = "[{no_trust [node n2]} {trusts_all [node n3]}]"
	if got := fmt.Sprint(exposure.Find(withNodeAnswers(exposure.Facts{}, answers))); got != want {
		t.Errorf("found %s, want %s", got, want)
	}
}

func TestWhoSeesTheDetailsOfOpenings(t *testing.T) {
	router := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	router.Access = acltest.Start(t, "10.0.0.5", acltest.NewConsul(map[string]acltest.Rules{"anonymous": {}, "app": {}}))
	all := []diagnosis.Opening{{Cause: "trusts_networks", Programs: []string{"gateway g2"}}}
	for _, tt := range []struct{ from, token, want string }{
		{"10.0.0.9", "", "hidden"},
		{"10.0.0.9", "anonymous", "hidden"},
		{"10.0.0.9", "unknown", "hidden"},
		{"10.0.0.9", "app", "trusts_networks"},
		{"10.0.0.5", "", "trusts_networks"},
	} {
		r := httptest.NewRequest(http.MethodGet, "/cluster", nil)
		r.RemoteAddr = tt.from + ":1234"
		r.Header.Set("X-Consul-Token", tt.token)
		if got := visibleOpenings(router, r, all); len(got) != 1 || got[0].Cause != tt.want {
			t.Errorf("%+v sees %v", tt, got)
		}
	}
}

func TestTheMetricEndsWithTheOpening(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		signals, open := localSignals{view: new(placement.View)}, []diagnosis.Opening{{}, {}}
		m := newStatusMetrics(func() localSignals { return signals },
			func(*placement.View) *diagnosis.Status { return &diagnosis.Status{State: diagnosis.Well} })
		expect := func(value string) {
			t.Helper()
			registry := prometheus.NewRegistry()
			registry.MustRegister(m)
			w := httptest.NewRecorder()
			if err := httpapi.Metrics(registry)(w, httptest.NewRequest(http.MethodGet, "/metrics", nil)); err != nil {
				t.Fatal(err)
			}
			if !strings.Contains(w.Body.String(), "\nringkv_cluster_open "+value+"\n") {
				t.Errorf("want ringkv_cluster_open %s in:\n%s", value, w.Body)
			}
		}
		expect("0")
		time.Sleep(time.Hour) // fake time
		m.store(signals, &diagnosis.Status{State: diagnosis.Well, Open: open})
		time.Sleep(time.Minute)
		m.store(signals, &diagnosis.Status{State: diagnosis.Well, Open: open})
		expect("1")
		time.Sleep(time.Minute)
		expect("0")
	})
}
