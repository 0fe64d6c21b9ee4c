package coordinator_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

const farAway = 150 * time.Millisecond

// The round trips to the nodes from the zones of a and of c, if only c is far away, and from a if all are far apart.
var (
	fromNear = map[string]time.Duration{"a": time.Microsecond, "b": 2 * time.Millisecond, "c": farAway}
	fromFar  = map[string]time.Duration{"a": farAway, "b": farAway, "c": time.Microsecond}
	fromEven = map[string]time.Duration{"a": time.Microsecond, "b": farAway, "c": farAway}

	// fromOutside is for a gateway in a far zone that has no node.
	fromOutside = map[string]time.Duration{"a": farAway, "b": farAway, "c": farAway}
)

// A measuredNetwork reports distances, and leaves it to the test to delay messages.
type measuredNetwork struct {
	interceptor
	trips map[string]time.Duration
}

// RoundTrip implements distance.Source.
func (n measuredNetwork) RoundTrip(node string) time.Duration { return n.trips[node] }

func (c *cluster) measuring(trips map[string]time.Duration, see func(message)) *coordinator.Coordinator {
	return c.newCoordinator(c.view.Load, measuredNetwork{interceptor{c, see}, trips},
		record.NewClock(time.Now, 2, record.DefaultMaxSkew), coordinator.Options{})
}

// promiseAll has all replicas of k promise a ballot whose gateway is never heard of again.
func (c *cluster) promiseAll(t *testing.T, ballot record.Version) {
	t.Helper()
	for _, id := range c.ids {
		c.tell(t, id, &wire.Request{Op: wire.OpPrepare, ReplicaSet: c.view.Load().ReplicaSet(hashring.SlotOf("k")),
			Key: "k", Ballot: ballot})
	}
}

func swapAnyValue(t *testing.T, co *coordinator.Coordinator) record.Version {
	t.Helper()
	v, err := co.PutIf(t.Context(), valued("k", "new"), func(record.Record) bool { return true })
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func TestHowLongAWriterWaitsForADateAhead(t *testing.T) {
	for name, row := range map[string]struct {
		trips       map[string]time.Duration
		ahead       time.Duration
		finished    bool
		least, most time.Duration
	}{
		"the far gateway has died":   {fromNear, 2 * farAway, false, 2*farAway - time.Millisecond, 3 * farAway},
		"its clock was also ahead":   {fromNear, 4 * time.Second, false, 2 * farAway, 3 * farAway},
		"the ballot has finished":    {fromNear, 2 * farAway, true, 0, farAway},
		"the zones are equally far":  {fromEven, 2 * farAway, false, 0, farAway},
		"all nodes are in one place": {nil, 2 * farAway, false, 0, farAway},
	} {
		for kind, write := range map[string]func(*testing.T, *coordinator.Coordinator) record.Version{
			"ballot": swapAnyValue,
			"plain":  func(t *testing.T, co *coordinator.Coordinator) record.Version { return mustPut(t, co, "k", "new") },
		} {
			t.Run(name+", "+kind, func(t *testing.T) {
				inCluster(t, func(t *testing.T, c *cluster) {
					began, ballot := time.Now(), versionIn(row.ahead, 9)
					c.promiseAll(t, ballot)
					if row.finished {
						c.store(t, wire.OpAccept, ballot, "far", c.ids...)
					}
					var took time.Duration
					v := write(t, c.measuring(row.trips, func(m message) {
						took = time.Since(began)
						c.deliver(m)
					}))
					if took < row.least || took > row.most {
						t.Errorf("the write is sent after %v, want %v to %v", took, row.least, row.most)
					}
					isFarDate := row.trips != nil && row.ahead <= 2*farAway
					if ahead := time.Until(v.Moment()); isFarDate && ahead > 0 {
						t.Errorf("the acknowledged version lies %v ahead, so a later write would seem earlier", ahead)
					}
					if v.Index() <= ballot.Index() {
						t.Errorf("the version %v has no higher index than the ballot %v", v, ballot)
					}
				})
			})
		}
	}
}

func TestAFarGatewayDatesABallotAheadOnlyAfterARefusal(t *testing.T) {
	for name, row := range map[string]struct {
		trips         map[string]time.Duration
		outbid, leads bool
		maxSkew       time.Duration
	}{
		"far and outbid":           {fromFar, true, true, record.DefaultMaxSkew},
		"far and alone":            {fromFar, false, false, record.DefaultMaxSkew},
		"far from all nodes":       {fromOutside, true, false, record.DefaultMaxSkew},
		"near and outbid":          {fromNear, true, false, record.DefaultMaxSkew},
		"no distance":              {nil, true, false, record.DefaultMaxSkew},
		"nodes allow no such lead": {fromFar, true, false, farAway},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				if row.outbid {
					c.promiseAll(t, versionIn(10*time.Millisecond, 9))
				}
				var led atomic.Bool
				v := swapAnyValue(t, c.measuring(row.trips, func(m message) {
					if record.TooFarAhead(m.Ballot, m.Base, time.Now(), row.maxSkew) {
						m.answer(wire.TooFarAhead)
						return
					}
					if time.Until(m.Ballot.Moment()) > farAway {
						led.Store(true)
					}
					c.deliver(m)
				}))
				if led.Load() != row.leads {
					t.Errorf("a ballot is dated ahead: %v, want %v", led.Load(), row.leads)
				}
				if ahead := time.Until(v.Moment()); row.leads && ahead > 0 {
					t.Errorf("the acknowledged version lies %v ahead", ahead)
				}
			})
		})
	}
}

