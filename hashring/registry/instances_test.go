package registry

import (
	"fmt"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/consultest"
)

func TestStaleRegistrations(t *testing.T) {
	consul := consultest.Start(t).Client
	for _, r := range []struct{ agent, id, host, flags, failing string }{
		{"dead", "moved", "127.0.0.1", "old", "serfHealth"},
		{"back", "moved", "127.0.0.1", "old", "g-moved:ttl"},
		{"live", "moved", "127.0.0.1", "new", ""},
		{"dead", "stayed", "127.0.0.2", "old", "serfHealth"},
		{"live", "stayed", "127.0.0.3", "new", ""}, // another machine with the same host name
	} {
		entry := &api.CatalogRegistration{Node: r.agent, Address: "127.0.0.1", Service: &api.AgentService{
			Service: "g", ID: "g-" + r.id, Address: r.host, Port: 1, Meta: map[string]string{"flags": r.flags}}}
		if r.failing != "" {
			entry.Check = &api.AgentCheck{CheckID: r.failing, Name: "check", Status: api.HealthCritical}
		}
		if _, err := consul.Catalog().Register(entry, nil); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(filter, want string) {
		t.Helper()
		entries, _, err := Running(t.Context(), consul, "g", api.QueryOptions{Filter: filter})
		var got []string
		for _, e := range entries {
			got = append(got, e.Node.Node+"/"+e.Service.ID)
		}
		if err != nil || fmt.Sprint(got) != want {
			t.Errorf("Running(%q) = %v, %v, want %s", filter, got, err, want)
		}
	}
	expect("", "[dead/g-stayed live/g-moved live/g-stayed]")
	expect("Service.Meta.flags == old", "[dead/g-stayed]")
	if all, _, err := consul.Health().Service("g", "", false, nil); len(Distinct(all)) != 3 {
		t.Errorf("%d registrations are of %d programs, want 3: %v", len(all), len(Distinct(all)), err)
	}
	if err := RemoveStale(t.Context(), consul, Desired{Service: "g", ID: "stayed", Addr: "127.0.0.2:1"}); err != nil {
		t.Fatal(err)
	}
	expect("", "[live/g-moved live/g-stayed]")
}
