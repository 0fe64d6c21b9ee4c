package inprocess_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// A shownFolder has the keys or subfolders of a list, with their values if it has any.
type shownFolder map[string]string

// check returns an error unless the folder is a state of this client: it writes data=n, writes pointer=n, creates the
// subfolder n, and deletes the subfolder n-1.
func (f shownFolder) check() error {
	var subfolders []int
	for name := range f {
		if n, err := strconv.Atoi(strings.Split(name, "/")[1]); err == nil {
			subfolders = append(subfolders, n)
		}
	}
	data, _ := strconv.Atoi(f["app/data"]) // 0 without values
	pointer, _ := strconv.Atoi(f["app/pointer"])
	hasSubfolders := len(subfolders) == 1 || (len(subfolders) == 2 && max(subfolders[0]-subfolders[1], subfolders[1]-subfolders[0]) == 1)
	if !hasSubfolders || (data != pointer && data != pointer+1) {
		return fmt.Errorf("no moment had %v", f)
	}
	return nil
}

// parseFolder reads any response with several keys. Later lines replace earlier ones.
func parseFolder(text string) (shownFolder, error) {
	type line struct {
		Key, Value string
		Delete     bool
	}
	f := shownFolder{}
	for lines := json.NewDecoder(strings.NewReader(text)); ; {
		var l struct {
			line
			Keys    json.RawMessage
			Folders []string
		}
		if err := lines.Decode(&l); err == io.EOF {
			return f, nil
		} else if err != nil {
			return nil, err
		}
		var page []line
		_ = json.Unmarshal(l.Keys, &page) // the end of a batch has a number there
		for _, k := range append(page, l.line) {
			if k.Delete {
				delete(f, k.Key)
			} else if k.Key != "" {
				f[k.Key] = k.Value
			}
		}
		for _, name := range l.Folders {
			f[name] = ""
		}
	}
}

// listKinds returns a function for each way to get several keys from a gateway.
func listKinds(t *testing.T, c *inprocess.Cluster, gateway string) map[string]func() (shownFolder, error) {
	addr := c.Address(t, gateway)
	kv := c.ConsulClient(t, addr).KV()
	recurse := func(waits bool) func() (shownFolder, error) {
		query := &api.QueryOptions{WaitTime: time.Second}
		return func() (shownFolder, error) {
			pairs, meta, err := kv.List("app/", query)
			if err == nil && waits {
				query.WaitIndex = meta.LastIndex
			}
			f := shownFolder{}
			for _, p := range pairs {
				f[p.Key] = string(p.Value)
			}
			return f, err
		}
	}
	kinds := map[string]func() (shownFolder, error){"?recurse": recurse(false), "a blocking query": recurse(true)}
	for _, query := range []string{"?keys", "?keys&separator=/", "?keys&per_page=100"} {
		kinds[query] = func() (shownFolder, error) {
			var names []string
			reply := c.Client.Do(t.Context(), "GET", addr, "/v1/kv/app/"+query, nil)
			if err := json.Unmarshal([]byte(reply.Text), &names); err != nil {
				return nil, fmt.Errorf("%v", reply)
			}
			f := shownFolder{}
			for _, name := range names {
				f[name] = ""
			}
			return f, nil
		}
	}
	for _, path := range []string{"/list/app/?values", "/export?prefix=app/", "/watch/app/?once", "/watch/app/?once&paged"} {
		kinds[path] = func() (shownFolder, error) {
			reply := c.Client.Do(t.Context(), "GET", addr, path, nil)
			if reply.Status != 200 {
				return nil, fmt.Errorf("%v", reply)
			}
			return parseFolder(reply.Text)
		}
	}
	return kinds
}

func TestEveryKindOfListIsASnapshot(t *testing.T) {
	for _, nodes := range []int{3, 6} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			t.Parallel()
			inprocess.Test(t, inprocess.Options{Nodes: nodes, Gateways: 2}, func(t *testing.T, c *inprocess.Cluster) {
				c.Store(t, "g1", inprocess.Keys{"app/data": "0", "app/pointer": "0", "app/0/k": "v"})
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				var clients sync.WaitGroup
				clients.Go(func() { writeDataAndPointer(ctx, t, c) })
				for i, node := range c.Nodes() {
					clients.Go(func() { stallAgainAndAgain(ctx, t, c, node, rand.New(rand.NewPCG(uint64(i), 0))) })
				}
				for kind, list := range listKinds(t, c, "g2") {
					clients.Go(func() {
						for ; ctx.Err() == nil; time.Sleep(5 * time.Millisecond) {
							f, err := list()
							if err == nil {
								err = f.check()
							}
							if err != nil {
								t.Errorf("%s: %v", kind, err)
								return
							}
						}
					})
				}
				clients.Wait()
			})
		})
	}
}

func writeDataAndPointer(ctx context.Context, t *testing.T, c *inprocess.Cluster) {
	for n := 1; ctx.Err() == nil; n++ {
		for _, step := range [][2]string{{"PUT", "data"}, {"PUT", "pointer"}, {"PUT", fmt.Sprint(n, "/k")}, {"DELETE", fmt.Sprint(n-1, "/k")}} {
			if reply := c.Client.Do(t.Context(), step[0], c.Address(t, "g1"), "/v1/kv/app/"+step[1], new(fmt.Sprint(n))); reply.Status != 200 {
				t.Errorf("%v = %v", step, reply)
				return
			}
			time.Sleep(time.Millisecond)
		}
	}
}

// stallAgainAndAgain delays the requests of g2 to a node, so that the nodes answer a list at different times.
func stallAgainAndAgain(ctx context.Context, t *testing.T, c *inprocess.Cluster, node string, rng *rand.Rand) {
	for ctx.Err() == nil {
		c.Hold(t, "g2", node)
		time.Sleep(time.Duration(rng.Int64N(int64(20 * time.Millisecond))))
		c.Heal(t, "g2", node)
		time.Sleep(time.Millisecond / 2)
	}
}

// The list waits for the write, so its hold lasts until its limit, as if its gateway had frozen.
func TestALongHoldMakesNoNodeCountAsSilent(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		c.Store(t, "g1", inprocess.Keys{"app/k": "v"})
		lister := c.SkewedCoordinator(t, "s1", 0)
		err := coordinator.UntilQuiet(t.Context(), func(p *coordinator.Pass) (bool, error) {
			_, err := lister.List(t.Context(), "app/", "", 1, coordinator.ReadOptions{Pass: p})
			if err != nil || !p.IsHolding() {
				time.Sleep(wire.MaxHold / 2) // slow passes get the longest hold
				return false, err
			}
			began := time.Now()
			c.Store(t, "g1", inprocess.Keys{"app/k": "held"})
			if took := time.Since(began); took < wire.MaxHold/2 || took > 2*wire.MaxHold {
				t.Errorf("the write took %v beside a hold of %v", took, wire.MaxHold)
			}
			return true, nil
		})
		if err != nil {
			t.Fatal(err)
		}
		metrics := func(program string) string {
			return c.Client.Do(t.Context(), "GET", c.Address(t, program), "/metrics", nil).Text
		}
		if text := metrics("g1"); !strings.Contains(text, "silences_total 0\n") {
			t.Error("a node has counted as silent")
		}
		if text := metrics("n1"); !strings.Contains(text, "ringkv_replica_held_write_seconds_total 0.2") {
			t.Error("the node doesn't report the time for which the write has waited")
		}
	})
}
