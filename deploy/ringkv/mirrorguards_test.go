package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func TestMirrorAndPromoteRefuseWrongArguments(t *testing.T) {
	withCluster(t, inMemory, func(t *testing.T, c testCluster) {
		for line, says := range map[string]string{
			"mirror app/":                                 "-from",
			"mirror -from s":                              "or else give -all",
			"mirror -from s ''":                           "is no folder",
			"mirror -from s app":                          "is no folder",
			"mirror -from s app/ copy":                    "is no folder",
			"mirror -from s -all app/":                    "leave out FOLDER",
			"mirror -from s a/../":                        "path segment",
			"mirror -from s app/ .ringkv/writers/":        "own state",
			"mirror -from s -exclude '' app/":             "-exclude",
			"mirror -from s -exclude app/private/ app/":   "what follows the folder",
			"mirror -from s -exclude /private/ app/":      "what follows the folder",
			"mirror -from s -dry-run app/":                "goes with -replace",
			"mirror -from s -max-delete 101 app/":         "from 0 to 100",
			"mirror -from ftp://user:password@host/ app/": `-from: "…@host/"`,
			"promote":           "or else give -all",
			"promote ''":        "is no folder",
			"promote app":       "is no folder",
			"promote -all app/": "leave out FOLDER",
		} {
			args := strings.Fields(line)
			for i := range args {
				args[i] = strings.Trim(args[i], "'")
			}
			c.expect(2, says, args...)
		}
	})
}

// rewriting returns an interceptor that replaces a text in the gateway's responses.
func rewriting(old, next string) interceptor {
	return func(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
		gateway.ServeHTTP(editedResponse{w, func(p []byte) []byte {
			return bytes.ReplaceAll(p, []byte(old), []byte(next))
		}}, r)
	}
}

// refusing returns an interceptor that refuses the paths with a prefix.
func refusing(prefix string, status int, name string) interceptor {
	return func(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
		if strings.HasPrefix(r.URL.Path, prefix) {
			refuse(w, status, name)
		} else {
			gateway.ServeHTTP(w, r)
		}
	}
}

func TestAMirrorStartsFromAnEmptyFolderOnlyIfItIsTold(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.mirror(1, "once with -once -max-delete 100", "app/")
		r.mirror(0, "Keys: 0", "-once", "-max-delete", "100", "app/")
		service := r.startMirror("app/")
		r.source.store(inprocess.Keys{"app/job": "1"})
		r.awaitEqual("app/")
		service.stop()

		// The queue is drained after a failover, and then fails back.
		r.target.expect(0, "is promoted", "promote", "app/")
		r.target.store(inprocess.Keys{"app/job": ""})
		failBack := func(status int, text string, flags ...string) {
			t.Helper()
			r.mirror(status, text, append(flags, "-gateway", r.source.url, "app/", "-from", r.target.url)...)
		}
		failBack(1, "the source has no key", "-replace", "-yes")
		failBack(1, "the source has no key", "-replace", "-yes", "-max-delete", "99")
		failBack(1, "such as app/job", "-max-delete", "100") // as a service would start
		failBack(1, "Add -yes", "-replace", "-max-delete", "100")
		r.source.expectKeys("app/", inprocess.Keys{"app/job": "1"})
		failBack(0, "app/job", "-replace", "-yes", "-max-delete", "100")
		r.source.expectKeys("app/", inprocess.Keys{})
	})
}

func TestANewMirrorOnlyAddsKeys(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "1", "app/b": "1"})
		r.target.store(inprocess.Keys{"app/a": "other", "empty/a": "1"})
		r.mirror(1, "such as app/a", "app/")
		r.target.store(inprocess.Keys{"app/a": "1", "app/own": "1"})
		r.mirror(1, "such as app/own", "app/")
		r.mirror(1, "the source has no key", "empty/")
		r.mirror(1, "the source has no key", "-replace", "-yes", "empty/")
		r.target.expect(1, "the same cluster", "mirror", "-from", r.target.addr, "app/")
		r.target.expect(1, "the same cluster", "mirror", "-from", r.target.addr, "app/", "app/copy/")
		r.target.expectKeys("", inprocess.Keys{"app/a": "1", "app/own": "1", "empty/a": "1"})
		r.target.expect(1, "there is no mirror in app/", "promote", "app/")

		r.target.store(inprocess.Keys{"app/own": ""})
		before := r.target.records("app/")["app/a"].Version
		r.mirror(0, "Keys: 2", "-once", "app/")
		if after := r.target.records("app/")["app/a"].Version; after != before {
			t.Errorf("an equal key has got the version %v in place of %v", after, before)
		}
		r.target.expect(1, "is a mirror of the target", "mirror", "-gateway", r.source.url, "-from", r.target.url, "-replace",
			"-yes", "app/")
		r.mirror(1, "is a mirror of app/, and not of other/", "other/", "app/")
		r.mirror(1, "and not of app/ -exclude b", "-exclude", "b", "app/")
	})
}

