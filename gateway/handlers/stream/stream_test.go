package stream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

func TestAStreamSendsTheFolderAndThenItsChanges(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.put("app/a", "1")
		g.put("apple", "1")
		c := g.watch("app/").want("reset app/a=1")
		g.put("app/sub/b", "2")
		c.want("app/sub/b=2")
		g.put("apple", "2")
		g.Remove("app/a")
		c.want("-app/a")
		if c.want(""); !c.End.Time.Equal(time.Now()) {
			t.Errorf("a heartbeat at %v is from a read at %v", time.Now(), c.End.Time)
		}
		g.watch("?once").want("reset app/sub/b=2 apple=2")
		if synctest.Wait(); len(g.readers.Of("app/a")) != 1 {
			t.Errorf("the readers are %v, want the one open stream", g.readers.Of("app/a"))
		}
		c.conn.Close()
		time.Sleep(time.Second)
		if n := g.metric("ringkv_http_requests_total", "/watch", "ok"); n != 2 || g.readers.Of("app/a") != nil {
			t.Errorf("%d streams count as ok, want 2; the readers are %v", n, g.readers.Of("app/a"))
		}
	})
}

func TestValuesAreLinesOfAnExport(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.Seed(record.Record{Key: "a/empty", Type: "text/plain", Flags: 3},
			record.Record{Key: "a/large", Value: make([]byte, 300<<10)},
			record.Record{Key: "a/lock", Value: []byte("v"), Lock: &record.Lock{Session: "s", Index: 1}},
			record.Record{Key: "a/\xff\n", Value: []byte{0xff}, Type: "x/y", Expires: 4e9})
		want := []byte(`{"reset":true}` + "\n")
		for _, key := range g.Keys() {
			want = keyfile.AppendLine(want, g.Held(key))
		}
		if got, err := io.ReadAll(g.watch("a/?once").body); err != nil || !strings.HasPrefix(string(got), string(want)) {
			t.Errorf("the stream is %.400s (%v), want %.400s", got, err, want)
		}
		c := g.watch("a/")
		c.next()
		g.Remove("a/\xff\n")
		c.want("-a/\xff\n")
	})
}

func TestARenewedTTLIsAChange(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		rec := record.Record{Key: "a/k", Value: []byte("v"), Expires: 4e9}
		g.Seed(rec)
		c, away := g.watch("a/").want("reset a/k=v"), g.watch("a/?once").want("reset a/k=v")
		time.Sleep(time.Second)
		rec.Origin, rec.Expires = g.Held("a/k").Version, 5e9
		g.Seed(rec)
		renewed := time.Now()
		if l := c.want("a/k=v").Keys["a/k"]; l.Expires != 5e9 || l.Version != rec.Origin.String() ||
			time.Since(renewed) > time.Second {
			t.Errorf("%v after a renewal, the key is %+v", time.Since(renewed), l)
		}
		away.resume(g, "a/?").want("a/k=v")
	})
}

// The values are large enough that chunks split and vanish.
func TestCopiesFollowRandomChanges(t *testing.T) {
	tier.CI(t)
	run(t, func(t *testing.T, g *gateway) {
		rng, gateways := rand.New(rand.NewPCG(1, 2)), []*gateway{g, newGateway(t, g.Cluster)}
		c, want := g.watch("a/?heartbeat=1s").want("reset"), map[string]string{}
		for round := range 100 {
			for range 1 + rng.IntN(8) {
				key := fmt.Sprint("a/", rng.IntN(40))
				if want[key] = strings.Repeat(fmt.Sprint(round%10), rng.IntN(40_000)); rng.IntN(25) > round%25 {
					g.put(key, want[key])
				} else {
					delete(want, key)
					g.Remove(key)
				}
			}
			written := time.Now()
			if rng.IntN(4) == 0 {
				c.resume(gateways[rng.IntN(2)], "a/?heartbeat=1s&")
			}
			for !c.End.Time.After(written) {
				if strings.HasPrefix(c.next(), "reset") {
					t.Fatalf("round %d has a reset", round)
				}
			}
			for key, value := range want {
				if c.Keys[key].Value != value || len(c.Keys) != len(want) {
					t.Fatalf("after round %d, the copy has a wrong %s, or %d keys for %d", round, key, len(c.Keys), len(want))
				}
			}
		}
	})
}

func TestTheFirstBatchIsFromANewRead(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.watch("a/").want("reset")
		synctest.Wait()
		defer g.Cluster.HoldReports()()
		g.put("a/k", "1")
		g.watch("a/").want("reset a/k=1")
	})
}

