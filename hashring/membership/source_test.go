package membership

import (
	"context"
	"encoding/base64"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
	"ringkv/integration/harness/consultest"

	"github.com/hashicorp/consul/api"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
)

// sourceOf runs a Source against a Consul that knows no nodes, holds a placement with three copies
// of each key, and refuses to say who passes once refuse is set.
func sourceOf(t *testing.T, replicas int, refuse *atomic.Bool) *Source {
	doc, err := placement.First([]placement.Node{{ID: "n1", Weight: 1}}, 3, "test")
	if err != nil {
		t.Fatal(err)
	}
	text, err := doc.Encode()
	if err != nil {
		t.Fatal(err)
	}
	consul := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		health := strings.HasPrefix(r.URL.Path, "/v1/health/")
		w.Header().Set("X-Consul-Index", "7")
		switch {
		case health && refuse.Load():
			http.Error(w, "Permission denied", http.StatusForbidden)
		case r.URL.Query().Get("index") == "7" && !health: // an undisturbed wait
			<-r.Context().Done()
		case health:
			w.Write([]byte("[]"))
		default:
			w.Write([]byte(`[{"Key":"k","Value":"` + base64.StdEncoding.EncodeToString(text) +
				`","ModifyIndex":7}]`))
		}
	}))
	t.Cleanup(consul.Close)
	client, err := api.NewClient(&api.Config{Address: consul.URL})
	if err != nil {
		t.Fatal(err)
	}
	options := Options{Service: "test", Replicas: replicas, Memory: &memory{}, Log: quiet().Log}
	source, err := FromConsul(client, options)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- source.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return source
}

func TestSourceSaysWhyItHasNoPlacement(t *testing.T) {
	source := sourceOf(t, 2, new(atomic.Bool))
	consultest.Await(t, "a problem", func() bool { return source.Problem() != nil })
	if err := source.Problem().Error(); !strings.Contains(err,
		"-replicas is 2 here and 3 in the placement") {
		t.Errorf("Problem = %q, want both numbers named", err)
	}
}

func TestNotKnowingWhoPassesIsAnOutage(t *testing.T) {
	var refuse atomic.Bool
	source := sourceOf(t, 3, &refuse)
	consultest.Await(t, "a view", func() bool { return source.View() != nil })
	if at := source.Outage(); !at.IsZero() {
		t.Errorf("Outage = %v though both questions are answered, want none", at)
	}
	refuse.Store(true)
	consultest.Await(t, "an outage", func() bool { return !source.Outage().IsZero() })
}

func TestAListIsThePlacement(t *testing.T) {
	s, err := FromList([]string{"127.0.0.1:5001", "127.0.0.1:5000"},
		Options{Replicas: 3, Log: quiet().Log})
	if err != nil {
		t.Fatal(err)
	}
	d := s.Documents.Snapshot()
	if d.Generation != 0 || len(d.Nodes) != 2 || d.Nodes[0].ID != "127.0.0.1:5000" {
		t.Errorf("placement = %+v, want generation 0 of two sorted nodes", d)
	}
	s.Members.Touch()
	if age := s.Age(); age > time.Minute {
		t.Errorf("Age = %v though the nodes were just asked", age)
	}
}

