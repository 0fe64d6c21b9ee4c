package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/formats/capacity"
	"ringkv/gateway/formats/changeset"
	"ringkv/hashring/placement"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

const (
	// deepFolder is stopped at 80 % if clients fill it.
	deepFolder  = "vault/logical/m1/"
	lacksMemory = "KiB of memory for keys. Give these nodes more room"
)

func oneSmallNode() inprocess.Options {
	o := withMemory(smallMemory)
	o.Replicas = 1
	return o
}

// keysFor returns keys that take so many percent of n1's memory for keys. Long names keep them few.
func (c testCluster) keysFor(percent int64, folder string) inprocess.Keys {
	const nameBytes = 1000
	keys := inprocess.Keys{}
	for i := range c.memoryOf("n1").Size * percent / 100 / placement.KeyMemory(1, nameBytes) {
		keys[fmt.Sprintf("%s%0*d", folder, nameBytes-len(folder), i)] = "v"
	}
	return keys
}

// storeInConsul writes keys of a folder that isn't adopted.
func (c testCluster) storeInConsul(keys inprocess.Keys) {
	for key, value := range keys {
		c.put("/v1/kv/"+key, "", []byte(value))
	}
}

// backUp stores keys in the source, and returns the place of its backup.
func (r *regions) backUp(keys inprocess.Keys) string {
	r.source.store(keys)
	r.source.outwaitSkew()
	place := r.t.TempDir()
	r.target.expect(0, "", "backup", "-gateway", r.source.url, place)
	return place
}

// expectNoStop fails the test if the keys of a job have counted as the growth of deepFolder.
func (c testCluster) expectNoStop() {
	c.t.Helper()
	c.expectTaken(deepFolder+"first", deepFolder+"second")
}

func TestARestoreMayUseAllTheRoom(t *testing.T) {
	fourNodes := withMemory(smallMemory, smallMemory, smallMemory, smallMemory)
	for name, tt := range map[string]struct {
		target  inprocess.Options
		percent int64
	}{"one node": {oneSmallNode(), 88}, "more nodes than replicas": {fourNodes, 110}} {
		t.Run(name, func(t *testing.T) {
			withRegionsOf(t, oneNode, tt.target, func(t *testing.T, r *regions) {
				c, keys := r.target, r.target.keysFor(tt.percent, deepFolder)
				r.source.store(c.keysFor(40, "jobs/"))
				place := r.backUp(keys)
				c.expect(1, lacksMemory, "restore", "-dry-run", place)
				c.expect(1, "nothing was stored: the keys don't fit: n1 lacks", "restore", place)
				c.expectKeys("", nil)

				c.expect(0, fmt.Sprint(len(keys), " keys would be stored"), "restore", "-dry-run", "-only", "vault/", place)
				if status, _, errs := c.ringkv("restore", "-only", "vault/", place); status != 0 || strings.Contains(errs, "counting") {
					t.Fatalf("status %d, want 0 after one pass:\n%s", status, errs)
				}
				c.expectKeys("", keys)
				if tt.target.Nodes > 1 {
					c.Kill(t, "n2")
				}
				c.expect(0, fmt.Sprint(len(keys), " left alone"), "restore", "-only", "vault/", place)
				c.expect(0, fmt.Sprint(len(keys), " left alone"), "restore", "-replace", "-only", "vault/", place)
				c.expect(1, lacksMemory, "restore", "-replace", place)
				c.expectNoStop()
			})
		})
	}
}

func TestExpiredKeysNeedNoRoom(t *testing.T) {
	withRegionsOf(t, oneNode, oneSmallNode(), func(t *testing.T, r *regions) {
		for key := range r.target.keysFor(80, "cache/") {
			r.source.put("/kv/"+key+"?ttl=30s", "", []byte("v"))
		}
		place := r.backUp(inprocess.Keys{"app/a": "v"})
		r.target.expect(1, lacksMemory, "restore", place)
		time.Sleep(30 * time.Second)
		r.target.expect(0, "1 keys stored", "restore", place)
	})
}

