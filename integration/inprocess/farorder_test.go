package inprocess_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// A zoneWrite stores a value under k, and reports whether that was acknowledged.
type zoneWrite func(kv *api.KV, value []byte) bool

func writePlainly(kv *api.KV, value []byte) bool {
	_, err := kv.Put(&api.KVPair{Key: "k", Value: value}, nil)
	return err == nil
}

func writeIfUnchanged(kv *api.KV, value []byte) bool {
	pair, _, err := kv.Get("k", nil)
	if err != nil {
		return false
	}
	pair.Value = value
	stored, _, err := kv.CAS(pair, nil)
	return stored && err == nil
}

// versionsBySize returns the versions in the history of k. Versions compare as text.
func (r region) versionsBySize() map[int]string {
	versions := map[int]string{}
	for text := range strings.Lines(r.Client.Do(r.t.Context(), "GET", r.Address(r.t, "g1"), "/log/k", nil).Text) {
		var line struct {
			Size    int
			Version string
		}
		if err := json.Unmarshal([]byte(text), &line); err != nil {
			r.t.Fatalf("the log has the line %q: %v", text, err)
		}
		versions[line.Size] = max(versions[line.Size], line.Version)
	}
	return versions
}

// Each client writes the busy key k, and then a key of its own. The size of a value identifies it in the history.
func TestHistoryKeepsAClientsWritesInOrderBesideAFarZone(t *testing.T) {
	tier.CI(t)
	for name, third := range map[string]string{"the far zone has a node": "n3", "it has only a gateway": "n4"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			options := inprocess.Options{Nodes: inprocess.None, Gateways: inprocess.None, Zones: oneFarZone}
			inprocess.Test(t, options, func(t *testing.T, c *inprocess.Cluster) {
				for _, program := range []string{"n1", "n2", third, "g1", "g2", "g3"} {
					c.Start(t, program)
				}
				c.WaitWhole(t)
				r := newRegion(t, c)
				r.do("PUT", "/kv/k", "")

				var sizes atomic.Int64
				var nextVersions sync.Map // by the size of the value that the client wrote before
				writeBoth := func(write zoneWrite) zoneStep {
					return func(_ context.Context, r region, zone int) error {
						size := int(sizes.Add(1))
						if !write(r.kv[zone], make([]byte, size)) {
							return nil
						}
						next := r.Client.Do(t.Context(), "PUT", r.Address(t, r.Gateways()[zone]), fmt.Sprint("/kv/j", zone), new(""))
						if next.Status != 200 {
							return fmt.Errorf("the write of an idle key = %v", next)
						}
						nextVersions.Store(size, next.Version)
						return nil
					}
				}
				r.runClients(10*time.Second, often, writeBoth(writeIfUnchanged), writeBoth(writePlainly))

				checked, wrong := 0, 0
				for size, version := range r.versionsBySize() {
					if next, acknowledged := nextVersions.Load(size); acknowledged {
						checked++
						if next.(string) < version {
							wrong++
						}
					}
				}
				if wrong > 0 || checked < 50 {
					t.Errorf("%d of %d writes are dated after their client's next write, want none of at least 50", wrong, checked)
				}
			})
		})
	}
}