func TestSourceJoinsWhatItFollows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		docs, members := new(poll.Latest[placement.Document]), new(poll.Latest[placement.Snapshot])
		log, registry := &logBuffer{}, prometheus.NewRegistry()
		v := newSource(members, docs, Options{Log: log.logger(), Metrics: registry})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- v.Run(ctx) }()
		woken := v.Subscribe()

		d := chain(t, 3, "a b c")
		publish := func(doc *placement.Document, snap *placement.Snapshot) {
			if doc != nil {
				docs.Publish(doc)
			}
			if snap != nil {
				members.Publish(snap)
			}
			synctest.Wait()
		}
		want := func(wakes bool, shown, logged string) {
			t.Helper()
			select {
			case <-woken:
				if !wakes {
					t.Error("woken though nothing changed")
				}
			default:
				if wakes {
					t.Error("not woken")
				}
			}
			if got := ring(v.View()); got != shown {
				t.Errorf("the view has %q, want %q", got, shown)
			}
			if logged != "" && strings.Count(log.String(), logged) != 1 {
				t.Errorf("log has %q not once:\n%s", logged, log.String())
			}
		}

		publish(nil, nodes("a b c!"))
		want(false, "", "")
		publish(d, nodes("a b c!"))
		want(true, "a b, down: c",
			`msg="ring changed" added="[a b]" removed=[] size=2 generation=0`)
		before := v.View()
		publish(d, nil)
		want(false, "a b, down: c", "")
		if v.View() != before {
			t.Error("an equal view was swapped in")
		}
		publish(d, nodes("a! b c"))
		want(true, "b c, down: a", "added=[c] removed=[a] size=2 generation=0")
		publish(chain(t, 3, "a b c", "b c"), nil)
		want(true, "b c, down:", "added=[] removed=[] size=2 generation=1")
		refused := nodes("b c")
		refused.Members[0].Replicas = 2
		publish(v.View().Document(), refused)
		want(true, "c, down: b", "node=b replicas=2 placement=3")

		members.Touch()
		time.Sleep(5 * time.Second)
		docs.Touch()
		time.Sleep(3 * time.Second)
		if got := v.Age(); got != 8*time.Second {
			t.Errorf("Age = %v, want that of the older source, 8s", got)
		}
		for name, want := range map[string]float64{
			"ringkv_ring_generation": 1, "ringkv_ring_passing_nodes": 1,
			"ringkv_ring_down_nodes":    1,
			"ringkv_ring_refused_nodes": 1, "ringkv_ring_age_seconds": 8,
		} {
			if got := gauge(t, registry, name); got != want {
				t.Errorf("%s = %v, want %v", name, got, want)
			}
		}
		if problems, err := testutil.GatherAndLint(registry); err != nil || len(problems) > 0 {
			t.Errorf("metrics: %v %v", problems, err)
		}
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run = %v, want nil once its context is done", err)
		}
	})
}

// nodes returns a snapshot of what Consul says in words: see cluster.say.
func nodes(words string) *placement.Snapshot {
	s := new(placement.Snapshot)
	for _, e := range new(cluster).say(words).Entries {
		s.Members = append(s.Members, e.Member)
	}
	return s
}

// ring describes a view in a line, empty for none.
func ring(v *placement.View) string {
	if v == nil {
		return ""
	}
	line := strings.Join(passing(v), " ") + ", down:"
	for _, n := range v.Down() {
		line += " " + n.ID
	}
	return line
}

// The program can serve as long as any node answers, whatever Consul says of them.
func TestSourceWaitsForNobodyOnceANodeAnswers(t *testing.T) {
	docs, members := new(poll.Latest[placement.Document]), new(poll.Latest[placement.Snapshot])
	s := newSource(members, docs, quiet())
	s.Problem = func() error { return nil }
	s.Trouble = s.Problem
	for _, tt := range []struct{ nodes, want string }{
		{"", "waiting for Consul"}, {"a b c", ""}, {"a! b! c!", ""}, {"a! b? c?", ""},
		{"a? b? c?", "no node answers"},
	} {
		if tt.nodes != "" {
			docs.Publish(chain(t, 3, "a b c"))
			members.Publish(nodes(tt.nodes))
			s.build()
		}
		if got := s.Waits(); (tt.want == "" && got != "") || !strings.Contains(got, tt.want) {
			t.Errorf("with %q, Waits = %q, want %q", tt.nodes, got, tt.want)
		}
	}
}

func gauge(t *testing.T, registry *prometheus.Registry, name string) float64 {
	t.Helper()
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == name {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	t.Fatalf("no metric %s", name)
	return 0
}