func TestAJobWaitsForTheRoomOfDeletedKeys(t *testing.T) {
	tier.CI(t)
	o := oneSmallNode()
	o.GatewayArgs = []string{"-from-consul", "m/"}
	for name, prepare := range map[string]func(r *regions) (command []string){
		"restore": func(r *regions) []string { return []string{"restore", r.backUp(r.target.keysFor(20, "app/"))} },
		"mirror": func(r *regions) []string {
			r.source.store(r.target.keysFor(20, "app/"))
			return []string{"mirror", "-once", "-from", r.source.url, "app/"}
		},
		"adopt": func(r *regions) []string {
			r.target.storeInConsul(r.target.keysFor(20, "m/"))
			return []string{"adopt", "-yes", "m/"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRegionsOf(t, oneNode, o, func(t *testing.T, r *regions) {
				command := prepare(r)
				for key := range r.target.keysFor(105, "jobs/") { // the last ones are refused
					r.target.Client.Do(t.Context(), "POST", r.target.addr, "/import",
						new(fmt.Sprintf(`{"key":%q,"value":"v"}`, key)), capacity.BulkHeader+": true")
				}
				r.target.expect(0, "", "rm", "-r", "-yes", "jobs/")
				began := time.Now()
				r.target.expect(0, "", command...)
				if took := time.Since(began); took < 30*time.Second {
					t.Errorf("the job took %v, so it never found the node full", took)
				}
			})
		})
	}
}

func TestAnUndoMayUseAllTheRoom(t *testing.T) {
	tier.CI(t)
	withRegionsOf(t, oneNode, oneSmallNode(), func(t *testing.T, r *regions) {
		c, keys := r.target, r.target.keysFor(88, deepFolder)
		c.expect(0, "", "restore", r.backUp(keys))
		c.outwaitSkew()
		before := timeArgument()
		undo := []string{"undo", "-yes", "-q", "-to", before, "vault/"}
		removeAndWait := func(pause time.Duration) {
			time.Sleep(time.Second)
			c.expect(0, "", "rm", "-r", "-yes", "-q", "vault/")
			time.Sleep(pause)
		}
		const untilCollected = 4 * time.Minute
		for _, pause := range []time.Duration{time.Second, untilCollected} {
			for _, how := range []string{"-key-by-key=false", "-key-by-key"} {
				removeAndWait(pause)
				c.expect(0, "", append(undo, how)...)
				c.expectKeys("vault/", keys)
				c.expectNoStop()
			}
		}

		removeAndWait(untilCollected)
		c.store(c.keysFor(25, "jobs/"))
		c.expect(1, lacksMemory, append(undo, "-key-by-key", "-dry-run")...)
		c.expect(1, "nothing was changed: the keys don't fit", append(undo, "-key-by-key")...)
		var changes []changeset.Change
		for key := range keys {
			changes = append(changes, changeset.Change{Key: key})
		}
		for _, query := range []string{"&dry-run", ""} {
			got := c.Client.Do(t.Context(), "POST", c.addr, "/undo/vault/?to="+before+query, new(string(changeset.Encode(changes))))
			if got.Status != http.StatusInsufficientStorage || got.Outcome != "none" || !strings.Contains(got.Text, lacksMemory) {
				t.Errorf("POST /undo/ with %q = %v, want a refusal for memory", query, got)
			}
		}
		c.expectKeys("vault/", nil)
	})
}

