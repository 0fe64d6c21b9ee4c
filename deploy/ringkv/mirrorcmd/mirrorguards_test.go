package mirrorcmd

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

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/integration/inprocess"
)

func TestMirrorAndPromoteRefuseWrongArguments(t *testing.T) {
	clitest.WithCluster(t, clitest.InMemory, func(t *testing.T, c clitest.Cluster) {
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
			c.Expect(2, says, args...)
		}
	})
}

// rewriting returns an interceptor that replaces a text in the gateway's responses.
func rewriting(old, next string) clitest.Interceptor {
	return func(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
		gateway.ServeHTTP(clitest.EditedResponse{ResponseWriter: w, Edit: func(p []byte) []byte {
			return bytes.ReplaceAll(p, []byte(old), []byte(next))
		}}, r)
	}
}

// refusing returns an interceptor that refuses the paths with a prefix.
func refusing(prefix string, status int, name string) clitest.Interceptor {
	return func(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
		if strings.HasPrefix(r.URL.Path, prefix) {
			clitest.Refuse(w, status, name)
		} else {
			gateway.ServeHTTP(w, r)
		}
	}
}

func TestAMirrorStartsFromAnEmptyFolderOnlyIfItIsTold(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Mirror(1, "once with -once -max-delete 100", "app/")
		r.Mirror(0, "Keys: 0", "-once", "-max-delete", "100", "app/")
		service := r.StartMirror("app/")
		r.Source.Store(inprocess.Keys{"app/job": "1"})
		r.AwaitEqual("app/")
		service.Stop()

		// The queue is drained after a failover, and then fails back.
		r.Target.Expect(0, "is promoted", "promote", "app/")
		r.Target.Store(inprocess.Keys{"app/job": ""})
		failBack := func(status int, text string, flags ...string) {
			t.Helper()
			r.Mirror(status, text, append(flags, "-gateway", r.Source.URL, "app/", "-from", r.Target.URL)...)
		}
		failBack(1, "the source has no key", "-replace", "-yes")
		failBack(1, "the source has no key", "-replace", "-yes", "-max-delete", "99")
		failBack(1, "such as app/job", "-max-delete", "100") // as a service would start
		failBack(1, "Add -yes", "-replace", "-max-delete", "100")
		r.Source.ExpectKeys("app/", inprocess.Keys{"app/job": "1"})
		failBack(0, "app/job", "-replace", "-yes", "-max-delete", "100")
		r.Source.ExpectKeys("app/", inprocess.Keys{})
	})
}

func TestANewMirrorOnlyAddsKeys(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "1", "app/b": "1"})
		r.Target.Store(inprocess.Keys{"app/a": "other", "empty/a": "1"})
		r.Mirror(1, "such as app/a", "app/")
		r.Target.Store(inprocess.Keys{"app/a": "1", "app/own": "1"})
		r.Mirror(1, "such as app/own", "app/")
		r.Mirror(1, "the source has no key", "empty/")
		r.Mirror(1, "the source has no key", "-replace", "-yes", "empty/")
		r.Target.Expect(1, "the same cluster", "mirror", "-from", r.Target.Addr, "app/")
		r.Target.Expect(1, "the same cluster", "mirror", "-from", r.Target.Addr, "app/", "app/copy/")
		r.Target.ExpectKeys("", inprocess.Keys{"app/a": "1", "app/own": "1", "empty/a": "1"})
		r.Target.Expect(1, "there is no mirror in app/", "promote", "app/")

		r.Target.Store(inprocess.Keys{"app/own": ""})
		before := r.Target.Records("app/")["app/a"].Version
		r.Mirror(0, "Keys: 2", "-once", "app/")
		if after := r.Target.Records("app/")["app/a"].Version; after != before {
			t.Errorf("an equal key has got the version %v in place of %v", after, before)
		}
		r.Target.Expect(1, "is a mirror of the target", "mirror", "-gateway", r.Source.URL, "-from", r.Target.URL, "-replace",
			"-yes", "app/")
		r.Mirror(1, "is a mirror of app/, and not of other/", "other/", "app/")
		r.Mirror(1, "and not of app/ -exclude b", "-exclude", "b", "app/")
	})
}