// A script empties the target's folder, and starts a mirror in the same second.
func TestANewMirrorBlamesNobodyForAnEarlierDeletion(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		source := inprocess.Keys{"app/a": "1"}
		r.source.store(source)
		r.target.expect(0, "", "put", "app/a", "2")
		time.Sleep(time.Until(time.Now().Add(time.Minute).Truncate(time.Second)) + time.Millisecond)
		r.target.expect(0, "", "rm", "app/a")
		status, _, said := r.target.ringkv("mirror", "-from", r.source.url, "-q", "-replace", "app/")
		if status != 0 || said != "" {
			t.Errorf("the mirror exits with %d, and says %q", status, said)
		}
		r.target.expectKeys("", source)
	})
}

func TestMirrorReplaceNamesItsLossesAndAsks(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		source := inprocess.Keys{"app/changed": "1", "app/new": "1", "app/same": "1"}
		own := inprocess.Keys{"app/changed": "2", "app/own\x1b": "2", "app/same": "1"}
		r.source.store(source)
		pipeIn(t, `{"key":"app/changed","value":"2"}`+"\n"+`{"key":"app/own\u001b","value":"2"}`+"\n"+
			`{"key":"app/same","value":"1"}`+"\n")
		r.target.expect(0, "3 keys stored", "import")
		time.Sleep(time.Second) // of the fake clock, for the gateway's note of the author
		out := r.mirror(0, "2 keys", "-replace", "-dry-run", "-yes", "app/")
		if rows := strings.Split(out, "\n"); len(rows) != 3 || !strings.HasPrefix(rows[0], "app/changed\tchange\t") ||
			!strings.HasPrefix(rows[1], `"app/own\x1b"`+"\tdelete\t") || strings.Count(out, "\tby ") != 2 {
			t.Errorf("the plan is %q", out)
		}
		r.mirror(1, "Add -yes", "-replace", "app/")
		r.target.expectKeys("", own)
		r.target.expect(1, "there is no mirror", "promote", "-all")

		r.mirror(0, `{"planned":2,"changed":2,`, "-replace", "-yes", "-json", "app/")
		r.target.expectKeys("", source)
	})
}

func TestMirrorReplaceYieldsToALaterPromote(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "1"})
		r.mirror(0, "up to date", "-once", "app/")
		r.source.store(inprocess.Keys{"app/a": "2"})
		r.source.cut()
		replace := r.startMirror("-replace", "-yes", "app/")
		r.awaitHint("trying again")
		r.target.expect(0, "is promoted", "promote", "app/")
		r.source.heal()
		replace.expectEnd("app/ is promoted")
		r.target.expectKeys("app/", inprocess.Keys{"app/a": "1"})
	})
}

func TestAMirrorStopsAtAnotherWriter(t *testing.T) {
	for name, test := range map[string]struct{ target, source inprocess.Keys }{
		"a new key":                     {target: inprocess.Keys{"app/own": "1"}},
		"a deletion":                    {target: inprocess.Keys{"app/a": ""}},
		"a key that the source changes": {inprocess.Keys{"app/a": "own"}, inprocess.Keys{"app/a": "2", "app/b": "2"}},
	} {
		t.Run(name, func(t *testing.T) {
			withRegions(t, func(t *testing.T, r *regions) {
				r.source.store(inprocess.Keys{"app/a": "1", "app/b": "1"})
				service := r.startMirror("app/")
				r.awaitEqual("app/")
				r.target.store(test.target)
				want, began := r.target.keys("app/"), time.Now()
				r.source.store(test.source)
				service.expectEnd("somebody else has changed app/")
				if took := time.Since(began); took > 16*time.Second {
					t.Errorf("the mirror has stopped after %v", took)
				}
				r.mirror(1, "somebody else has changed app/", "-once", "app/")
				r.target.expectKeys("app/", want)
			})
		})
	}
}