func TestABatchHasAllOfATransaction(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.put("a/x", "0")
		g.OmitValues()
		transact := sync.OnceValue(func() error { // between the list, which has only x, and the read of x
			_, err := g.Coordinator.Transact(t.Context(), coordinator.Transaction{Keys: []string{"a/x", "a/y"}, MaxBytes: 1 << 10,
				Decide: func(map[string]record.Record) ([]record.Record, error) {
					return []record.Record{{Key: "a/x", Value: []byte("1")}, {Key: "a/y", Value: []byte("1")}}, nil
				}})
			return err
		})
		g.Before(func(op clustertest.Op, _ string) error {
			if op == clustertest.Get {
				return transact()
			}
			return nil
		})
		g.watch("a/?once").want("reset a/x=1 a/y=1")
	})
}

func TestASnapshotNeedsAQuietPass(t *testing.T) {
	for name, disturb := range map[string]func(*gateway){
		"a new value":              func(g *gateway) { g.put("a/k", "v") },
		"a key that came and went": func(g *gateway) { g.put("a/brief", "v"); g.Remove("a/brief") },
	} {
		run(t, func(t *testing.T, g *gateway) {
			g.put("a/k", "v")
			g.watch("a/?once").want("reset a/k=v")
			// An empty value is read by itself. Meanwhile the folder changes, which the second pass finds.
			g.Seed(record.Record{Key: "a/empty"})
			var passes atomic.Int64
			var once sync.Once
			g.Before(func(op clustertest.Op, _ string) error {
				if op == clustertest.List {
					passes.Add(1)
					return nil
				}
				once.Do(func() { disturb(g) })
				return nil
			})
			c := g.watch("a/?once&snapshot").want("reset a/empty= a/k=v")
			if !c.End.Snapshot || c.End.Cluster != "c1" || passes.Load() != 3 {
				t.Errorf("with %s during the first pass, the batch ends after %d passes with %+v", name, passes.Load(), c.End)
			}
		})
	}
}

func TestHeartbeatsShareTheirReads(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		var clients sync.WaitGroup
		for range 100 {
			c := g.watch("a/?heartbeat=1s").want("reset")
			clients.Go(func() {
				for range 10 {
					if last := c.End.Time; !c.want("").End.Time.After(last) {
						t.Error("a heartbeat is from the read of the batch before")
					}
				}
			})
			time.Sleep(9 * time.Millisecond)
		}
		before := g.metric("ringkv_folder_reads_total")
		if clients.Wait(); g.metric("ringkv_folder_reads_total")-before > 22 {
			t.Errorf("ten seconds of heartbeats take %d reads", g.metric("ringkv_folder_reads_total")-before)
		}
	})
}

func TestASlowClientSkipsValuesOrIsCutOff(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		c := g.watch("a/").want("reset")
		for i := range 5 {
			g.put("a/k", fmt.Sprint(i))
			time.Sleep(time.Second)
		}
		c.want("a/k=0").want("a/k=4")
		g.put("a/k", "5")
		if time.Sleep(35 * time.Second); !errors.Is(c.read(), io.ErrUnexpectedEOF) {
			t.Error("a client that doesn't read keeps its stream")
		}
	})
}

// Each client stops at another snapshot, and together these are several times the size of the cache.
func TestClientsThatStopReadingDelayNobody(t *testing.T) {
	tier.CI(t)
	run(t, func(t *testing.T, g *gateway) {
		c := g.watch("a/")
		c.next()
		for i := range 60 {
			g.watch("a/")
			began := time.Now()
			value := fmt.Sprint(i, strings.Repeat("x", 150_000))
			g.put("a/k", value)
			c.want("a/k=" + value)
			if used := g.metric("ringkv_folder_cache_bytes"); time.Since(began) > 60*time.Millisecond || used > cacheBytes {
				t.Fatalf("change %d takes %v, and the cache has %d bytes", i, time.Since(began), used)
			}
		}
		time.Sleep(2 * time.Second)
		if open := g.metric("ringkv_http_inflight_requests"); open > cacheBytes/150_000+1 {
			t.Errorf("%d streams still hold their snapshots", open)
		}
	})
}

