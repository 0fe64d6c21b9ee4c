package controller

import (
	"context"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/integration/harness/tier"
)

// clusterOf returns the placement of a cluster after so many generations with the same nodes.
func clusterOf(t *testing.T, id string, generation int, ids string) *placement.Document {
	t.Helper()
	nodes := placementtest.Nodes(ids)
	for i := range nodes {
		nodes[i].Disk = "1"
	}
	d, err := placement.First(nodes, 3, "test")
	for ; err == nil && generation > 0; generation-- {
		d, err = placement.Next(d, nodes, "test")
	}
	if err != nil {
		t.Fatal(err)
	}
	d.Cluster = id
	return d
}

// inCluster runs the controller of a node that remembers own. So do the nodes that own lists, and those
// of the other placements.
func (w *world) inCluster(own *placement.Document, others ...*placement.Document) (*Controller, func()) {
	w.follow = false
	for _, d := range append(others, own) {
		for _, n := range d.Nodes {
			w.docs[n.ID] = d
		}
	}
	return w.run(func(o *Options) {
		o.Service, o.Own = "prod", func() *placement.Document { return own }
		o.Load = func(_ context.Context, m placement.Member) (load Load, _ error) {
			if m.ID == "full" {
				load.Bytes = 1
			}
			return load, nil
		}
	})
}

func (w *world) holds(d *placement.Document) {
	value, err := d.Encode()
	if err != nil {
		w.t.Fatal(err)
	}
	w.key.set(value)
}

// change publishes the nodes once more, after f has changed them.
func (w *world) change(f func(*placement.Snapshot)) {
	snap := *w.Snapshot()
	snap.Members = append([]placement.Member{}, snap.Members...)
	f(&snap)
	w.Publish(&snap)
}

func (w *world) wantWaiting(c *Controller, why string) {
	w.t.Helper()
	if w.wantStill(5*time.Minute, "nothing"); !strings.Contains(c.Status().Waiting, why) {
		w.t.Errorf("the controller waits because %q, want %q", c.Status().Waiting, why)
	}
}

func TestAnUpgradeGivesTheClusterAnIDAndNoNewGeneration(t *testing.T) {
	tier.CI(t)
	inBubble(t, func(w *world) {
		own := clusterOf(w.t, "", 2, "a b c")
		w.holds(own)
		w.pass("a b c")
		w.change(func(s *placement.Snapshot) { s.Members[0].Wire, s.Members[1].Wire, s.Members[2].Wire = 5, 4, 5 })
		_, stop := w.inCluster(own)
		defer stop()
		w.want(5*time.Second, "2: a b c")
		w.wantStill(time.Hour, "2: a b c")
		if d := w.key.last(); !strings.HasPrefix(d.Cluster, "prod:") || d.Wire != 4 || len(w.key.written) != 1 {
			t.Errorf("after %d writes the placement is %+v", len(w.key.written), d)
		}
	})
}

func TestNoPlacementIsRestoredOverAnotherClusters(t *testing.T) {
	inBubble(t, func(w *world) {
		w.holds(clusterOf(w.t, "prod:1", 0, "a b c"))
		w.pass("x")
		c, stop := w.inCluster(clusterOf(w.t, "staging:1", 5, "x"))
		defer stop()
		w.wantWaiting(c, "Consul holds the placement of the cluster prod:1")
	})
}

// A node on the data of 0.4 registers with no cluster.
func TestNoNodeOfAnotherClusterIsTakenIn(t *testing.T) {
	for id, why := range map[string]string{"x": "it belongs to the cluster", "full": "it has keys of another cluster"} {
		inBubble(t, func(w *world) {
			own := clusterOf(w.t, "prod:1", 0, "a b c")
			w.holds(own)
			w.pass("a b c " + id)
			c, stop := w.inCluster(own, clusterOf(w.t, "", 5, "x"))
			defer stop()
			w.wantWaiting(c, "node "+id+" is left out: "+why)
			if got := c.Status().LeftOut; got.Node != id || !strings.HasPrefix(got.Reason, why) {
				t.Errorf("Status().LeftOut = %#v, want %s because %s", got, id, why)
			}
		})
	}
}

func TestOfTwoClustersTheLargerRestoresItsPlacement(t *testing.T) {
	for _, tt := range []struct {
		own, nodes, rival, strangers string
		restores                     bool
	}{
		{"prod:1", "a b c", "prod:2", "e", true},
		{"prod:2", "e", "prod:1", "a", false},
		{"prod:1", "a", "staging:1", "x y z", true},
		{"staging:1", "x y z", "prod:1", "a", false},
	} {
		inBubble(t, func(w *world) {
			w.pass(tt.nodes)
			w.change(func(s *placement.Snapshot) {
				for _, c := range candidates(w.t, tt.strangers) {
					c.Cluster = tt.rival
					s.Foreign = append(s.Foreign, c.Member)
				}
			})
			c, stop := w.inCluster(clusterOf(w.t, tt.own, 0, tt.nodes))
			defer stop()
			if !tt.restores {
				w.wantWaiting(c, "nodes of the cluster "+tt.rival)
			} else if w.want(time.Minute, "1: "+tt.nodes); w.key.last().Cluster != tt.own {
				t.Errorf("%+v: the restored placement is of %s", tt, w.key.last().Cluster)
			}
		})
	}
}

func TestNothingIsWrittenToAnotherConsul(t *testing.T) {
	inBubble(t, func(w *world) {
		w.pass("a b c")
		w.change(func(s *placement.Snapshot) { s.Members[0].Unlisted, s.Members[1].Unlisted = true, true })
		c, stop := w.inCluster(clusterOf(w.t, "prod:1", 0, "a b c"))
		defer stop()
		w.wantWaiting(c, "doesn't list a, b")
	})
}

func TestNoClusterIsFoundedBesideANodeWithData(t *testing.T) {
	inBubble(t, func(w *world) {
		w.pass("a b")
		w.change(func(s *placement.Snapshot) { s.Members[0].Cluster = placement.UnknownCluster })
		c, stop := w.run()
		defer stop()
		w.wantWaiting(c, "whether there was a placement: a")
	})
}