func TestAMirrorErasesNothingForAWrongSource(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		keys := inprocess.Keys{"app/a": "1", "app/b": "1"}
		r.source.store(keys)
		r.mirror(0, "up to date", "-once", "app/")

		rebuilt := r.addRegion(9002, oneNode)
		r.mirror(1, "it was rebuilt, or -from is wrong", "-from", rebuilt.url, "app/")
		rebuilt.store(inprocess.Keys{"app/a": "2"})
		r.mirror(1, "it was rebuilt, or -from is wrong", "-from", rebuilt.url, "-max-delete", "100", "app/")

		r.source.store(inprocess.Keys{"app/a": ""})
		r.source.setInterceptor(rewriting(`,"cluster":`, `,"filtered":true,"cluster":`))
		r.mirror(1, "the source: the token can't read all keys of app/", "-max-delete", "100", "app/")

		r.source.store(inprocess.Keys{"app/b": ""})
		r.source.setInterceptor(withoutHistory)
		r.mirror(1, "the source has no key in app/ any more", "app/")

		r.source.setInterceptor(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			w.Header().Set("Content-Type", "application/x-ndjson")
			_, _ = fmt.Fprintln(w, `{"reset":true}`)
		})
		r.mirror(1, "the response breaks off", "-once", "-max-delete", "100", "app/")
		r.target.expectKeys("app/", keys)

		r.source.setInterceptor(withoutHistory)
		r.mirror(0, "Keys: 0", "-once", "-max-delete", "100", "app/")
	})
}

func TestAnEmptyAnswerErasesNoKeysWithATTL(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.put("/kv/app/lasting?ttl=24h", "", []byte("1"))
		r.source.put("/kv/brief/a?ttl=30s", "", []byte("1"))
		r.mirror(0, "up to date", "-once", "app/")
		r.mirror(0, "up to date", "-once", "brief/")
		r.source.store(inprocess.Keys{"app/lasting": "", "brief/a": ""})
		r.source.setInterceptor(withoutHistory)
		r.mirror(1, "the source has no key in app/ any more", "-once", "app/")
		r.mirror(0, "Keys: 0", "-once", "brief/")
		r.target.expectKeys("", inprocess.Keys{"app/lasting": "1"})
	})
}

func TestAFailbackSparesWhatWasNeverMirrored(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		unmirrored := inprocess.Keys{"app/a": "1", "app/private/key": "1", "other/key": "1"}
		r.source.store(unmirrored)
		r.mirror(0, "up to date", "-once", "-exclude", "private/", "app/")
		r.target.expect(0, "is promoted", "promote", "app/")
		r.source.store(inprocess.Keys{"app/late": "1"})
		back := []string{"mirror", "-gateway", r.source.url, "-from", r.target.url, "-replace", "-yes"}
		r.target.expect(1, "the only copy of app/private/key", append(back, "app/")...)
		r.target.expect(1, "the only copy of other/key", append(back, "-exclude", "app/private/", "-all")...)
		r.target.store(inprocess.Keys{"app/private/key": "the target's own"})
		r.target.expect(1, "the only copy of app/private/key", append(back, "app/")...)
		r.target.expect(0, "app/late", append(back, "-exclude", "private/", "app/")...)
		r.source.expectKeys("", unmirrored)

		// The source's promoted checkpoint of app/ doesn't hold up the rehearsals of a later mirror of all keys.
		r.target.expect(0, "is promoted", "promote", "-gateway", r.source.url, "app/")
		r.target.store(inprocess.Keys{"app/private/key": ""})
		r.mirror(0, "up to date", "-replace", "-all")
		r.target.expect(0, "is promoted", "promote", "-all")
		r.source.store(inprocess.Keys{"other/key": ""})
		r.mirror(0, "other/key", "-replace", "-yes", "-all")

		// The target's checkpoint of all keys doesn't vouch for a key that it has got since, and has never sent back.
		r.target.expect(0, "is promoted", "promote", "-all")
		r.target.store(inprocess.Keys{"app/private/new": "1"})
		time.Sleep(time.Minute)
		r.target.expect(0, "up to date", append(back, "-exclude", "private/", "app/")...)
		r.target.expect(0, "is promoted", "promote", "-gateway", r.source.url, "app/")
		r.mirror(1, "the only copy of app/private/new", "-replace", "-yes", "app/")
	})
}

