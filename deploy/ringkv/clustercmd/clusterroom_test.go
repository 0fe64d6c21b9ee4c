package clustercmd

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/capacity"
	"ringkv/gateway/formats/changeset"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// expectNoStop fails the test if the keys of a job have counted as the growth of DeepFolder.
func expectNoStop(c clitest.Cluster) {
	c.T.Helper()
	expectTaken(c, clitest.DeepFolder+"first", clitest.DeepFolder+"second")
}

func TestARestoreMayUseAllTheRoom(t *testing.T) {
	fourNodes := clitest.WithMemory(clitest.SmallMemory, clitest.SmallMemory, clitest.SmallMemory, clitest.SmallMemory)
	for name, tt := range map[string]struct {
		target  inprocess.Options
		percent int64
	}{"one node": {clitest.OneSmallNode(), 88}, "more nodes than replicas": {fourNodes, 110}} {
		t.Run(name, func(t *testing.T) {
			clitest.WithRegionsOf(t, clitest.OneNode, tt.target, func(t *testing.T, r *clitest.Regions) {
				c, keys := r.Target, r.Target.KeysFor(tt.percent, clitest.DeepFolder)
				r.Source.Store(c.KeysFor(40, "jobs/"))
				place := r.BackUp(keys)
				c.Expect(1, clitest.LacksMemory, "restore", "-dry-run", place)
				c.Expect(1, "nothing was stored: the keys don't fit: n1 lacks", "restore", place)
				c.ExpectKeys("", nil)

				c.Expect(0, fmt.Sprint(len(keys), " keys would be stored"), "restore", "-dry-run", "-only", "vault/", place)
				if status, _, errs := c.Ringkv("restore", "-only", "vault/", place); status != 0 || strings.Contains(errs, "counting") {
					t.Fatalf("status %d, want 0 after one pass:\n%s", status, errs)
				}
				c.ExpectKeys("", keys)
				if tt.target.Nodes > 1 {
					c.Kill(t, "n2")
				}
				c.Expect(0, fmt.Sprint(len(keys), " left alone"), "restore", "-only", "vault/", place)
				c.Expect(0, fmt.Sprint(len(keys), " left alone"), "restore", "-replace", "-only", "vault/", place)
				c.Expect(1, clitest.LacksMemory, "restore", "-replace", place)
				expectNoStop(c.Cluster)
			})
		})
	}
}

func TestExpiredKeysNeedNoRoom(t *testing.T) {
	clitest.WithRegionsOf(t, clitest.OneNode, clitest.OneSmallNode(), func(t *testing.T, r *clitest.Regions) {
		for key := range r.Target.KeysFor(80, "cache/") {
			r.Source.Put("/kv/"+key+"?ttl=30s", "", []byte("v"))
		}
		place := r.BackUp(inprocess.Keys{"app/a": "v"})
		r.Target.Expect(1, clitest.LacksMemory, "restore", place)
		time.Sleep(30 * time.Second)
		r.Target.Expect(0, "1 keys stored", "restore", place)
	})
}

func TestAJobWaitsForTheRoomOfDeletedKeys(t *testing.T) {
	tier.CI(t)
	o := clitest.OneSmallNode()
	o.GatewayArgs = []string{"-from-consul", "m/"}
	for name, prepare := range map[string]func(r *clitest.Regions) (command []string){
		"restore": func(r *clitest.Regions) []string { return []string{"restore", r.BackUp(r.Target.KeysFor(20, "app/"))} },
		"mirror": func(r *clitest.Regions) []string {
			r.Source.Store(r.Target.KeysFor(20, "app/"))
			return []string{"mirror", "-once", "-from", r.Source.URL, "app/"}
		},
		"adopt": func(r *clitest.Regions) []string {
			r.Target.StoreInConsul(r.Target.KeysFor(20, "m/"))
			return []string{"adopt", "-yes", "m/"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			clitest.WithRegionsOf(t, clitest.OneNode, o, func(t *testing.T, r *clitest.Regions) {
				command := prepare(r)
				for key := range r.Target.KeysFor(105, "jobs/") { // the last ones are refused
					r.Target.Client.Do(t.Context(), "POST", r.Target.Addr, "/import",
						new(fmt.Sprintf(`{"key":%q,"value":"v"}`, key)), capacity.BulkHeader+": true")
				}
				r.Target.Expect(0, "", "rm", "-r", "-yes", "jobs/")
				began := time.Now()
				r.Target.Expect(0, "", command...)
				if took := time.Since(began); took < 30*time.Second {
					t.Errorf("the job took %v, so it never found the node full", took)
				}
			})
		})
	}
}

func TestAnUndoMayUseAllTheRoom(t *testing.T) {
	clitest.WithRegionsOf(t, clitest.OneNode, clitest.OneSmallNode(), func(t *testing.T, r *clitest.Regions) {
		c, keys := r.Target, r.Target.KeysFor(88, clitest.DeepFolder)
		c.Expect(0, "", "restore", r.BackUp(keys))
		c.OutwaitSkew()
		before := clitest.TimeArgument()
		undo := []string{"undo", "-yes", "-q", "-to", before, "vault/"}
		removeAndWait := func(pause time.Duration) {
			time.Sleep(time.Second)
			c.Expect(0, "", "rm", "-r", "-yes", "-q", "vault/")
			time.Sleep(pause)
		}
		const untilCollected = 4 * time.Minute
		for _, pause := range []time.Duration{time.Second, untilCollected} {
			for _, how := range []string{"-key-by-key=false", "-key-by-key"} {
				removeAndWait(pause)
				c.Expect(0, "", append(undo, how)...)
				c.ExpectKeys("vault/", keys)
				expectNoStop(c.Cluster)
			}
		}

		removeAndWait(untilCollected)
		c.Store(c.KeysFor(25, "jobs/"))
		c.Expect(1, clitest.LacksMemory, append(undo, "-key-by-key", "-dry-run")...)
		c.Expect(1, "nothing was changed: the keys don't fit", append(undo, "-key-by-key")...)
		var changes []changeset.Change
		for key := range keys {
			changes = append(changes, changeset.Change{Key: key})
		}
		for _, query := range []string{"&dry-run", ""} {
			got := c.Client.Do(t.Context(), "POST", c.Addr, "/undo/vault/?to="+before+query, new(string(changeset.Encode(changes))))
			if got.Status != http.StatusInsufficientStorage || got.Outcome != "none" ||
				!strings.Contains(got.Text, clitest.LacksMemory) {
				t.Errorf("POST /undo/ with %q = %v, want a refusal for memory", query, got)
			}
		}
		c.ExpectKeys("vault/", nil)
	})
}