func TestAnAdoptionMayUseAllTheRoom(t *testing.T) {
	o := oneSmallNode()
	o.GatewayArgs = []string{"-from-consul", "vault/"}
	withCluster(t, o, func(t *testing.T, c testCluster) {
		keys := c.keysFor(88, deepFolder)
		c.storeInConsul(keys)
		c.storeInConsul(c.keysFor(20, "vault/sys/"))
		before := c.memoryOf("n1")
		c.expect(1, lacksMemory, "adopt", "-dry-run", "vault/")
		c.expect(1, lacksMemory, "adopt", "-yes", "vault/")
		got := c.Client.Do(t.Context(), "POST", c.addr, "/folders?folder=vault/&to=ringkv", nil)
		if got.Status != http.StatusConflict || !strings.Contains(got.Text, lacksMemory) {
			t.Errorf("a move without a plan = %v, want a refusal for memory", got)
		}
		if after := c.memoryOf("n1"); after != before {
			t.Errorf("the refused moves have changed n1 from %+v to %+v", before, after)
		}

		c.expect(0, "is in ringkv", "adopt", "-yes", deepFolder)
		c.ExpectKeys(t, "g1", deepFolder, keys)
		c.expectNoStop()

		c.expect(0, "", "release", "-yes", deepFolder)
		for key := range keys {
			keys[key] = "replaces a tombstone"
		}
		c.storeInConsul(keys)
		c.expect(0, "is in ringkv", "adopt", "-yes", deepFolder)
	})
}

func TestAPlanBySampleRefusesALargeFolderThatDoesNotFit(t *testing.T) {
	o := oneSmallNode()
	o.GatewayArgs = []string{"-from-consul", "vault/"}
	withCluster(t, o, func(t *testing.T, c testCluster) {
		keys := c.keysFor(110, deepFolder)
		for i := range 1000 {
			keys[fmt.Sprint("vault/", i)] = "v"
		}
		c.storeInConsul(keys)
		before := c.memoryOf("n1")
		c.expect(1, lacksMemory, "adopt", "-yes", "vault/")
		if after := c.memoryOf("n1"); after != before {
			t.Errorf("the refused move has changed n1 from %+v to %+v", before, after)
		}
	})
}

func TestOnlyAMirrorsFirstCopyMayUseAllTheRoom(t *testing.T) {
	target := oneSmallNode()
	target.GatewayArgs = []string{"-max-value", "8KiB"} // so that the copy takes many steps
	withRegionsOf(t, oneNode, target, func(t *testing.T, r *regions) {
		c, keys := r.target, r.target.keysFor(85, deepFolder)
		r.source.store(keys)
		r.source.store(c.keysFor(25, "vault/sys/"))
		r.mirror(1, lacksMemory, "-replace", "-dry-run", "vault/")
		r.mirror(1, "ringkv: can't make the first copy", "-once", "vault/")
		service := r.startMirror("vault/")
		r.awaitHint(lacksMemory)
		service.stop()
		c.expectKeys("", nil)

		c.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.Header.Get(capacity.BulkHeader) != "" && len(c.keys(deepFolder)) > len(keys)/2 {
				refuse(w, http.StatusBadRequest, "interrupted")
				return
			}
			gateway.ServeHTTP(w, req)
		})
		r.mirror(1, "interrupted", "-once", deepFolder)
		c.setInterceptor(nil)
		r.startMirror(deepFolder)
		r.awaitEqual(deepFolder)

		for key, value := range c.keysFor(8, deepFolder+"later") {
			r.source.store(inprocess.Keys{key: value})
			time.Sleep(time.Second)
		}
		r.awaitHint("takes no new keys, since its growth")
	})
}

func TestJobsWorkWithoutTheCheckOfRoom(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Path == "/room" {
				req.URL.Path = "/unknown"
			}
			if req.Header.Get(capacity.BulkHeader) != "" {
				t.Errorf("%s may use all the room, although nobody has checked it", req.URL)
			}
			gateway.ServeHTTP(w, req)
		})
		r.target.expect(0, "1 keys stored", "restore", r.backUp(inprocess.Keys{"app/a": "v"}))
		r.mirror(0, "up to date", "-once", "app/", "copy/")
		before := timeArgument()
		time.Sleep(time.Second)
		r.target.expect(0, "", "rm", "app/a")
		r.target.expect(0, "1 of 1 key", "undo", "-yes", "-to", before, "app/")
	})
}
