package membership

import (
	"context"
	"errors"
	"sync"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
)

// This file finds out, before a program registers, whether the cluster in Consul runs out of its reach. That is how a
// second installation with the same service sees the first one from another network.

// maxWitnesses is how many nodes a program probes to learn whether it reaches the cluster.
const maxWitnesses = 8

// hearsOfPlacement reports whether the query for the placement has had a result. It waits a moment for that.
func (s *Source) hearsOfPlacement(ctx context.Context) bool {
	poll.Await(ctx, clearEvery, s.consul.answered)
	select {
	case <-s.consul.answered:
		return true
	default:
		return s.consul.Trouble() != nil
	}
}

// runsOutOfReach returns the address of a node of the placement if some send heartbeats, and none of those answers.
// Otherwise it returns "".
func (s *Source) runsOutOfReach(ctx context.Context) string {
	doc := s.Documents.Snapshot()
	var running []placement.Member
	for _, e := range s.nodes.entries() {
		if doc != nil && e.beats && e.Addr != s.o.Addr && doc.Has(e.ID, e.Disk) && len(running) < maxWitnesses {
			running = append(running, e.Member)
		}
	}
	if len(running) == 0 {
		return ""
	}
	answered := errors.New("a node has answered")
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	limited, cancel := context.WithTimeout(ctx, s.nodes.allowForLag(probeTimeout))
	defer cancel()
	var probes sync.WaitGroup
	for _, m := range running {
		probes.Go(func() {
			if s.nodes.probe(limited, m) == nil {
				end(answered) // a node that hangs must not delay the start
			}
		})
	}
	probes.Wait()
	if errors.Is(context.Cause(ctx), answered) {
		return ""
	}
	return running[0].Addr
}

// clearGateway lets a gateway register, unless the cluster runs out of its reach. That cluster's gateways would ask it
// in vain, and count its flags as those of one of their own.
func (s *Source) clearGateway(ctx context.Context) error {
	logged := false
	for changed := s.Members.Subscribe(); ctx.Err() == nil; poll.Await(ctx, probeEvery, changed) {
		if errors.Is(s.Trouble(), ErrForbidden) { // its check in Consul tells the operator
			close(s.gatewayCleared)
			break
		}
		if s.Members.Snapshot() == nil || !s.hearsOfPlacement(ctx) {
			continue
		}
		addr := s.runsOutOfReach(ctx)
		if addr == "" {
			close(s.gatewayCleared)
			break
		}
		if !logged && ctx.Err() == nil {
			s.log.Warn("not registering in Consul yet", "reason", s.outOfReach(addr))
			logged = true
		}
	}
	return nil
}

// outOfReach says that no node answers, although Consul lists one at addr as running.
func (s *Source) outOfReach(addr string) string {
	return "no node answers, although Consul lists running ones in the service " + s.o.Service + ", as at " + addr +
		": check the firewalls. If this is a second installation, give it its own -service"
}
