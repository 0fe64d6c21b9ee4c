package main

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// copyNumbered sets n keys of a subfolder of app/ in the source, and waits for the mirror. The empty value deletes them.
func (r *regions) copyNumbered(subfolder string, n int, value string) {
	r.t.Helper()
	r.source.store(inprocess.NumberedKeys("app/"+subfolder, n, value))
	r.awaitEqual("app/")
}

func TestAMirrorOfAQueue(t *testing.T) {
	tier.CI(t)
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/setting": "1"})
		service := r.startMirror("app/")
		r.awaitEqual("app/")
		for i := range 100 {
			r.copyNumbered(fmt.Sprint(i%7, "/"), 12, "job")
			r.copyNumbered(fmt.Sprint(i%7, "/"), 12, "")
		}
		r.copyNumbered("few/", 3, "job")
		service.stop()

		service = r.startMirror("app/") // the jobs that have gone don't count after a restart either
		r.copyNumbered("few/", 3, "")
		r.copyNumbered("last/", 12, "job")
		r.source.cut()
		r.source.store(inprocess.NumberedKeys("app/last/", 12, ""))
		r.source.setInterceptor(withoutHistory)
		r.source.heal()
		r.awaitEqual("app/")
		service.stop()
	})
}

func TestAMirrorFollowsARename(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.NumberedKeys("app/blue/", 20, "v"))
		r.startMirror("app/")
		r.awaitEqual("app/")
		r.copyNumbered("green/", 20, "v")
		r.copyNumbered("blue/", 20, "")
	})
}

func TestNoRestartOfAMirrorErasesOldKeys(t *testing.T) {
	tier.CI(t)
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.NumberedKeys("app/old/", 100, "1"))
		service := r.startMirror("app/")
		r.awaitEqual("app/")
		r.copyNumbered("old/", 100, "2") // a change makes no key young
		r.copyNumbered("jobs/", 300, "job")
		want := r.target.keys("app/")
		r.target.expect(0, "", "rm", "-gateway", r.source.url, "-r", "-yes", "app/")
		service.expectEnd("The mirror of a queue should always have -max-delete 100")
		for i := range 10 {
			r.source.store(inprocess.NumberedKeys(fmt.Sprint("app/new/", i, "/"), 30, "v"))
			time.Sleep(20 * time.Second)
			r.mirror(1, "the source has lost", "app/")
		}
		r.target.expectKeys("app/", want)
		r.target.expect(0, "has stopped at a mass deletion in the source:", "status")

		r.source.store(want)
		r.startMirror("app/")
		r.awaitEqual("app/")
		r.target.expectNoMirrorTodo()
	})
}

func TestASlowStartOfAMirrorErasesNoFurtherKeys(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.NumberedKeys("app/", 100, "v"))
		service := r.startMirror("app/")
		r.awaitEqual("app/")
		r.copyNumbered("", 45, "")
		r.source.store(inprocess.NumberedKeys("app/", 60, ""))
		service.expectEnd("has lost 60 of the 100 keys")
		r.source.cut()
		service = r.startMirror("app/")
		time.Sleep(90 * time.Second)
		r.source.heal()
		service.expectEnd("has lost 60 of the 100 keys")
		r.target.expect(0, "after the copy had lost 45 keys", "promote", "app/")

		r.source.cut()
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Path != "/mirrors" && req.URL.Path != "/status" {
				t.Errorf("a restart after promote sends %s %s", req.Method, req.URL)
			}
			gateway.ServeHTTP(w, req)
		})
		r.mirror(1, "app/ is promoted", "app/")
	})
}

func TestAWipedSourceErasesNoYoungKeys(t *testing.T) {
	for text, written := range map[string]inprocess.Keys{"has no key": {}, "has lost": {"app/new": "1"}} {
		t.Run(text, func(t *testing.T) {
			withRegions(t, func(t *testing.T, r *regions) {
				r.source.store(inprocess.Keys{"app/first": "1"})
				service := r.startMirror("app/")
				r.awaitEqual("app/")
				r.source.store(inprocess.Keys{"app/first": ""})
				r.copyNumbered("", 100, "v")
				r.source.cut()
				r.source.store(inprocess.NumberedKeys("app/", 100, ""))
				r.source.store(written)
				r.source.setInterceptor(withoutHistory)
				r.source.heal()
				service.expectEnd(text)
				r.mirror(1, text, "app/")
				r.target.expectKeys("app/", inprocess.NumberedKeys("app/", 100, "v"))
			})
		})
	}
}

func TestAWriteToAWipedSourceErasesNoSmallCopy(t *testing.T) {
	for _, c := range []struct{ query, written string }{{"", "app/new"}, {"", "app/a"}, {"?ttl=24h", "app/new"}} {
		t.Run(c.written+c.query, func(t *testing.T) {
			withRegions(t, func(t *testing.T, r *regions) {
				keys := inprocess.Keys{"app/a": "1", "app/b": "1"}
				for key, value := range keys {
					r.source.put("/kv/"+key+c.query, "", []byte(value))
				}
				r.mirror(0, "Keys: 2", "-once", "app/")
				r.source.store(inprocess.Keys{"app/a": "", "app/b": ""})
				r.source.setInterceptor(withoutHistory)
				r.mirror(1, "has no key", "app/")
				r.source.store(inprocess.Keys{c.written: "2"})
				r.mirror(1, "the source has lost", "-once", "app/")
				r.target.expectKeys("app/", keys)
				r.source.store(keys)
				r.mirror(0, "up to date", "-once", "app/")
			})
		})
	}
}

func TestAStoppedMirrorAwaitsTheEndOfARestore(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		keys := inprocess.NumberedKeys("app/", 100, "v")
		r.source.store(keys)
		r.mirror(0, "Keys: 100", "-once", "app/")
		r.source.store(inprocess.NumberedKeys("app/", 100, ""))
		r.mirror(1, "so the mirror stops", "app/")
		r.source.store(inprocess.NumberedKeys("app/", 60, "v"))
		r.mirror(1, "has lost 40 of the 100 keys", "-once", "app/")
		r.target.expectKeys("app/", keys)

		r.source.store(inprocess.NumberedKeys("app/", 97, "v")) // clients have deleted a few keys meanwhile
		r.mirror(0, "Keys: 97", "-once", "app/")

		r.source.store(inprocess.NumberedKeys("app/", 60, ""))
		r.mirror(1, "has lost 60 of the 97 keys", "app/")
		r.mirror(0, "Keys: 37", "-once", "-max-delete", "70", "app/")
	})
}
