package controller

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
	"ringkv/integration/harness/consultest"
)

const service = "ringkv-node"

// A process is what a node runs of all this, without the node.
type process struct {
	id         string
	source     *membership.Source
	controller *Controller
	stop       func()
}

// A cluster is some processes on one Consul.
type cluster struct {
	t      *testing.T
	client *api.Client
	mu     sync.Mutex // guards nodes and disks
	nodes  map[string]*process
	disks  map[string]string // the disk that each ID has registered last
}

func (c *cluster) register(id, disk string) {
	c.t.Helper()
	c.mu.Lock()
	c.disks[id] = disk
	c.mu.Unlock()
	err := c.client.Agent().ServiceRegister(&api.AgentServiceRegistration{
		ID: service + "-" + id, Name: service, Address: "127.0.0.1", Port: 5000 + int(id[0]),
		Meta: map[string]string{"node_id": id, "disk": disk, "replicas": "3"},
		Check: &api.AgentServiceCheck{
			CheckID: service + "-" + id, TTL: "10m", Status: api.HealthPassing,
		},
	})
	if err != nil {
		c.t.Fatal(err)
	}
}

// probe finds all nodes well. Like the real probe, it fails if another disk answers at the node's address.
func (c *cluster) probe(_ context.Context, m placement.Member) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.disks[m.ID] != m.Disk {
		return fmt.Errorf("%s has another data directory", m.ID)
	}
	return nil
}

// start runs a process called id.
func (c *cluster) start(id string) *process {
	c.t.Helper()
	log := slog.New(slog.NewTextHandler(c.t.Output(), nil)).With("process", id)
	source, err := membership.FromQueries(membership.NewNodesQuery(c.client, service), c.probe,
		membership.NewKeyQuery(c.client, membership.Key(service)),
		membership.Options{Replicas: 3, Log: log})
	if err != nil {
		c.t.Fatal(err)
	}
	p := &process{id: id, source: source}
	p.controller = New(Options{
		ID: id, Disk: "1", Key: NewConsulKey(c.client, membership.Key(service)),
		Members: source.Members, Replicas: 3, Log: log, LastOutage: source.Outage,
		Own: source.Documents.Snapshot, Remembered: c.remembered, Progress: c.progress,
	})
	// It is the turn of both at once.
	p.controller.turn = func(*placement.Snapshot, time.Time) bool { return true }
	c.mu.Lock()
	c.nodes[id] = p // before the controller can ask for it
	c.mu.Unlock()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for _, run := range []func(context.Context) error{source.Run, p.controller.Run} {
		running.Go(func() {
			if err := run(ctx); err != nil {
				c.t.Errorf("%s: %v", id, err)
			}
		})
	}
	p.stop = sync.OnceFunc(func() { cancel(); running.Wait() })
	c.t.Cleanup(p.stop)
	return p
}

// remembered answers for any node. Nodes without a process remember what the first process does.
func (c *cluster) remembered(_ context.Context, m placement.Member) (*placement.Document, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return cmp.Or(c.nodes[m.ID], c.nodes["a"]).source.Documents.Snapshot(), nil
}

// progress says that a node holds everything.
func (c *cluster) progress(
	ctx context.Context, m placement.Member,
) (p placement.Progress, err error) {
	if d, _ := c.remembered(ctx, m); d != nil {
		p.Generation = d.Generation
	}
	return p, nil
}

func (c *cluster) await(p *process, generation uint64, nodes string) {
	c.t.Helper()
	what := fmt.Sprintf("generation %d with %s at %s", generation, nodes, p.id)
	consultest.Await(c.t, what, func() bool {
		v := p.source.View()
		if v == nil || v.Generation() != generation {
			return false
		}
		var ids []string
		for _, n := range v.Nodes() {
			ids = append(ids, n.ID+"/"+n.Disk)
		}
		return strings.Join(ids, " ") == nodes
	})
}

// TestPlacementOnConsul goes through a placement's life on a real Consul, with two controllers at
// once.
func TestPlacementOnConsul(t *testing.T) {
	c := &cluster{t: t, client: consultest.Start(t).Client, nodes: map[string]*process{}, disks: map[string]string{}}
	c.register("a", "1")
	c.register("b", "1")
	a, b := c.start("a"), c.start("b")
	c.await(a, 0, "a/1 b/1")
	c.await(b, 0, "a/1 b/1")

	c.register("c", "1")
	c.register("d", "1")
	c.await(a, 1, "a/1 b/1 c/1 d/1")

	if _, err := c.client.KV().Delete(membership.Key(service), nil); err != nil {
		t.Fatal(err)
	}
	c.await(b, 2, "a/1 b/1 c/1 d/1")
	for slot := range hashring.Slots {
		if got := b.source.View().ReplicaSet(slot).Epoch; got > 1 {
			t.Fatalf("slot %d has epoch %d, want 1 at most, as before the loss", slot, got)
		}
	}

	a.stop()
	c.register("c", "2")
	c.await(b, 3, "a/1 b/1 c/2 d/1")
	if got := len(b.source.View().Down()); got != 0 {
		t.Errorf("%d nodes are down, want none", got)
	}
}

// TestConsulKeyIsWrittenByCompareAndSet on a real Consul.
func TestConsulKeyIsWrittenByCompareAndSet(t *testing.T) {
	key, ctx := NewConsulKey(consultest.Start(t).Client, membership.Key(service)), t.Context()
	if value, modified, err := key.Get(ctx); value != nil || modified != 0 || err != nil {
		t.Fatalf("Get of no key = %q, %d, %v, want nothing", value, modified, err)
	}
	write := func(value string, modified uint64, want bool) {
		t.Helper()
		written, err := key.CompareAndSet(ctx, []byte(value), modified)
		if written != want || err != nil {
			t.Fatalf("CompareAndSet(%q, %d) = %v, %v, want %v", value, modified, written, err, want)
		}
	}
	write("too early", 5, false)
	write("first", 0, true)
	write("first again", 0, false)
	value, modified, err := key.Get(ctx)
	if string(value) != "first" || modified == 0 || err != nil {
		t.Fatalf("Get = %q, %d, %v, want first", value, modified, err)
	}
	write("second", modified, true)
	write("late", modified, false)
}

// TestKeyIsReadAsAQuorumHasIt: a leader that was cut off may answer with an old value.
func TestKeyIsReadAsAQuorumHasIt(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !r.URL.Query().Has("consistent") {
			t.Errorf("it asked with %q, want a consistent read", r.URL.RawQuery)
		}
		w.Header().Set("X-Consul-Index", "7")
		fmt.Fprint(w, `[{"Key":"key","ModifyIndex":5,"Value":"dmFsdWU="}]`)
	}))
	defer server.Close()
	client, err := api.NewClient(&api.Config{Address: server.Listener.Addr().String()})
	if err != nil {
		t.Fatal(err)
	}
	value, modified, err := NewConsulKey(client, "key").Get(t.Context())
	if string(value) != "value" || modified != 5 || err != nil {
		t.Errorf("Get = %q, %d, %v, want value, written at 5", value, modified, err)
	}
}