// A far gateway has just written k, which is locked, so that Replace needs a ballot.
func TestAWriteAfterAFarDateIsOlderThanItsClientsNextWrite(t *testing.T) {
	next := valued("k", "new")
	writes := map[string]func(context.Context, *coordinator.Coordinator) (record.Version, error){
		"Put": func(ctx context.Context, co *coordinator.Coordinator) (record.Version, error) {
			return co.Put(ctx, next)
		},
		"PutIf": func(ctx context.Context, co *coordinator.Coordinator) (record.Version, error) {
			return co.PutIf(ctx, next, func(record.Record) bool { return true })
		},
		"Replace": func(ctx context.Context, co *coordinator.Coordinator) (record.Version, error) {
			return co.Replace(ctx, next, func(record.Record) bool { return false })
		},
		"Transact": func(ctx context.Context, co *coordinator.Coordinator) (record.Version, error) {
			return co.Transact(ctx, coordinator.Transaction{Keys: []string{"a", "k"}, MaxBytes: 1 << 20,
				Decide: func(map[string]record.Record) ([]record.Record, error) {
					return []record.Record{valued("a", "new"), next}, nil
				}})
		},
	}
	for zone, trips := range map[string]map[string]time.Duration{"near": fromNear, "far": fromFar} {
		for kind, write := range writes {
			t.Run(zone+" "+kind, func(t *testing.T) {
				inCluster(t, func(t *testing.T, c *cluster) {
					held := valued("k", "far")
					held.Version, held.Derived = versionIn(2*farAway, 9), true
					held.Lock = &record.Lock{Session: "s", Index: 1}
					c.promiseAll(t, held.Version)
					for _, id := range c.ids {
						c.tell(t, id, &wire.Request{Op: wire.OpAccept, Key: "k", Record: held,
							ReplicaSet: c.view.Load().ReplicaSet(hashring.SlotOf("k"))})
					}
					co := c.measuring(trips, func(m message) { c.deliver(m) })
					defer co.Close()
					first, err := write(t.Context(), co)
					if err != nil || !first.After(held.Version) {
						t.Fatalf("the write after %v has the version %v: %v", held.Version, first, err)
					}
					time.Sleep(time.Millisecond) // the way to the client and back
					if second := mustPut(t, co, "j", "v"); !second.After(first) {
						t.Errorf("the second write is dated %v before the first", first.Moment().Sub(second.Moment()))
					}
				})
			})
		}
	}
}