func TestAnAdoptionMayUseAllTheRoom(t *testing.T) {
	o := clitest.OneSmallNode()
	o.GatewayArgs = []string{"-from-consul", "vault/"}
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		keys := c.KeysFor(88, clitest.DeepFolder)
		c.StoreInConsul(keys)
		c.StoreInConsul(c.KeysFor(20, "vault/sys/"))
		before := c.MemoryOf("n1")
		c.Expect(1, clitest.LacksMemory, "adopt", "-dry-run", "vault/")
		c.Expect(1, clitest.LacksMemory, "adopt", "-yes", "vault/")
		got := c.Client.Do(t.Context(), "POST", c.Addr, "/folders?folder=vault/&to=ringkv", nil)
		if got.Status != http.StatusConflict || !strings.Contains(got.Text, clitest.LacksMemory) {
			t.Errorf("a move without a plan = %v, want a refusal for memory", got)
		}
		if after := c.MemoryOf("n1"); after != before {
			t.Errorf("the refused moves have changed n1 from %+v to %+v", before, after)
		}

		c.Expect(0, "is in ringkv", "adopt", "-yes", clitest.DeepFolder)
		c.ExpectKeys(t, "g1", clitest.DeepFolder, keys)
		expectNoStop(c)

		c.Expect(0, "", "release", "-yes", clitest.DeepFolder)
		for key := range keys {
			keys[key] = "replaces a tombstone"
		}
		c.StoreInConsul(keys)
		c.Expect(0, "is in ringkv", "adopt", "-yes", clitest.DeepFolder)
	})
}

func TestAPlanBySampleRefusesALargeFolderThatDoesNotFit(t *testing.T) {
	o := clitest.OneSmallNode()
	o.GatewayArgs = []string{"-from-consul", "vault/"}
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		keys := c.KeysFor(110, clitest.DeepFolder)
		for i := range 1000 {
			keys[fmt.Sprint("vault/", i)] = "v"
		}
		c.StoreInConsul(keys)
		before := c.MemoryOf("n1")
		c.Expect(1, clitest.LacksMemory, "adopt", "-yes", "vault/")
		if after := c.MemoryOf("n1"); after != before {
			t.Errorf("the refused move has changed n1 from %+v to %+v", before, after)
		}
	})
}

func TestOnlyAMirrorsFirstCopyMayUseAllTheRoom(t *testing.T) {
	target := clitest.OneSmallNode()
	target.GatewayArgs = []string{"-max-value", "8KiB"} // so that the copy takes many steps
	clitest.WithRegionsOf(t, clitest.OneNode, target, func(t *testing.T, r *clitest.Regions) {
		c, keys := r.Target, r.Target.KeysFor(85, clitest.DeepFolder)
		r.Source.Store(keys)
		r.Source.Store(c.KeysFor(25, "vault/sys/"))
		r.Mirror(1, clitest.LacksMemory, "-replace", "-dry-run", "vault/")
		r.Mirror(1, "ringkv: can't make the first copy", "-once", "vault/")
		service := r.StartMirror("vault/")
		r.AwaitHint(clitest.LacksMemory)
		service.Stop()
		c.ExpectKeys("", nil)

		c.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.Header.Get(capacity.BulkHeader) != "" && len(c.Keys(clitest.DeepFolder)) > len(keys)/2 {
				clitest.Refuse(w, http.StatusBadRequest, "interrupted")
				return
			}
			gateway.ServeHTTP(w, req)
		})
		r.Mirror(1, "interrupted", "-once", clitest.DeepFolder)
		c.SetInterceptor(nil)
		r.StartMirror(clitest.DeepFolder)
		r.AwaitEqual(clitest.DeepFolder)

		for key, value := range c.KeysFor(8, clitest.DeepFolder+"later") {
			r.Source.Store(inprocess.Keys{key: value})
			time.Sleep(time.Second)
		}
		r.AwaitHint("takes no new keys, since its growth")
	})
}

func TestJobsWorkWithoutTheCheckOfRoom(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Path == "/room" {
				req.URL.Path = "/unknown"
			}
			if req.Header.Get(capacity.BulkHeader) != "" {
				t.Errorf("%s may use all the room, although nobody has checked it", req.URL)
			}
			gateway.ServeHTTP(w, req)
		})
		r.Target.Expect(0, "1 keys stored", "restore", r.BackUp(inprocess.Keys{"app/a": "v"}))
		r.Mirror(0, "up to date", "-once", "app/", "copy/")
		before := clitest.TimeArgument()
		time.Sleep(time.Second)
		r.Target.Expect(0, "", "rm", "app/a")
		r.Target.Expect(0, "1 of 1 key", "undo", "-yes", "-to", before, "app/")
	})
}