func TestPromoteSaysThatSomebodyHasChangedTheCopy(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "1", "app/b": "1", "web/a": "1"})
		r.mirror(0, "up to date", "-once", "app/")
		r.mirror(0, "up to date", "-once", "-exclude", "own", "web/")
		r.target.store(inprocess.Keys{"app/a": "", "web/own": "1"})
		status, out, said := r.target.ringkv("promote", "-all")
		said += out
		if status != 0 || strings.Count(said, "somebody else has changed") != 1 ||
			!strings.Contains(said, "app/ is promoted, and had all") || !strings.Contains(said, "web/ is promoted, and has all") {
			t.Errorf("promote ends with %d: %s", status, said)
		}
	})
}

func TestPromoteAdvisesNoUndoOfExcludedKeys(t *testing.T) {
	small := oneNode
	small.GatewayArgs = []string{"-max-value", "64KiB"}
	withRegionsOf(t, oneNode, small, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "1"})
		r.mirror(0, "up to date", "-once", "-exclude", "own/", "app/")
		r.source.store(inprocess.NumberedKeys("app/extra/", 10, strings.Repeat("2", 15_000)))
		r.target.setInterceptor(afterOneStep(t))
		r.mirror(1, "bad_request", "-exclude", "own/", "app/")
		r.target.setInterceptor(nil)
		r.target.expect(1, "Spare those that the mirror has excluded: own/", "promote", "app/")
	})
}

func TestAMirrorOutlastsTheErrorsOfAProxy(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "0"})
		r.mirror(0, "up to date", "-once", "app/")
		for _, status := range []int{404, 408, 429, 500, 522} {
			r.source.store(inprocess.Keys{"app/a": fmt.Sprint(status)})
			r.source.setInterceptor(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { w.WriteHeader(status) })
			service := r.startMirror("app/")
			r.awaitHint("trying again")
			r.source.setInterceptor(nil)
			r.awaitEqual("app/")
			service.stop()
		}
	})
}

func TestAMirrorStopsAtAMassDeletion(t *testing.T) {
	tier.CI(t)
	withRegions(t, func(t *testing.T, r *regions) {
		for i := range 10 {
			r.source.store(inprocess.NumberedKeys(fmt.Sprint("app/", i, "/"), 10, "v"))
		}
		deleteTen := func(folders ...int) {
			for _, i := range folders {
				r.source.store(inprocess.NumberedKeys(fmt.Sprint("app/", i, "/"), 10, ""))
				time.Sleep(5 * time.Second)
			}
		}
		service := r.startMirror("app/")
		r.awaitEqual("app/")
		deleteTen(0, 1)
		time.Sleep(100 * time.Second) // these no longer count, and the next ones lie on both sides of a full minute
		deleteTen(2, 3, 4, 5)
		r.awaitEqual("app/")
		half := r.target.keys("app/")
		deleteTen(6)
		service.expectEnd("has lost 50 of the 80 keys")

		time.Sleep(2 * time.Minute)
		r.mirror(1, "has lost 50 of the 80 keys", "app/") // a service manager restarts it
		r.target.expectKeys("app/", half)

		r.mirror(0, "Keys: 30", "-once", "-max-delete", "100", "app/")
		deleteTen(7)
		r.mirror(0, "Keys: 20", "-once", "app/")
	})
}

func TestAMirrorDeletesAFewKeys(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.NumberedKeys("app/", 9, "v"))
		r.startMirror("app/")
		r.awaitEqual("app/")
		r.source.store(inprocess.NumberedKeys("app/", 9, ""))
		r.awaitEqual("app/")
	})
}

