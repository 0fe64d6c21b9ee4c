package membership

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/integration/harness/tier"
)

// A site is one Consul, and a program that follows it.
type site struct {
	*Source
	t        *testing.T
	key      *fakeKV
	services *fakeKV // its value has words such as a=prod:1, for the node a of that cluster, or a=prod:1/5 with its size
}

func atSite(t *testing.T, o Options, test func(s *site)) {
	synctest.Test(t, func(t *testing.T) {
		s := &site{t: t, key: newFakeKV(), services: newFakeKV()}
		o.Service, o.Replicas, o.Log = "prod", 3, quiet().Log
		listed := func(ctx context.Context, q Question) (r Registrations, index uint64, err error) {
			words, index, err := s.services.ask(ctx, q)
			for i, word := range strings.Fields(string(words)) {
				id, cluster, _ := strings.Cut(word, "=")
				cluster, of, _ := strings.Cut(cluster, "/")
				nodes, _ := strconv.Atoi(of)
				r.Entries = append(r.Entries, Entry{Created: uint64(i), Member: placement.Member{
					Member: hashring.Member{ID: id, Weight: 1}, Addr: word, Disk: cluster, Cluster: cluster,
					ClusterNodes: nodes}})
			}
			return r, index, err
		}
		var err error
		if s.Source, err = FromQueries(listed, func(context.Context, placement.Member) error { return nil },
			s.key.ask, o); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		running.Go(func() { _ = s.Run(ctx) })
		test(s)
	})
}

// founded returns a placement of a cluster that was founded so long ago. Its disks have its name.
func founded(t *testing.T, id string, age time.Duration, lists ...string) *placement.Document {
	d := chain(t, 3, lists...)
	d.Cluster, d.Founded = id, time.Now().Add(-age)
	for _, e := range append([]placement.Entry{{Nodes: d.Nodes}}, d.Log...) {
		for i := range e.Nodes {
			e.Nodes[i].Disk = id
		}
	}
	return d
}

// has changes what Consul holds, and lets the program see it.
func (s *site) has(d *placement.Document, nodes string) {
	s.key.put(s.t, d)
	s.services.set(func() { s.services.index, s.services.value = s.services.index+1, []byte(nodes) })
	time.Sleep(2 * time.Minute) // fake time
}

func (s *site) want(cluster string, displaced, contested bool) {
	s.t.Helper()
	if id, _ := s.Cluster(); id != cluster || (s.Displaced() != nil) != displaced || (s.Contested() != nil) != contested {
		s.t.Errorf("the program is in %q, displaced by %v, contested by %v; want %q, %v, %v", id, s.Displaced(),
			s.Contested(), cluster, displaced, contested)
	}
}

func registered(s *site) string {
	id, _ := s.RegisteredCluster()
	return id
}

const prodNodes = "a=prod:1 b=prod:1 c=prod:1"

func TestNoProgramFollowsAnotherCluster(t *testing.T) {
	for _, m := range []Memory{nil, &memory{}} {
		atSite(t, Options{Memory: m}, func(s *site) {
			own := founded(s.t, "prod:1", 0, "a b c")
			s.has(own, prodNodes)
			s.has(founded(s.t, "prod:2", time.Hour, "x y z", "x y z"), "x=prod:2 y=prod:2 z=prod:2")
			if id, _ := s.Cluster(); id != "prod:1" || s.Displaced() == nil {
				t.Errorf("the program is in %q, displaced by %v", id, s.Displaced())
			}
			s.has(own, prodNodes)
			s.want("prod:1", false, false)
		})
	}
}

func TestAForeignNodeIsNoMemberEvenUnderAMembersID(t *testing.T) {
	atSite(t, Options{}, func(s *site) {
		s.has(founded(s.t, "prod:1", 0, "a b c"), prodNodes+" a=staging:1 x=staging:1 y=staging:1 new=")
		s.want("prod:1", false, false)
		var members []string
		for _, m := range s.View().Members() {
			members = append(members, m.Addr)
		}
		if want := strings.Fields(prodNodes + " new="); !slices.Equal(members, want) || len(s.View().Foreign()) != 3 {
			t.Errorf("the members are %v, want %v; foreign are %v", members, want, s.View().Foreign())
		}
	})
}

