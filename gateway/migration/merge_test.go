package migration_test

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

// Both stores have random keys, whose value is the store's name. Lists must show the owner's alone.
func TestListsOfRandomLayouts(t *testing.T) {
	tier.CI(t)
	inWorld(t, func(w *world) {
		for seed := range uint64(60) {
			clear(w.consul.pairs)
			w.inConsul("secret", placementKey)
			for _, key := range w.nodes.Keys() {
				w.nodes.Remove(key)
			}
			random := rand.New(rand.NewPCG(seed, 1))
			name := func(most int) (s string) {
				for range random.IntN(most + 1) {
					s += []string{"a", "a/", "b/", "a-", "a0"}[random.IntN(5)]
				}
				return s
			}
			stores := []ownership.Store{ownership.Consul, ownership.Ringkv}
			folders := ownership.Entries{"": {In: stores[random.IntN(2)]}}
			for range 6 {
				folders[name(2)+"a/"] = ownership.Entry{In: stores[random.IntN(2)], Turn: 1}
			}
			value, _ := json.Marshal(ownership.Table{Format: ownership.TableFormat, Folders: folders})
			w.inRingkv(string(value), record.FoldersKey)
			visible := map[string]ownership.Store{}
			for range 50 {
				key, in, longest := name(3)+"a", stores[random.IntN(2)], ""
				if random.IntN(5) == 0 {
					key += "/"
				}
				if in == ownership.Consul {
					w.inConsul(string(in), key)
				} else {
					w.inRingkv(string(in), key)
				}
				for folder := range folders {
					if strings.HasPrefix(key, folder) && len(folder) > len(longest) {
						longest = folder
					}
				}
				if folders[longest].In == in {
					visible[key] = in
				}
			}
			g := w.lazyGateway("*")
			for range 30 {
				query, prefix, separator, after := url.Values{"recurse": {""}}, name(2), "", ""
				if random.IntN(3) > 0 {
					separator = []string{"", "/", "/", "-", "/a"}[random.IntN(5)]
					query = url.Values{"keys": {""}, "separator": {separator}}
				}
				if random.IntN(4) == 0 {
					query.Set("pretty", "")
				}
				if random.IntN(4) == 0 && separator == "" {
					after = prefix + name(2)
					query.Set("next_token", base64.RawURLEncoding.EncodeToString([]byte(after)))
				}
				var want []string
				for _, key := range slices.Sorted(maps.Keys(visible)) {
					rest, inside := strings.CutPrefix(key, prefix)
					if first, _, cut := strings.Cut(rest, separator); cut && separator != "" {
						key = prefix + first + separator
					} else if query.Has("recurse") && key > after {
						key += "=" + string(visible[key])
					}
					if inside && key > after {
						want = append(want, key)
					}
				}
				line := "GET /v1/kv/" + prefix + "?" + query.Encode()
				if got := elementsOf(g.start(line)); !slices.Equal(got, slices.Compact(want)) {
					t.Fatalf("seed %d, %s, with %s:\n got %v\nwant %v", seed, line, value, got, want)
				}
			}
		}
	})
}

// elementsOf returns the names in a list, each with "=" and its value if the list has values.
func elementsOf(c *call) (names []string) {
	if <-c.done; c.Code == http.StatusNotFound {
		return nil
	}
	if c.want(http.StatusOK); !strings.Contains(c.line, "recurse") {
		c.decode(&names)
		return names
	}
	var pairs []consul.KVPair
	c.decode(&pairs)
	for _, p := range pairs {
		names = append(names, p.Key+"="+string(p.Value))
	}
	return names
}

func TestLargeMergedList(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		const each = kv.PageSize + 1
		for i := range each {
			w.inConsul("1", fmt.Sprint("app-", i))
			w.inRingkv("1", fmt.Sprint("app/", i))
		}
		if got := elementsOf(a.start("GET /v1/kv/app?recurse")); len(got) != 2*each+1 {
			t.Errorf("the list has %d keys, want %d", len(got), 2*each+1)
		}
	})
}

func TestMergedListWaitsOnBothStores(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		const list = "GET /v1/kv/app?keys&wait=10s&index="
		index := a.ok(list + "0").index()
		if again := a.start(list + index).wantWaiting().want(http.StatusOK).index(); again != index {
			t.Errorf("without a change, the index went from %s to %s", index, again)
		}
		for _, step := range []struct {
			line, want string
			status     int
		}{
			{"PUT /v1/kv/apple 1", `["app/a","apple"]`, 200},
			{"DELETE /v1/kv/app/a", `["apple"]`, 200},
			{"DELETE /v1/kv/apple", "", 404},
			{"PUT /v1/kv/app/b 1", `["app/b"]`, 200},
		} {
			wait := a.start("GET /v1/kv/app?keys&index=" + index).wantWaiting()
			a.ok(step.line)
			index = wait.want(step.status, step.want).index()
		}

		// A client that got its list at once would ask again at once.
		for skip := range 20 { // more than the gateway's retries
			a.trap("GET /v1/kv/app?index=", skip).result <- httpapi.Overloaded.WithDetail("too many connections")
		}
		a.want(list+index, http.StatusInternalServerError, "too many connections")

		w.consul.filters = true
		if a.ok(list+"0").Header().Get(consulapi.FilteredHeader) != "" {
			t.Error("a client without a token learns that Consul has hidden keys")
		}
		if a.ok(list+"0&token=app").Header().Get(consulapi.FilteredHeader) != "true" {
			t.Error("the list doesn't say that Consul has hidden keys")
		}
	})
}

func TestAListOfBothStoresDoesNotSpinOnAnIndexOfConsul(t *testing.T) {
	withApp(t, func(_ *world, g, _ *gateway) {
		g.ok("POST /folders?to=ringkv&folder=app/empty/")
		began := time.Now()
		if g.ok("GET /v1/kv/app/?recurse&index=2", "app/a"); time.Since(began) < time.Second {
			t.Errorf("the list took %v", time.Since(began))
		}
	})
}

// The index of ringkv's empty list tells the time, and that of a merged list must not.
func TestAMergedListWaitsWhileRingkvsPartIsEmpty(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("1", "app/a")
		g := w.gateway("app/")
		index := g.ok("GET /v1/kv/ap?keys").index()
		time.Sleep(time.Minute)
		waiting := g.start("GET /v1/kv/ap?keys&index=" + index).wantWaiting()
		g.ok("PUT /v1/kv/apple 2")
		waiting.want(200, "apple")
	})
}
