//go:build integration

package containers

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/testcontainers/testcontainers-go"
	networks "github.com/testcontainers/testcontainers-go/network"

	"ringkv/hashring/base/poll"
)

// createIPv6Network gives pods the addresses that they have on EKS with IPv6: a global IPv6 address, and a link-local
// IPv4 address with a default route. The subnets are random, since Docker refuses one that another run is using.
func (n *namespace) createIPv6Network() {
	n.t.Helper()
	n.ipv6Names = map[string]netip.Addr{}
	n.createNetwork(networks.WithEnableIPv6(), networks.WithIPAM(&network.IPAM{Config: []network.IPAMConfig{
		{Subnet: netip.MustParsePrefix(fmt.Sprintf("169.254.%d.%d/28", 172+rand.N(4), 16*rand.N(16)))},
		{Subnet: netip.MustParsePrefix(fmt.Sprintf("2001:db8:%x::/64", rand.N(1<<16)))},
	}}))
}

// podIP returns the address of a running container in the namespace's network.
func (n namespace) podIP(name string) netip.Addr {
	n.t.Helper()
	info, err := n.containers[name].Inspect(n.t.Context())
	n.must("inspect "+name, err)
	endpoint := info.NetworkSettings.Networks[n.network.Name]
	if n.ipv6Names != nil {
		return endpoint.GlobalIPv6Address
	}
	return endpoint.IPAddress
}

// retire terminates a pod for good. Docker would hand out its address again, so a container takes that address, and
// refuses all connections.
func (n namespace) retire(p pod) {
	n.t.Helper()
	addr := n.podIP(p.name)
	n.terminate(p)
	placeholder := "placeholder of " + addr.String()
	n.run(placeholder, "node",
		testcontainers.WithCmd("-dev", "-addr", "127.0.0.1:5000"), networks.WithNetwork(nil, n.network))
	if got := n.podIP(placeholder); got != addr {
		n.t.Fatalf("the placeholder has the address %s, so a new pod may get %s again", got, addr)
	}
}

// A service stands for the Service "ringkv" and its client, which writes and reads through each gateway in turn. The
// client retries nothing, and each error fails the test.
type service struct {
	n namespace

	mu       sync.Mutex // held during a round of requests, so that none is under way at a gateway that has left
	gateways map[string]string
	rounds   int
}

// startService starts the client, which runs until the test ends.
func (n namespace) startService(gateways ...pod) *service {
	s := &service{n: n}
	s.route(gateways...)
	var client sync.WaitGroup
	client.Go(func() {
		for ctx := n.t.Context(); ctx.Err() == nil; poll.Pause(ctx, 100*time.Millisecond) {
			err := s.round(ctx)
			if err != nil && ctx.Err() == nil {
				n.t.Error(err)
				return
			}
		}
	})
	n.t.Cleanup(client.Wait)
	return s
}

// route sends all further requests to these gateways.
func (s *service) route(gateways ...pod) {
	addrs := map[string]string{}
	for _, p := range gateways {
		addrs[p.name] = s.n.Address(s.n.t, p.name)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.gateways = addrs
}

// round writes a new key through each gateway, and reads it back. With three nodes, all keys have the same replicas, so
// one key stands for all.
func (s *service) round(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, addr := range s.gateways {
		key := fmt.Sprint(name, "/", s.rounds)
		if r := s.n.client.Put(ctx, addr, key, key); r.Status != 200 {
			return fmt.Errorf("PUT %s = %v, want 200", key, r)
		}
		if r := s.n.client.Get(ctx, addr, key); r.Value != key {
			return fmt.Errorf("GET %s = %v, want the key's name", key, r)
		}
	}
	s.rounds++
	return nil
}

// awaitRounds returns when so many more rounds have succeeded. Ten take at least a second.
func (s *service) awaitRounds(count int) {
	s.n.t.Helper()
	done := func() int {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.rounds
	}
	want := done() + count
	s.n.await("the client goes on", func() error {
		if s.n.t.Failed() {
			s.n.t.FailNow()
		} else if got := done(); got < want {
			return fmt.Errorf("it has made %d of %d rounds", got, want)
		}
		return nil
	})
}
