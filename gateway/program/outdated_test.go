package program

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring"
	"ringkv/hashring/membership/consultest"
	"ringkv/hashring/placement"
)

// A versionFixture is a versionCheck for the placement of the nodes a, b and c.
type versionFixture struct {
	versionCheck
	t         *testing.T
	current   *placement.View
	locksUsed bool
	gateway   string
	consulErr error
	questions int // to Consul
}

func newVersionFixture(t *testing.T) *versionFixture {
	f := &versionFixture{t: t}
	f.turn = make(chan struct{}, 1)
	f.view = func() *placement.View { return f.current }
	f.isSilent = func(string) bool { return false }
	f.hasLocks = func(_ context.Context, m placement.Member) bool { return f.locksUsed && m.ID == "b" }
	f.oldGateway = func(context.Context) (string, error) { f.questions++; return f.gateway, f.consulErr }
	return f
}

// register sets the wire versions of the nodes a, b, c and so on. A node with 0 is unregistered.
func (f *versionFixture) register(versions ...int) {
	doc, err := placement.First([]placement.Node{{ID: "a", Weight: 1}, {ID: "b", Weight: 1},
		{ID: "c", Weight: 1}}, 3, "test")
	if err != nil {
		f.t.Fatal(err)
	}
	snap := new(placement.Snapshot)
	for i, version := range versions {
		if id := string(rune('a' + i)); version != 0 {
			snap.Members = append(snap.Members,
				placement.Member{Member: hashring.Member{ID: id, Weight: 1}, Addr: id, Wire: version})
		}
	}
	f.current = f.current.Next(doc, snap)
}

// want checks the beginning of the sentence, and that the error is Consul's.
func (f *versionFixture) want(start string, wantErr error) {
	f.t.Helper()
	why, err := f.outdated(f.t.Context())
	if !strings.HasPrefix(why, start) || start == "" && why != "" || !errors.Is(err, wantErr) {
		f.t.Errorf("outdated = %q, %v, want %q, %v", why, err, start, wantErr)
	}
}

func TestNodesCountAsTheyWereLastSeen(t *testing.T) {
	f := newVersionFixture(t)
	f.register(4, 4, 3)
	f.want("node c is too old", nil)
	f.register(4, 4, 0)
	f.want("node c is too old", nil)
	f.register(4, 4, 4)
	f.register(4, 4, 0)
	f.want("", nil)
	f.register(4, 4, 4, 3) // d joins
	f.want("node d is too old", nil)
	f.register(3, 4, 4) // on the way back to an old release
	f.want("node a is too old", nil)
}

func TestThePlacementSpeaksForANodeThatWasNeverSeen(t *testing.T) {
	f := newVersionFixture(t)
	f.register(5, 5, 0)
	f.current.Document().Wire = 5
	f.want("", nil)
}

func TestUnknownsCountOnlyUntilLocksAreInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVersionFixture(t)
		f.consulErr = errors.New("Consul is down")
		f.register(4, 4, 0)
		f.want("node c is down", nil)
		f.locksUsed = true
		time.Sleep(recheckAfter) // fake time
		f.want("", nil)
	})
}

func TestConsulIsAskedRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVersionFixture(t)
		f.register(4, 4, 4)
		down := errors.New("Consul is down")
		for _, step := range []struct {
			gateway string
			err     error
		}{{"gateway g", nil}, {"", down}, {"", nil}} {
			f.gateway, f.consulErr = step.gateway, step.err
			f.want(step.gateway, step.err)
			f.want(step.gateway, step.err)
			time.Sleep(recheckAfter) // fake time
		}
		f.consulErr = down
		if f.want("", nil); f.questions != 3 {
			t.Errorf("Consul was asked %d times, want 3", f.questions)
		}
	})
}

func TestTheAnswerFromTheStartCountsWhileConsulGivesNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		down := errors.New("Consul is down")
		started := func() *versionFixture {
			f := newVersionFixture(t)
			f.register(5, 5, 5)
			f.consulErr = down
			if err := askAhead(func(ctx context.Context) bool {
				defer func() { f.consulErr = nil }() // Consul comes up after this program
				return f.askConsulAhead(ctx)
			})(t.Context()); err != nil {
				t.Fatal(err)
			}
			return f
		}
		f := started()
		f.consulErr = down
		f.want("", nil)

		f = started()
		f.gateway = "gateway g" // it has started since
		f.want("gateway g", nil)
		time.Sleep(recheckAfter) // fake time
		f.gateway, f.consulErr = "", down
		f.want("", down)
	})
}

func TestOldGatewaysInARealConsul(t *testing.T) {
	agent := consultest.StartACL(t)
	const service, nodes = "ringkv-gateway", `node_prefix "" { policy = "read" } `
	register := func(id string, meta map[string]string, checks ...*api.HealthCheck) {
		_, err := agent.Client.Catalog().Register(&api.CatalogRegistration{Node: "host", Checks: checks,
			Address: "127.0.0.1", Service: &api.AgentService{ID: id, Service: service, Meta: meta}}, nil)
		if err != nil {
			t.Fatal(err)
		}
	}
	reader := agent.NewClient(agent.Grant(nodes + `service "ringkv-gateway" { policy = "read" }`).SecretID)
	register("g1", map[string]string{"wire": "4"})
	critical := func(id, check, output string) *api.HealthCheck {
		return &api.HealthCheck{ServiceID: id, CheckID: id + check, Status: api.HealthCritical, Output: output}
	}
	register("stopped", nil, critical("stopped", ":ttl", "The process has ended."))
	register("killed", nil, critical("killed", ":ttl", ""), critical("killed", ":http", ""))
	if why, err := oldGateway(t.Context(), reader, service); why != "" || err != nil {
		t.Errorf("with a new gateway, and old ones that have ended: %q, %v", why, err)
	}
	register("g2", map[string]string{"version": "0.3"}, critical("g2", ":ttl", "TTL expired"))
	if why, err := oldGateway(t.Context(), reader, service); !strings.Contains(why, "g2") || err != nil {
		t.Errorf("with an old gateway: %q, %v, want its name", why, err)
	}
	blind := agent.NewClient(agent.Grant(nodes).SecretID)
	_, err := oldGateway(t.Context(), blind, service)
	if err == nil || !strings.Contains(err.Error(), "needs") {
		t.Errorf("with a token that doesn't see gateways: %v, want the rule to add", err)
	}
}

func TestTheFirstTransactionDoesNotWaitForASilentNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, began := newVersionFixture(t), time.Now()
		f.isSilent = func(node string) bool { return node == "c" }
		f.hasLocks = func(ctx context.Context, m placement.Member) bool {
			if f.isSilent(m.ID) {
				<-ctx.Done()
			}
			return false
		}
		f.register(4, 4, 4)
		f.want("", nil)
		if took := time.Since(began); took > 0 {
			t.Errorf("the check took %v of fake time", took)
		}
	})
}
