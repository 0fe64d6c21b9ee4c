package membership

import (
	"net"
	"strconv"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/consultest"
)

// enlist registers a node that serves, with an HTTP check that the agent runs that often.
func enlist(t *testing.T, consul *consultest.Agent, id, interval string) {
	t.Helper()
	m := serve(t, id, healthy(id))
	host, port, err := net.SplitHostPort(m.Addr)
	if err != nil {
		t.Fatal(err)
	}
	n, err := strconv.Atoi(port)
	if err != nil {
		t.Fatal(err)
	}
	err = consul.Client.Agent().ServiceRegister(&api.AgentServiceRegistration{
		ID: "ringkv-node-" + id, Name: "ringkv-node", Address: host, Port: n,
		Meta: map[string]string{"node_id": id},
		Check: &api.AgentServiceCheck{
			HTTP: "http://" + m.Addr + "/health-check?node=" + id, Interval: interval,
			Timeout: "500ms",
		},
	})
	if err != nil {
		t.Fatal(err)
	}
}

func watchReal(t *testing.T, consul *consultest.Agent, token string) *Source {
	t.Helper()
	o := quiet()
	o.Service, o.Replicas = "ringkv-node", 3
	s, err := FromConsul(consul.NewClient(token), o)
	if err != nil {
		t.Fatal(err)
	}
	run(t, s.Run)
	return s
}

func TestRealConsul(t *testing.T) {
	consul := consultest.StartDurable(t)
	s := watchReal(t, consul, "")
	knows := func(want string) {
		t.Helper()
		consultest.Await(t, want, func() bool { return shown(s.Members.Snapshot()) == want })
	}
	knows("")
	for _, id := range []string{"a", "b", "c"} {
		enlist(t, consul, id, "1s")
	}
	knows("a b c")
	agent := consul.Client.Agent()
	if err := agent.EnableServiceMaintenance("ringkv-node-a", "new disk"); err != nil {
		t.Fatal(err)
	}
	if err := agent.CheckRegister(&api.AgentCheckRegistration{Name: "disk full",
		TTL: "1h", Status: api.HealthCritical}); err != nil {
		t.Fatal(err)
	}
	knows("a! b! c!")
	if err := agent.CheckDeregister("disk full"); err != nil {
		t.Fatal(err)
	}
	knows("a! b c")
	if err := agent.ServiceDeregister("ringkv-node-b"); err != nil {
		t.Fatal(err)
	}
	knows("a! b! c")
	consul.Kill()
	consultest.Await(t, "an outage", func() bool { return !s.Outage().IsZero() })
	if got := shown(s.Members.Snapshot()); got != "a! b! c" {
		t.Errorf("without Consul, %q is known, want all as before", got)
	}
	consul.Restart()
	if err := agent.DisableServiceMaintenance("ringkv-node-a"); err != nil {
		t.Fatal(err)
	}
	knows("a b! c")
}