func TestMirrorsDoNotOverlap(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "1", "app/db/b": "1", "app/web/c": "1"})
		r.mirror(0, "up to date", "-once", "app/db/")
		r.mirror(1, "overlaps the mirror in app/db/", "app/")
		r.mirror(1, "overlaps the mirror in app/db/", "-replace", "-yes", "-all")
		r.mirror(0, "up to date", "-once", "-exclude", "db/", "app/")
		r.mirror(1, "overlaps the mirror in app/", "app/web/")
		r.target.expect(1, "run ringkv promote app/", "promote", "app/web/")

		r.target.expect(0, "app/db/ is promoted", "promote", "app/db/")
		r.mirror(0, "up to date", "-once", "-exclude", "db/", "app/")
		r.target.expect(0, "app/ is promoted", "promote", "app/")
		r.mirror(1, "which is promoted", "app/web/")
		r.mirror(0, "up to date", "-replace", "app/")
		r.target.expect(1, "run ringkv promote app/", "promote", "app/db/")
	})
}

func TestAMirrorEndsAtARefusal(t *testing.T) {
	source := oneNode
	source.GatewayArgs = []string{"-folder-cache", "1MiB", "-from-consul", "old/"}
	withRegionsOf(t, source, oneNode, func(t *testing.T, r *regions) {
		r.source.store(inprocess.NumberedKeys("large/", 40, strings.Repeat("v", 20_000)))
		r.mirror(0, "Keys: 40", "-once", "large/")
		r.mirror(1, "ringkv adopt", "old/")
		r.source.store(inprocess.Keys{"app/a": "1"})
		r.target.store(inprocess.Keys{"app/a": "1"})
		r.target.expect(1, "in Consul", "mirror", "-gateway", r.source.url, "-from", r.target.url, "app/", "old/")
		r.mirror(1, "is no gateway of ringkv, but perhaps a Consul agent, or a proxy without a healthy gateway: check the "+
			"proxy's gateways, or name a gateway with -from", "-from", r.target.listen(9002, http.NotFoundHandler()), "app/")

		r.target.setInterceptor(refusing("/mirrors", http.StatusNotFound, "not_found"))
		r.mirror(1, "keeps no mirrors", "app/")
		r.target.expect(1, "keeps no mirrors", "promote", "app/")
		r.target.expect(0, "", "status")
		r.target.setInterceptor(refusing("/mirrors/", http.StatusNotImplemented, "not_supported"))
		r.mirror(1, "not_supported", "app/")
		r.target.setInterceptor(nil)

		r.mirror(0, "up to date", "-once", "app/")
		later := r.target.checkpoint("app/")
		later.Format++
		value, err := json.Marshal(later)
		if err != nil {
			t.Fatal(err)
		}
		r.target.send(http.MethodPost, "/mirrors/app/", "application/json",
			changeset.Encode([]changeset.Change{{Key: checkpoint.Key("app/"), Version: later.Version, Value: value}}))
		r.mirror(1, "upgrade this program", "-replace", "-yes", "app/")
		r.target.expect(1, "upgrade this program", "promote", "app/")
	})
}

// afterOneStep returns an interceptor that refuses all steps with keys but the first.
func afterOneStep(t *testing.T) interceptor {
	var steps atomic.Int32
	return func(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
		if len(changesOf(t, r)) > 1 && steps.Add(1) > 1 {
			refuse(w, http.StatusBadRequest, "bad_request")
		} else {
			gateway.ServeHTTP(w, r)
		}
	}
}

