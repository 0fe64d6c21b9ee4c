package program

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/placement"
	"ringkv/integration/harness/consultest"
)

func TestNodesCountAsTheyWereLastSeen(t *testing.T) {
	doc, err := placement.First([]placement.Node{{ID: "a", Weight: 1}, {ID: "b", Weight: 1}, {ID: "c", Weight: 1}}, 3, "test")
	if err != nil {
		t.Fatal(err)
	}
	var view *placement.View
	for _, step := range []struct {
		name       string
		registered []int // the versions of a, b, c and d; 0 for a node that isn't registered
		inDocument int
		want       []Laggard
	}{
		{"c was never seen", []int{12, 12, 0}, 11, []Laggard{{"node c", false}}},
		{"the controller has seen c", []int{12, 12, 0}, 12, nil},
		{"c runs the last release", []int{12, 12, 11}, 12, []Laggard{{"node c", true}}},
		{"c is down", []int{12, 12, 0}, 12, []Laggard{{"node c", false}}},
		{"c is upgraded", []int{12, 13, 12}, 11, nil},
		{"c is down again", []int{12, 12, 0}, 11, nil},
		{"d joins", []int{12, 12, 12, 11}, 12, []Laggard{{"node d", true}}},
	} {
		snap := new(placement.Snapshot)
		for i, version := range step.registered {
			if id := string(rune('a' + i)); version != 0 {
				snap.Members = append(snap.Members, placement.Member{ID: id, Weight: 1, Addr: id, Wire: version})
			}
		}
		doc.Wire = step.inDocument
		view = view.Next(doc, snap)
		if got := nodesBehind(view, 12); !slices.Equal(got, step.want) {
			t.Errorf("%s: behind are %v, want %v", step.name, got, step.want)
		}
	}
}

func TestTheGateWaitsForTheLastReleaseToComeBack(t *testing.T) {
	runs, isDown, outage := []Laggard{{"gateway g", true}}, []Laggard{{"node c", false}}, errors.New("no Consul")
	type look struct {
		after  time.Duration
		behind []Laggard
		err    error
		opens  bool
	}
	for name, c := range map[string]struct {
		isFounder bool
		looks     []look
	}{
		"an upgrade": {false, []look{{0, runs, nil, false}, {gateDelay - 1, nil, nil, false}, {1, nil, nil, true}}},
		"a restart":  {false, []look{{0, nil, nil, false}, {gateDelay, nil, nil, true}}},
		"a node is down": {false, []look{{gateDelay, isDown, nil, false}, {gateDelay, isDown, nil, false},
			{1, nil, nil, false}}},
		"an outage":     {false, []look{{gateDelay, nil, outage, false}, {1, nil, nil, false}, {gateDelay, nil, nil, true}}},
		"a new cluster": {true, []look{{0, isDown, nil, false}, {0, nil, outage, false}, {0, nil, nil, true}}},
		"a new cluster with an old gateway": {true, []look{{0, runs, nil, false}, {1, nil, nil, false},
			{gateDelay, nil, nil, true}}},
	} {
		now := time.Now()
		w := gateWatch{lastDoubt: now}
		for i, l := range c.looks {
			now = now.Add(l.after)
			if got := w.mayOpen(now, l.behind, l.err, c.isFounder); got != l.opens {
				t.Errorf("%s: at look %d, mayOpen = %t", name, i, got)
			}
		}
	}
}

func TestGatewaysBehindInARealConsul(t *testing.T) {
	agent := consultest.StartACL(t)
	const service, nodes = "ringkv-gateway", `node_prefix "" { policy = "read" } `
	register := func(id string, meta map[string]string, checks ...*api.HealthCheck) {
		_, err := agent.Client.Catalog().Register(&api.CatalogRegistration{Node: "host", Checks: checks,
			Address: "127.0.0.1", Service: &api.AgentService{ID: id, Service: service, Meta: meta}}, nil)
		if err != nil {
			t.Fatal(err)
		}
	}
	critical := func(id, check, output string) *api.HealthCheck {
		return &api.HealthCheck{ServiceID: id, CheckID: id + check, Status: api.HealthCritical, Output: output}
	}
	register("equal", map[string]string{"wire": "12"})
	register("later", map[string]string{"wire": "13"})
	register("stopped", nil, critical("stopped", ":ttl", "The process has ended."))
	register("killed", nil, critical("killed", ":ttl", ""), critical("killed", ":http", ""))
	register("doubtful", nil, critical("doubtful", ":ttl", "TTL expired"))
	register("earlier", map[string]string{"wire": "11"})

	reader := agent.NewClient(agent.Grant(nodes + `service "ringkv-gateway" { policy = "read" }`).SecretID)
	want := []Laggard{{"gateway doubtful", false}, {"gateway earlier", true}}
	if got, err := gatewaysBehind(t.Context(), reader, service, 12); !slices.Equal(got, want) || err != nil {
		t.Errorf("behind are %v, %v, want %v", got, err, want)
	}
	blind := agent.NewClient(agent.Grant(nodes).SecretID)
	if _, err := gatewaysBehind(t.Context(), blind, service, 12); err == nil || !strings.Contains(err.Error(), "needs") {
		t.Errorf("with a token that doesn't see gateways: %v, want the rule to add", err)
	}
}