// A script empties the target's folder, and starts a mirror in the same second.
func TestANewMirrorBlamesNobodyForAnEarlierDeletion(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		source := inprocess.Keys{"app/a": "1"}
		r.Source.Store(source)
		r.Target.Expect(0, "", "put", "app/a", "2")
		time.Sleep(time.Until(time.Now().Add(time.Minute).Truncate(time.Second)) + time.Millisecond)
		r.Target.Expect(0, "", "rm", "app/a")
		status, _, said := r.Target.Ringkv("mirror", "-from", r.Source.URL, "-q", "-replace", "app/")
		if status != 0 || said != "" {
			t.Errorf("the mirror exits with %d, and says %q", status, said)
		}
		r.Target.ExpectKeys("", source)
	})
}

func TestMirrorReplaceNamesItsLossesAndAsks(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		source := inprocess.Keys{"app/changed": "1", "app/new": "1", "app/same": "1"}
		own := inprocess.Keys{"app/changed": "2", "app/own\x1b": "2", "app/same": "1"}
		r.Source.Store(source)
		clitest.PipeIn(t, `{"key":"app/changed","value":"2"}`+"\n"+`{"key":"app/own\u001b","value":"2"}`+"\n"+
			`{"key":"app/same","value":"1"}`+"\n")
		r.Target.Expect(0, "3 keys stored", "import")
		time.Sleep(time.Second) // of the fake clock, for the gateway's note of the author
		out := r.Mirror(0, "2 keys", "-replace", "-dry-run", "-yes", "app/")
		if rows := strings.Split(out, "\n"); len(rows) != 3 || !strings.HasPrefix(rows[0], "app/changed\tchange\t") ||
			!strings.HasPrefix(rows[1], `"app/own\x1b"`+"\tdelete\t") || strings.Count(out, "\tby ") != 2 {
			t.Errorf("the plan is %q", out)
		}
		r.Mirror(1, "Add -yes", "-replace", "app/")
		r.Target.ExpectKeys("", own)
		r.Target.Expect(1, "there is no mirror", "promote", "-all")

		r.Mirror(0, `{"planned":2,"changed":2,`, "-replace", "-yes", "-json", "app/")
		r.Target.ExpectKeys("", source)
	})
}

func TestMirrorReplaceYieldsToALaterPromote(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "1"})
		r.Mirror(0, "up to date", "-once", "app/")
		r.Source.Store(inprocess.Keys{"app/a": "2"})
		r.Source.CutLink()
		replace := r.StartMirror("-replace", "-yes", "app/")
		r.AwaitHint("trying again")
		r.Target.Expect(0, "is promoted", "promote", "app/")
		r.Source.HealLink()
		replace.ExpectEnd("app/ is promoted")
		r.Target.ExpectKeys("app/", inprocess.Keys{"app/a": "1"})
	})
}

func TestAMirrorStopsAtAnotherWriter(t *testing.T) {
	for name, test := range map[string]struct{ target, source inprocess.Keys }{
		"a new key":                     {target: inprocess.Keys{"app/own": "1"}},
		"a deletion":                    {target: inprocess.Keys{"app/a": ""}},
		"a key that the source changes": {inprocess.Keys{"app/a": "own"}, inprocess.Keys{"app/a": "2", "app/b": "2"}},
	} {
		t.Run(name, func(t *testing.T) {
			clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
				r.Source.Store(inprocess.Keys{"app/a": "1", "app/b": "1"})
				service := r.StartMirror("app/")
				r.AwaitEqual("app/")
				r.Target.Store(test.target)
				want, began := r.Target.Keys("app/"), time.Now()
				r.Source.Store(test.source)
				service.ExpectEnd("somebody else has changed app/")
				if took := time.Since(began); took > 16*time.Second {
					t.Errorf("the mirror has stopped after %v", took)
				}
				r.Mirror(1, "somebody else has changed app/", "-once", "app/")
				r.Target.ExpectKeys("app/", want)
			})
		})
	}
}