func TestAGatewayLeavesAClusterThatWasFoundedByMistake(t *testing.T) {
	atSite(t, Options{}, func(s *site) {
		mistake := founded(s.t, "prod:2", 0, "e")
		s.has(mistake, "e=prod:2")
		s.want("prod:2", false, false)
		s.has(mistake, "e=prod:2 a=prod:1")
		s.want("prod:2", false, true)
		if text := s.Waits(); !strings.Contains(text, "consul kv delete -http-addr=CONSUL_AGENT ringkv/prod/placement") {
			t.Errorf("the gateway says %q, which names no way back", text)
		}
		s.has(founded(s.t, "prod:1", 24*time.Hour, "a b c", "a b c"), prodNodes)
		s.want("prod:1", false, false)
	})
}

func TestNoStrayNodesStopAnEstablishedCluster(t *testing.T) {
	atSite(t, Options{}, func(s *site) {
		s.has(founded(s.t, "prod:1", 24*time.Hour, "a b c"), prodNodes+" x=prod:2 y=prod:2 z=prod:2")
		s.want("prod:1", false, false)
	})
}

func TestWhichClustersContestANewOne(t *testing.T) {
	for strangers, contested := range map[string]bool{
		"x=prod:2/5": true, "x=prod:2/3 y=prod:2/3": true,
		"x=prod:2/3": false, "x=prod:2/1": false, "x=staging:2/5": false, "x=unknown y=unknown z=unknown": false,
	} {
		atSite(t, Options{}, func(s *site) {
			s.has(founded(s.t, "prod:1", 0, "a b c"), prodNodes+" "+strangers)
			if (s.Contested() != nil) != contested {
				t.Errorf("beside %s, the cluster is contested by %v", strangers, s.Contested())
			}
		})
	}
}

func TestAContestDoesNotLapse(t *testing.T) {
	tier.CI(t)
	atSite(t, Options{}, func(s *site) {
		mistake := founded(s.t, "prod:2", 0, "x y z")
		s.has(mistake, prodNodes+" x=prod:2 y=prod:2 z=prod:2")
		time.Sleep(24 * time.Hour) // fake time
		s.has(mistake, "x=prod:2 y=prod:2 z=prod:2")
		s.has(mistake, prodNodes+" x=prod:2 y=prod:2 z=prod:2")
		s.want("prod:2", false, true)
	})
	atSite(t, Options{}, func(s *site) { // a gateway that starts a day later, or a founder with a wrong clock
		s.has(founded(s.t, "prod:2", 24*time.Hour, "e"), prodNodes+" e=prod:2")
		s.want("prod:2", false, true)
	})
}

func TestAStrayDoesNotTakeTheRivalsPlace(t *testing.T) {
	tier.CI(t)
	atSite(t, Options{}, func(s *site) {
		mistake, both := founded(s.t, "prod:2", 0, "x y z"), prodNodes+" x=prod:2 y=prod:2 z=prod:2"
		s.has(mistake, both+" s=prod:0/9")
		time.Sleep(24 * time.Hour) // fake time
		s.has(mistake, both)
		s.want("prod:2", false, true)
	})
}

func TestAContestThatIsOverLetsNoStrayStopTheCluster(t *testing.T) {
	tier.CI(t)
	atSite(t, Options{}, func(s *site) {
		own := founded(s.t, "prod:1", 0, "a b c")
		s.has(own, prodNodes+" x=prod:2/5 s=prod:3/1")
		time.Sleep(24 * time.Hour) // fake time
		s.has(own, prodNodes+" s=prod:3/9")
		s.want("prod:1", false, false)
		time.Sleep(rivalsMayPause)
		s.has(own, prodNodes+" x=prod:2/5")
		s.want("prod:1", false, false)
	})
}

func TestANodeKeepsTheIDThatAnEarlierReleaseDrops(t *testing.T) {
	m := new(memory)
	atSite(t, Options{Memory: m}, func(s *site) {
		s.has(founded(s.t, "prod:1", 0, "a b c"), prodNodes)
		next := founded(s.t, "prod:1", 0, "a b c", "a b")
		next.Cluster = ""
		if s.has(next, prodNodes); m.saved().Generation != 1 || m.saved().Cluster != "prod:1" {
			t.Errorf("the node has saved %+v", m.saved())
		}
	})
}

func TestANodeWithDataAndNoPlacementFollowsOnlyOneThatKnowsIt(t *testing.T) {
	atSite(t, Options{Memory: &memory{}, ID: "a", Disk: "prod:1", HasData: true}, func(s *site) {
		s.has(founded(s.t, "prod:2", 0, "a x"), "")
		if s.want("", true, false); registered(s) != placement.UnknownCluster {
			t.Errorf("the node registers with %q, so that any cluster may take it in", registered(s))
		}
		s.has(founded(s.t, "prod:1", 0, "a b c"), prodNodes)
		s.want("prod:1", false, false)
	})
}
