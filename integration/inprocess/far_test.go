package inprocess_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/inprocess"
	"ringkv/integration/tier"
)

const farTrip = 150 * time.Millisecond

// oneFarZone has the zones a and b close together, and c far from both.
var oneFarZone = &inprocess.Zones{AB: 2 * time.Millisecond, AC: farTrip, BC: farTrip}

// A zoneStep is what a client in a zone does again and again, until ctx ends.
type zoneStep func(ctx context.Context, r region, zone int) error

// sendUnique returns a step that sends a request, with a value that no other request has unless body is set.
func sendUnique(method, path, body string) zoneStep {
	return func(_ context.Context, r region, zone int) error {
		text := body
		if text == "" && method == "PUT" {
			text = fmt.Sprint(rand.Int64())
		}
		got := r.Client.Do(r.t.Context(), method, r.Address(r.t, r.Gateways()[zone]), path, &text)
		if got.Status != 200 {
			return fmt.Errorf("%s %s = %.400v", method, path, got)
		}
		return nil
	}
}

func swapValue(_ context.Context, r region, zone int) error {
	pair, _, err := r.kv[zone].Get("k", nil)
	if err != nil {
		return err
	}
	if pair == nil {
		pair = &api.KVPair{Key: "k"}
	}
	pair.Value = fmt.Append(nil, rand.Int64())
	_, _, err = r.kv[zone].CAS(pair, nil)
	return err
}

func holdSemaphore(long time.Duration) zoneStep {
	return func(ctx context.Context, r region, zone int) error {
		client := r.ConsulClient(r.t, r.Address(r.t, r.Gateways()[zone]))
		s, err := client.SemaphoreOpts(&api.SemaphoreOptions{Prefix: "s", Limit: 3})
		if err != nil {
			return err
		}
		lost, err := s.Acquire(ctx.Done())
		if lost == nil {
			return err
		}
		select {
		case <-lost:
			return fmt.Errorf("the holder has lost its slot: %v", s.Release())
		case <-time.After(long):
			return s.Release()
		}
	}
}

// Two near zones keep a key or a folder busy. No request fails, in any zone.
func TestAFarClientIsServed(t *testing.T) {
	const (
		often  = 80 * time.Millisecond // two clients with this pause change a key about 20 times a second
		setOne = `[{"KV":{"Verb":"set","Key":"k","Value":"dg=="}}]`
		setTwo = `[{"KV":{"Verb":"set","Key":"k","Value":"dg=="}},{"KV":{"Verb":"set","Key":"k2"}}]`
	)
	const brief, whole = 5 * time.Second, 30 * time.Second
	for name, row := range map[string]struct {
		short     time.Duration // how long the clients run among the short tests; 0 for not at all
		pause     time.Duration
		near, far zoneStep
	}{
		"PUT":                     {brief, often, swapValue, sendUnique("PUT", "/v1/kv/k", "")},
		"native PUT":              {0, often, swapValue, sendUnique("PUT", "/kv/k", "")},
		"DELETE":                  {0, often, swapValue, sendUnique("DELETE", "/v1/kv/k", "")},
		"native DELETE":           {0, often, swapValue, sendUnique("DELETE", "/kv/k", "")},
		"transaction":             {brief, often, swapValue, sendUnique("PUT", "/v1/txn", setTwo)},
		"transaction of one key":  {0, often, swapValue, sendUnique("PUT", "/v1/txn", setOne)},
		"transaction beside PUTs": {0, often, sendUnique("PUT", "/kv/k", ""), sendUnique("PUT", "/v1/txn", setTwo)},
		"PUT beside transactions": {0, often, sendUnique("PUT", "/v1/txn", setTwo), sendUnique("PUT", "/v1/kv/k", "")},
		"semaphore":               {0, 200 * time.Millisecond, holdSemaphore(200 * time.Millisecond), holdSemaphore(0)},
		"busy semaphore":          {2 * brief, often, holdSemaphore(20 * time.Millisecond), holdSemaphore(0)},
	} {
		t.Run(name, func(t *testing.T) {
			length := row.short
			if length == 0 || tier.IncludesLong() {
				tier.Long(t)
				length = whole
			}
			withRegion(t, 3, oneFarZone, func(r region) {
				r.do("PUT", "/kv/k", "")
				ctx, cancel := context.WithTimeout(r.t.Context(), length)
				defer cancel()
				var clients sync.WaitGroup
				for zone, step := range []zoneStep{row.near, row.near, row.far} {
					clients.Go(func() {
						calls, slowest := 0, time.Duration(0)
						for ; ctx.Err() == nil; calls++ {
							began := time.Now()
							if err := step(ctx, r, zone); err != nil {
								r.t.Errorf("zone %d, after %v: %v", zone, time.Since(began), err)
							}
							slowest = max(slowest, time.Since(began))
							time.Sleep(time.Duration(rand.ExpFloat64() * float64(row.pause)))
						}
						r.t.Logf("zone %d: %d calls, the slowest takes %v", zone, calls, slowest)
					})
				}
				clients.Wait()
				time.Sleep(time.Second) // for the clients to end their sessions
			})
		})
	}
}