func TestAFolderGetsRoomOnlyFromStreamsThatAreStalled(t *testing.T) {
	for _, stalls := range []bool{false, true} {
		run(t, func(t *testing.T, g *gateway) {
			g.fill("a/%d", 1, cacheBytes*2/5)
			g.fill("b/%d", 1, cacheBytes*2/5)
			c := g.watch("a/")
			c.next()
			g.fill("a/%d", 1, cacheBytes*2/5) // the stream holds both values until c has read this one
			time.Sleep(100 * time.Millisecond)
			if g.watch("b/?once").wantRefusal(503, "no room for this folder"); !stalls {
				time.Sleep(1500 * time.Millisecond)
				c.next()
			}
			time.Sleep(3 * time.Second)
			g.watch("b/?once").next()
		})
	}
}

// A compare-and-set that fails stores the value again, which makes a new snapshot with the same contents.
func TestAnIdleStreamKeepsNoOldSnapshot(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.fill("a/%d", 1, cacheBytes*2/5)
		c := g.watch("a/")
		c.next()
		for range 2 {
			time.Sleep(5 * time.Second)
			if _, _, err := g.Change(t.Context(), "a/0", func(record.Record) *record.Record { return nil }); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(100 * time.Millisecond)
		g.put("a/0", "new")
		c.want("a/0=new")
	})
}

func TestDeletedKeysDoNotMakeAFolderTooLarge(t *testing.T) {
	tier.CI(t)
	for _, keys := range []int{1, 3000} { // the nodes name the changes, or the folder is listed again
		run(t, func(t *testing.T, g *gateway) {
			size := cacheBytes*2/5/keys - 200
			g.fill("a/green/%d", keys, size)
			g.watch("a/?once").next()
			for _, key := range g.Keys() {
				g.Remove(key)
			}
			g.fill("a/blue/%d", keys, size)
			c := g.watch("a/?once")
			if c.next(); len(c.Keys) != keys {
				t.Errorf("the copy has %d keys, want %d", len(c.Keys), keys)
			}
		})
	}
}

// The client is evicted during its only batch, but reads all of it in time.
func TestAStreamThatHasEndedWellLeavesItsConnectionOpen(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.fill("a/%d", 1, cacheBytes*2/5)
		c := g.watch("a/?once")
		for range 2 {
			g.fill("a/%d", 1, cacheBytes*2/5)
			g.watch("a/?once").next()
		}
		if _, err := io.Copy(io.Discard, c.body); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		if _, err := fmt.Fprint(c.conn, "G"); err != nil {
			t.Errorf("the next request fails: %v", err)
		}
		c.conn.Close()
	})
}

type countingConsul struct {
	*acltest.Consul
	calls atomic.Int64
}

func (c *countingConsul) Ask(ctx context.Context, token string, questions []consulacl.Question) (consulacl.Answer, error) {
	if token == "t" {
		c.calls.Add(1)
	}
	return c.Consul.Ask(ctx, token, questions)
}

func TestRights(t *testing.T) {
	t.Run("by rules", func(t *testing.T) { testRights(t, false) })
	t.Run("key by key", func(t *testing.T) { testRights(t, true) })
}

func testRights(t *testing.T, keyByKey bool) {
	run(t, func(t *testing.T, g *gateway) {
		all, some := acltest.Rules{"a/": consulacl.Read}, acltest.Rules{"a/": consulacl.Read, "a/secret": ""}
		consul := &countingConsul{Consul: acltest.NewConsul(map[string]acltest.Rules{"t": some, "all": all})}
		consul.KeyByKey = keyByKey
		g.router.Access = acltest.Start(t, "none", consul)
		g.watch("a/").wantRefusal(403, "needs a Consul token")
		g.watch("?token=t").wantRefusal(403, "key:read")
		g.put("a/k", "1")
		g.put("a/secret1", "1")
		away := g.watch("a/?token=t&once").want("reset a/k=1")
		if c := g.watch("a/?token=all&once").want("reset a/k=1 a/secret1=1"); c.End.Filtered ||
			!c.resume(g, "a/?token=t&once&").want("reset a/k=1").End.Filtered {
			t.Error("the end line doesn't tell a part of the folder from the whole")
		}

		c := g.watch("a/?token=t&heartbeat=5s").want("reset a/k=1")
		g.Remove("a/secret1")
		g.put("a/secret2", "1")
		time.Sleep(time.Second)
		calls := consul.calls.Load()
		g.put("a/k", "2")
		if c.want("a/k=2"); consul.calls.Load() != calls {
			t.Error("a new value of a key takes a call to Consul")
		}
		away.resume(g, "a/?token=t&once&").want("a/k=2")

		for keys, rules := range []acltest.Rules{all, some} { // the stream is never idle meanwhile
			consul.Grant("t", rules)
			for began := time.Now(); len(c.Keys) != 2-keys; c.next() {
				if time.Sleep(time.Second); time.Since(began) > 45*time.Second {
					t.Fatalf("with the rules %v, the copy stays %v", rules, c.Keys)
				}
				g.put("a/k", "3")
			}
		}
		c.resume(g, "a/?token=t&").next()
		empty := g.watch("a/empty/?token=t").want("reset")
		consul.Forget("t")
		var ending sync.WaitGroup
		ending.Go(func() { empty.wantEnd("forbidden") })
		c.wantEnd("forbidden")
		ending.Wait()
	})
}