func TestAMirrorErasesNothingForAWrongSource(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		keys := inprocess.Keys{"app/a": "1", "app/b": "1"}
		r.Source.Store(keys)
		r.Mirror(0, "up to date", "-once", "app/")

		rebuilt := r.AddRegion(9002, clitest.OneNode)
		r.Mirror(1, "it was rebuilt, or -from is wrong", "-from", rebuilt.URL, "app/")
		rebuilt.Store(inprocess.Keys{"app/a": "2"})
		r.Mirror(1, "it was rebuilt, or -from is wrong", "-from", rebuilt.URL, "-max-delete", "100", "app/")

		r.Source.Store(inprocess.Keys{"app/a": ""})
		r.Source.SetInterceptor(rewriting(`,"cluster":`, `,"filtered":true,"cluster":`))
		r.Mirror(1, "the source: the token can't read all keys of app/", "-max-delete", "100", "app/")

		r.Source.Store(inprocess.Keys{"app/b": ""})
		r.Source.SetInterceptor(withoutHistory)
		r.Mirror(1, "the source has no key in app/ any more", "app/")

		r.Source.SetInterceptor(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			w.Header().Set("Content-Type", "application/x-ndjson")
			_, _ = fmt.Fprintln(w, `{"reset":true}`)
		})
		r.Mirror(1, "the response breaks off", "-once", "-max-delete", "100", "app/")
		r.Target.ExpectKeys("app/", keys)

		r.Source.SetInterceptor(withoutHistory)
		r.Mirror(0, "Keys: 0", "-once", "-max-delete", "100", "app/")
	})
}

func TestAnEmptyAnswerErasesNoKeysWithATTL(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Put("/kv/app/lasting?ttl=24h", "", []byte("1"))
		r.Source.Put("/kv/brief/a?ttl=30s", "", []byte("1"))
		r.Mirror(0, "up to date", "-once", "app/")
		r.Mirror(0, "up to date", "-once", "brief/")
		r.Source.Store(inprocess.Keys{"app/lasting": "", "brief/a": ""})
		r.Source.SetInterceptor(withoutHistory)
		r.Mirror(1, "the source has no key in app/ any more", "-once", "app/")
		r.Mirror(0, "Keys: 0", "-once", "brief/")
		r.Target.ExpectKeys("", inprocess.Keys{"app/lasting": "1"})
	})
}

func TestAFailbackSparesWhatWasNeverMirrored(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		unmirrored := inprocess.Keys{"app/a": "1", "app/private/key": "1", "other/key": "1"}
		r.Source.Store(unmirrored)
		r.Mirror(0, "up to date", "-once", "-exclude", "private/", "app/")
		r.Target.Expect(0, "is promoted", "promote", "app/")
		r.Source.Store(inprocess.Keys{"app/late": "1"})
		back := []string{"mirror", "-gateway", r.Source.URL, "-from", r.Target.URL, "-replace", "-yes"}
		r.Target.Expect(1, "the only copy of app/private/key", append(back, "app/")...)
		r.Target.Expect(1, "the only copy of other/key", append(back, "-exclude", "app/private/", "-all")...)
		r.Target.Store(inprocess.Keys{"app/private/key": "the target's own"})
		r.Target.Expect(1, "the only copy of app/private/key", append(back, "app/")...)
		r.Target.Expect(0, "app/late", append(back, "-exclude", "private/", "app/")...)
		r.Source.ExpectKeys("", unmirrored)

		// The source's promoted checkpoint of app/ doesn't hold up the rehearsals of a later mirror of all keys.
		r.Target.Expect(0, "is promoted", "promote", "-gateway", r.Source.URL, "app/")
		r.Target.Store(inprocess.Keys{"app/private/key": ""})
		r.Mirror(0, "up to date", "-replace", "-all")
		r.Target.Expect(0, "is promoted", "promote", "-all")
		r.Source.Store(inprocess.Keys{"other/key": ""})
		r.Mirror(0, "other/key", "-replace", "-yes", "-all")

		// The target's checkpoint of all keys doesn't vouch for a key that it has got since, and has never sent back.
		r.Target.Expect(0, "is promoted", "promote", "-all")
		r.Target.Store(inprocess.Keys{"app/private/new": "1"})
		time.Sleep(time.Minute)
		r.Target.Expect(0, "up to date", append(back, "-exclude", "private/", "app/")...)
		r.Target.Expect(0, "is promoted", "promote", "-gateway", r.Source.URL, "app/")
		r.Mirror(1, "the only copy of app/private/new", "-replace", "-yes", "app/")
	})
}