func TestPromoteBetweenTheStepsOfABatch(t *testing.T) {
	small := oneNode
	small.GatewayArgs = []string{"-max-value", "64KiB"}
	withRegionsOf(t, oneNode, small, func(t *testing.T, r *regions) {
		time.Sleep(30 * time.Second) // the history begins some seconds after a cluster's start
		complete := inprocess.NumberedKeys("app/", 10, strings.Repeat("1", 15_000))
		r.source.store(complete)
		r.target.setInterceptor(afterOneStep(t))
		r.mirror(1, "bad_request", "app/")
		r.target.expect(0, "the first copy has 2 keys so far", "status")
		r.target.expect(0, `"time":null,"lag_seconds":null,"partial":true`, "status", "-json")
		r.target.expect(1, "its first copy never ended", "promote", "app/")
		r.target.setInterceptor(nil)
		r.mirror(0, "Keys: 10", "-replace", "app/")

		// The source takes back a change of which the target has a part.
		extra := inprocess.NumberedKeys("app/extra/", 10, strings.Repeat("2", 15_000))
		r.source.store(extra)
		r.target.setInterceptor(afterOneStep(t))
		r.mirror(1, "bad_request", "app/")
		r.source.store(inprocess.NumberedKeys("app/extra/", 10, ""))
		r.target.setInterceptor(nil)
		r.mirror(0, "Keys: 10", "-once", "app/")

		r.source.store(extra)
		for range 2 {
			r.target.setInterceptor(afterOneStep(t))
			r.mirror(1, "bad_request", "app/")
		}
		r.target.setInterceptor(nil)
		r.target.expect(0, "in the middle of a large change", "status")
		status, _, said := r.target.ringkv("promote", "app/")
		_, undo, found := strings.Cut(said, "before clients write: ringkv ")
		if status != 1 || !found {
			t.Fatalf("promote ends with %d: %s", status, said)
		}
		r.target.expect(0, "4 of 4", append(strings.Fields(undo), "-yes")...)
		r.target.expectKeys("app/", complete)
	})
}

func TestPromoteWithATokenThatHidesMirrors(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "1", "web/a": "1"})
		r.mirror(0, "up to date", "-once", "app/")
		r.mirror(0, "up to date", "-once", "web/")
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Path != "/mirrors" {
				gateway.ServeHTTP(w, req)
				return
			}
			visible := []checkpoint.Checkpoint{r.target.checkpoint("app/")}
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(checkpoint.List{Mirrors: visible, Filtered: true})
		})
		r.target.expect(1, "that the token may read", "promote", "web/")
		if out := r.target.expect(1, "can't see all mirrors", "promote", "-all"); !strings.Contains(out, "app/ is promoted") {
			t.Errorf("promote -all prints %q", out)
		}
		r.target.expect(0, "app/ was already promoted", "promote", "app/")
	})
}

func TestPromoteAfterALostResponseAndALateStep(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "1"})
		service := r.startMirror("app/")
		r.awaitEqual("app/")
		var attempts atomic.Int32
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			changes := changesOf(t, req)
			if len(changes) != 1 || !bytes.Contains(changes[0].Value, []byte(`"promoted":true`)) {
				gateway.ServeHTTP(w, req)
				return
			}
			switch attempts.Add(1) {
			case 1:
				time.Sleep(7 * time.Second) // a heartbeat comes first
			case 2:
				gateway.ServeHTTP(httptest.NewRecorder(), req)
				panic(http.ErrAbortHandler)
			}
			gateway.ServeHTTP(w, req)
		})
		began := time.Now()
		out := r.target.expect(0, "app/ is promoted", "promote", "app/")
		last := r.target.checkpoint("app/")
		if !last.Promoted || !last.Time.After(began) || !strings.Contains(out, utcTime(last.Time)) {
			t.Errorf("promote prints %q, and leaves %+v", out, last)
		}
		service.expectEnd("app/ is promoted")
	})
}

func TestPromoteOfAMirrorThatIsAlwaysQuicker(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "1"})
		service := r.startMirror("app/")
		r.awaitEqual("app/")
		far := newLink(r.target.testCluster, 9002, r.target.testCluster)
		far.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			r.source.put("/kv/app/a", "", fmt.Append(nil, time.Now()))
			time.Sleep(time.Second)
			gateway.ServeHTTP(w, req)
		})
		r.target.expect(1, "Stop the source's writers or the ringkv mirror process", "promote", "-gateway", far.url, "app/")
		service.stop()
		r.target.expect(0, "app/ is promoted", "promote", "-gateway", far.url, "app/")
	})
}

// The target sends no digest to a token that may only read, which must not pass for a change by somebody else.
func TestAMirrorWhoseTokenMayOnlyReadTheCopy(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "1"})
		r.mirror(0, "up to date", "-once", "app/")
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Path != "/mirrors" {
				gateway.ServeHTTP(w, req)
				return
			}
			visible := r.target.checkpoint("app/")
			visible.Digest = 0
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(checkpoint.List{Cluster: "target", Mirrors: []checkpoint.Checkpoint{visible}})
		})
		r.mirror(1, "token may not write app/", "-once", "app/")
	})
}