func TestErrorsEndAStream(t *testing.T) {
	for _, tt := range []struct {
		fault  func(*gateway)
		text   string
		status int // of a new request afterwards; 0 for none
	}{
		{func(g *gateway) {
			g.Before(func(clustertest.Op, string) error {
				return &coordinator.Error{Err: coordinator.ErrQuorumUnavailable, NoEffect: true}
			})
		}, "quorum_unavailable", 503},
		{func(g *gateway) { g.fill("a/%d", 1, cacheBytes/2) }, "half of the gateway's -folder-cache", 413},
		{func(g *gateway) { g.fill("a/%d", 1, cacheBytes) }, "half of the gateway's -folder-cache", 413},
		{func(g *gateway) {
			for _, folder := range []string{"b/", "c/"} {
				g.fill(folder+"%d", 1, cacheBytes*2/5)
				g.watch(folder).next()
			}
			g.fill("a/%d", 1, cacheBytes*2/5)
		}, "no room for this folder", 503},
		{func(g *gateway) { g.turn.Add(1); g.Remove("a/k") }, "have moved", 0},
	} {
		run(t, func(t *testing.T, g *gateway) {
			g.put("a/k", "v")
			c := g.watch("a/").want("reset a/k=v")
			tt.fault(g)
			if c.wantEnd(tt.text); tt.status != 0 {
				g.watch("a/").wantRefusal(tt.status, tt.text)
			}
		})
	}
}

func TestAShutdownWaitsForNoStream(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		c := g.watch("a/").want("reset")
		for range maxStreams - 1 {
			g.watch("a/") // these never read
		}
		g.watch("a/").wantRefusal(503, "too many clients")
		var reading sync.WaitGroup
		reading.Go(func() { c.wantEnd("shutting down") })
		began := time.Now()
		if g.stop(); time.Since(began) > 2*time.Second {
			t.Errorf("the shutdown takes %v", time.Since(began))
		}
		reading.Wait()
	})
}

func TestBadInput(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		for path, text := range map[string]string{
			"a/?single": "for one key",
			"app":       "ends in a slash", "a/?index=3": `no parameter \"index\"`, "a/?key=b/": "no parameter",
			"a/?cursor=x": "cursor is", "a/?cursor=1-1a-5f": "cursor is", "a/?cursor=12": "cursor is",
			"a/?heartbeat=5": "1s to 1m", "a/?heartbeat=999ms": "1s to 1m", "a/?heartbeat=61s": "1s to 1m",
			"a/?once=maybe": "once is true or false", "a/?once&once": "more than once", "a/?%zz": "not valid", "a%00/": "bad_key",
		} {
			g.watch(path).wantRefusal(400, text)
		}
		g.watch(strings.Repeat("a", 1024)+"/").wantRefusal(414, "key_too_long")
		(&client{t: t}).send(g, "GET /watch/a/ HTTP/1.0").wantRefusal(505, "HTTP/1.1")
		g.watch("?key=a/../&cursor=&once=true&snapshot=false").want("reset")
	})
}

func FuzzCursor(f *testing.F) {
	f.Add("1-1a2b6ae838e-5f2e11c09ab3d477", uint64(1), uint64(1<<64-1))
	f.Add("2-x", uint64(1<<64-1), uint64(0))
	f.Fuzz(func(t *testing.T, text string, millis, digest uint64) {
		if c, ok := parseCursor(text); ok && (c == cursor{}) != (text == "") {
			t.Errorf("parseCursor(%q) = %+v", text, c)
		}
		want := cursor{cursorFormat, millis, digest}
		if got, ok := parseCursor(string(want.appendText(nil))); !ok || got != want {
			t.Errorf("%+v comes back as %+v, %v", want, got, ok)
		}
	})
}