func TestPromoteSaysThatSomebodyHasChangedTheCopy(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "1", "app/b": "1", "web/a": "1"})
		r.Mirror(0, "up to date", "-once", "app/")
		r.Mirror(0, "up to date", "-once", "-exclude", "own", "web/")
		r.Target.Store(inprocess.Keys{"app/a": "", "web/own": "1"})
		status, out, said := r.Target.Ringkv("promote", "-all")
		said += out
		if status != 0 || strings.Count(said, "somebody else has changed") != 1 ||
			!strings.Contains(said, "app/ is promoted, and had all") || !strings.Contains(said, "web/ is promoted, and has all") {
			t.Errorf("promote ends with %d: %s", status, said)
		}
	})
}

func TestPromoteAdvisesNoUndoOfExcludedKeys(t *testing.T) {
	small := clitest.OneNode
	small.GatewayArgs = []string{"-max-value", "64KiB"}
	clitest.WithRegionsOf(t, clitest.OneNode, small, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "1"})
		r.Mirror(0, "up to date", "-once", "-exclude", "own/", "app/")
		r.Source.Store(inprocess.NumberedKeys("app/extra/", 10, strings.Repeat("2", 15_000)))
		r.Target.SetInterceptor(afterOneStep(t))
		r.Mirror(1, "bad_request", "-exclude", "own/", "app/")
		r.Target.SetInterceptor(nil)
		r.Target.Expect(1, "Spare those that the mirror has excluded: own/", "promote", "app/")
	})
}

func TestAMirrorOutlastsTheErrorsOfAProxy(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "0"})
		r.Mirror(0, "up to date", "-once", "app/")
		for _, status := range []int{404, 408, 429, 500, 522} {
			r.Source.Store(inprocess.Keys{"app/a": fmt.Sprint(status)})
			r.Source.SetInterceptor(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { w.WriteHeader(status) })
			service := r.StartMirror("app/")
			r.AwaitHint("trying again")
			r.Source.SetInterceptor(nil)
			r.AwaitEqual("app/")
			service.Stop()
		}
	})
}

func TestAMirrorStopsAtAMassDeletion(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		for i := range 10 {
			r.Source.Store(inprocess.NumberedKeys(fmt.Sprint("app/", i, "/"), 10, "v"))
		}
		deleteTen := func(folders ...int) {
			for _, i := range folders {
				r.Source.Store(inprocess.NumberedKeys(fmt.Sprint("app/", i, "/"), 10, ""))
				time.Sleep(5 * time.Second)
			}
		}
		service := r.StartMirror("app/")
		r.AwaitEqual("app/")
		deleteTen(0, 1)
		time.Sleep(100 * time.Second) // these no longer count, and the next ones lie on both sides of a full minute
		deleteTen(2, 3, 4, 5)
		r.AwaitEqual("app/")
		half := r.Target.Keys("app/")
		deleteTen(6)
		service.ExpectEnd("has lost 50 of the 80 keys")

		time.Sleep(2 * time.Minute)
		r.Mirror(1, "has lost 50 of the 80 keys", "app/") // a service manager restarts it
		r.Target.ExpectKeys("app/", half)

		r.Mirror(0, "Keys: 30", "-once", "-max-delete", "100", "app/")
		deleteTen(7)
		r.Mirror(0, "Keys: 20", "-once", "app/")
	})
}

func TestAMirrorDeletesAFewKeys(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.NumberedKeys("app/", 9, "v"))
		r.StartMirror("app/")
		r.AwaitEqual("app/")
		r.Source.Store(inprocess.NumberedKeys("app/", 9, ""))
		r.AwaitEqual("app/")
	})
}

