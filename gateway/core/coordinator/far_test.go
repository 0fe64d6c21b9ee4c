package coordinator_test

import (
	"context"
	"sync"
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

// Only the gateway's nearest replica has the newest record, so the first read finds no agreement.
func TestWhatAReplaceSendsAfterItsReadOfABusyKey(t *testing.T) {
	withoutNearNode := map[string]time.Duration{"a": farAway, "b": farAway, "c": farAway / 2}
	for name, row := range map[string]struct {
		trips                  map[string]time.Duration
		nearest                string
		newest                 wire.Op
		deleted, intent, keeps bool
		want                   wire.Op
		leads                  bool
	}{
		"plain value":            {trips: fromFar, nearest: "c", newest: wire.OpWrite, want: wire.OpWrite},
		"plain value, near":      {trips: fromNear, nearest: "a", newest: wire.OpWrite, want: wire.OpWriteBack},
		"plain value, kept":      {trips: fromFar, nearest: "c", newest: wire.OpWrite, keeps: true, want: wire.OpWriteBack},
		"plain value, intent":    {trips: fromFar, nearest: "c", newest: wire.OpWrite, intent: true, want: wire.OpPrepare},
		"plain tombstone":        {trips: fromFar, nearest: "c", newest: wire.OpWrite, deleted: true, want: wire.OpWriteBack},
		"ballot":                 {trips: fromFar, nearest: "c", newest: wire.OpAccept, want: wire.OpPrepare, leads: true},
		"ballot, kept":           {trips: fromFar, nearest: "c", newest: wire.OpAccept, keeps: true, want: wire.OpPrepare, leads: true},
		"ballot, no node nearby": {trips: withoutNearNode, nearest: "c", newest: wire.OpAccept, want: wire.OpWriteBack},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				time.Sleep(time.Minute) // fake time, beyond the ceiling that nodes assume at their start
				set, newest := c.view.Load().ReplicaSet(hashring.SlotOf("k")), valued("k", "old")
				if row.deleted {
					newest = record.Record{Key: "k", Deleted: true}
				}
				newest.Version = versionIn(-time.Second, 9)
				if row.newest == wire.OpAccept {
					c.tell(t, row.nearest, &wire.Request{Op: wire.OpPrepare, ReplicaSet: set, Key: "k", Ballot: newest.Version})
				}
				c.tell(t, row.nearest, &wire.Request{Op: row.newest, ReplicaSet: set, Key: "k", Record: newest})
				if row.intent {
					for _, id := range []string{"a", "b"} {
						c.tell(t, id, &wire.Request{Op: wire.OpPrepare, ReplicaSet: set, Key: "k",
							Ballot: versionIn(-time.Millisecond, 8), Intent: true, Locking: true})
					}
				}
				var first atomic.Pointer[wire.Request]
				began := time.Now()
				co := c.measuring(row.trips, func(m message) {
					if m.Op != wire.OpRead {
						first.CompareAndSwap(nil, m.Request)
					}
					c.deliver(m)
				})
				defer co.Close()
				_, err := co.Replace(t.Context(), valued("k", "new"), func(record.Record) bool { return row.keeps })
				if err != nil || first.Load() == nil {
					t.Fatalf("Replace has only read the key, or failed: %v", err)
				}
				got := first.Load()
				if leads := got.Ballot.Moment().After(began.Add(farAway)); got.Op != row.want || leads != row.leads {
					t.Errorf("it sends %v, dated ahead: %v; want %v, %v", got.Op, leads, row.want, row.leads)
				}
			})
		})
	}
}

// Otherwise each far write would make the next one take a ballot, too, and the key would get only a few writes a second.
func TestAReplaceTakesNoDatedBallotBehindItsOwnGatewaysBallot(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		time.Sleep(time.Minute) // fake time, beyond the ceiling that nodes assume at their start
		co := c.measuring(fromFar, func(m message) {
			if m.Op == wire.OpPrepare && time.Until(m.Ballot.Moment()) > farAway {
				t.Error("a ballot is dated ahead")
			}
			if m.Op == wire.OpAccept && m.node != "c" {
				c.deliverAfter(farAway, m)
			} else {
				c.deliver(m)
			}
		})
		defer co.Close()
		var swap sync.WaitGroup
		defer swap.Wait()
		swap.Go(func() {
			if _, err := co.PutIf(t.Context(), valued("k", "old"), func(record.Record) bool { return true }); err != nil {
				t.Error(err)
			}
		})
		time.Sleep(farAway / 2)
		if _, err := co.Replace(t.Context(), valued("k", "new"), func(record.Record) bool { return false }); err != nil {
			t.Error(err)
		}
	})
}