func TestMirrorsDoNotOverlap(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "1", "app/db/b": "1", "app/web/c": "1"})
		r.Mirror(0, "up to date", "-once", "app/db/")
		r.Mirror(1, "overlaps the mirror in app/db/", "app/")
		r.Mirror(1, "overlaps the mirror in app/db/", "-replace", "-yes", "-all")
		r.Mirror(0, "up to date", "-once", "-exclude", "db/", "app/")
		r.Mirror(1, "overlaps the mirror in app/", "app/web/")
		r.Target.Expect(1, "run ringkv promote app/", "promote", "app/web/")

		r.Target.Expect(0, "app/db/ is promoted", "promote", "app/db/")
		r.Mirror(0, "up to date", "-once", "-exclude", "db/", "app/")
		r.Target.Expect(0, "app/ is promoted", "promote", "app/")
		r.Mirror(1, "which is promoted", "app/web/")
		r.Mirror(0, "up to date", "-replace", "app/")
		r.Target.Expect(1, "run ringkv promote app/", "promote", "app/db/")
	})
}

func TestAMirrorEndsAtARefusal(t *testing.T) {
	source := clitest.OneNode
	source.GatewayArgs = []string{"-folder-cache", "1MiB", "-from-consul", "old/"}
	clitest.WithRegionsOf(t, source, clitest.OneNode, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.NumberedKeys("large/", 40, strings.Repeat("v", 20_000)))
		r.Mirror(0, "Keys: 40", "-once", "large/")
		r.Mirror(1, "ringkv adopt", "old/")
		r.Source.Store(inprocess.Keys{"app/a": "1"})
		r.Target.Store(inprocess.Keys{"app/a": "1"})
		r.Target.Expect(1, "in Consul", "mirror", "-gateway", r.Source.URL, "-from", r.Target.URL, "app/", "old/")
		r.Mirror(1, "is no gateway of ringkv, but perhaps a Consul agent, or a proxy without a healthy gateway: check the "+
			"proxy's gateways, or name a gateway with -from", "-from", r.Target.Listen(9002, http.NotFoundHandler()), "app/")

		r.Target.SetInterceptor(refusing("/mirrors", http.StatusNotFound, "not_found"))
		r.Mirror(1, "keeps no mirrors", "app/")
		r.Target.Expect(1, "keeps no mirrors", "promote", "app/")
		r.Target.Expect(0, "", "status")
		r.Target.SetInterceptor(refusing("/mirrors/", http.StatusNotImplemented, "not_supported"))
		r.Mirror(1, "not_supported", "app/")
		r.Target.SetInterceptor(nil)

		r.Mirror(0, "up to date", "-once", "app/")
		later := r.Target.Checkpoint("app/")
		later.Format++
		value, err := json.Marshal(later)
		if err != nil {
			t.Fatal(err)
		}
		r.Target.Send(http.MethodPost, "/mirrors/app/", "application/json",
			changeset.Encode([]changeset.Change{{Key: checkpoint.Key("app/"), Version: later.Version, Value: value}}))
		r.Mirror(1, "upgrade this program", "-replace", "-yes", "app/")
		r.Target.Expect(1, "upgrade this program", "promote", "app/")
	})
}

// afterOneStep returns an interceptor that refuses all steps with keys but the first.
func afterOneStep(t *testing.T) clitest.Interceptor {
	var steps atomic.Int32
	return func(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
		if len(changesOf(t, r)) > 1 && steps.Add(1) > 1 {
			clitest.Refuse(w, http.StatusBadRequest, "bad_request")
		} else {
			gateway.ServeHTTP(w, r)
		}
	}
}

func TestPromoteBetweenTheStepsOfABatch(t *testing.T) {
	small := clitest.OneNode
	small.GatewayArgs = []string{"-max-value", "64KiB"}
	clitest.WithRegionsOf(t, clitest.OneNode, small, func(t *testing.T, r *clitest.Regions) {
		time.Sleep(30 * time.Second) // the history begins some seconds after a cluster's start
		complete := inprocess.NumberedKeys("app/", 10, strings.Repeat("1", 15_000))
		r.Source.Store(complete)
		r.Target.SetInterceptor(afterOneStep(t))
		r.Mirror(1, "bad_request", "app/")
		r.Target.Expect(0, "the first copy has 2 keys so far", "status")
		r.Target.Expect(0, `"time":null,"lag_seconds":null,"partial":true`, "status", "-json")
		r.Target.Expect(1, "its first copy never ended", "promote", "app/")
		r.Target.SetInterceptor(nil)
		r.Mirror(0, "Keys: 10", "-replace", "app/")

		// The source takes back a change of which the target has a part.
		extra := inprocess.NumberedKeys("app/extra/", 10, strings.Repeat("2", 15_000))
		r.Source.Store(extra)
		r.Target.SetInterceptor(afterOneStep(t))
		r.Mirror(1, "bad_request", "app/")
		r.Source.Store(inprocess.NumberedKeys("app/extra/", 10, ""))
		r.Target.SetInterceptor(nil)
		r.Mirror(0, "Keys: 10", "-once", "app/")

		r.Source.Store(extra)
		for range 2 {
			r.Target.SetInterceptor(afterOneStep(t))
			r.Mirror(1, "bad_request", "app/")
		}
		r.Target.SetInterceptor(nil)
		r.Target.Expect(0, "in the middle of a large change", "status")
		status, _, said := r.Target.Ringkv("promote", "app/")
		_, undo, found := strings.Cut(said, "before clients write: ringkv ")
		if status != 1 || !found {
			t.Fatalf("promote ends with %d: %s", status, said)
		}
		r.Target.Expect(0, "4 of 4", append(strings.Fields(undo), "-yes")...)
		r.Target.ExpectKeys("app/", complete)
	})
}

func TestPromoteWithATokenThatHidesMirrors(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "1", "web/a": "1"})
		r.Mirror(0, "up to date", "-once", "app/")
		r.Mirror(0, "up to date", "-once", "web/")
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Path != "/mirrors" {
				gateway.ServeHTTP(w, req)
				return
			}
			visible := []checkpoint.Checkpoint{r.Target.Checkpoint("app/")}
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(checkpoint.List{Mirrors: visible, Filtered: true})
		})
		r.Target.Expect(1, "that the token may read", "promote", "web/")
		if out := r.Target.Expect(1, "can't see all mirrors", "promote", "-all"); !strings.Contains(out, "app/ is promoted") {
			t.Errorf("promote -all prints %q", out)
		}
		r.Target.Expect(0, "app/ was already promoted", "promote", "app/")
	})
}

func TestPromoteAfterALostResponseAndALateStep(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "1"})
		service := r.StartMirror("app/")
		r.AwaitEqual("app/")
		var attempts atomic.Int32
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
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
		out := r.Target.Expect(0, "app/ is promoted", "promote", "app/")
		last := r.Target.Checkpoint("app/")
		if !last.Promoted || !last.Time.After(began) || !strings.Contains(out, utcTime(last.Time)) {
			t.Errorf("promote prints %q, and leaves %+v", out, last)
		}
		service.ExpectEnd("app/ is promoted")
	})
}

func TestPromoteOfAMirrorThatIsAlwaysQuicker(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "1"})
		service := r.StartMirror("app/")
		r.AwaitEqual("app/")
		far := clitest.NewLink(r.Target.Cluster, 9002, r.Target.Cluster)
		far.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			r.Source.Put("/kv/app/a", "", fmt.Append(nil, time.Now()))
			time.Sleep(time.Second)
			gateway.ServeHTTP(w, req)
		})
		r.Target.Expect(1, "Stop the source's writers or the ringkv mirror process", "promote", "-gateway", far.URL, "app/")
		service.Stop()
		r.Target.Expect(0, "app/ is promoted", "promote", "-gateway", far.URL, "app/")
	})
}

// The target sends no digest to a token that may only read, which must not pass for a change by somebody else.
func TestAMirrorWhoseTokenMayOnlyReadTheCopy(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "1"})
		r.Mirror(0, "up to date", "-once", "app/")
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Path != "/mirrors" {
				gateway.ServeHTTP(w, req)
				return
			}
			visible := r.Target.Checkpoint("app/")
			visible.Digest = 0
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(checkpoint.List{Cluster: "target", Mirrors: []checkpoint.Checkpoint{visible}})
		})
		r.Mirror(1, "token may not write app/", "-once", "app/")
	})
}
