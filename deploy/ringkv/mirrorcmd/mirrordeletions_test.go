package mirrorcmd

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

// copyNumbered sets n keys of a subfolder of app/ in the source, and waits for the mirror. The empty value deletes them.
func copyNumbered(r *clitest.Regions, subfolder string, n int, value string) {
	r.T.Helper()
	r.Source.Store(inprocess.NumberedKeys("app/"+subfolder, n, value))
	r.AwaitEqual("app/")
}

func TestAMirrorOfAQueue(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/setting": "1"})
		service := r.StartMirror("app/")
		r.AwaitEqual("app/")
		for i := range 100 {
			copyNumbered(r, fmt.Sprint(i%7, "/"), 12, "job")
			copyNumbered(r, fmt.Sprint(i%7, "/"), 12, "")
		}
		copyNumbered(r, "few/", 3, "job")
		service.Stop()

		service = r.StartMirror("app/") // the jobs that have gone don't count after a restart either
		copyNumbered(r, "few/", 3, "")
		copyNumbered(r, "last/", 12, "job")
		r.Source.CutLink()
		r.Source.Store(inprocess.NumberedKeys("app/last/", 12, ""))
		r.Source.SetInterceptor(withoutHistory)
		r.Source.HealLink()
		r.AwaitEqual("app/")
		service.Stop()
	})
}

func TestAMirrorFollowsARename(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.NumberedKeys("app/blue/", 20, "v"))
		r.StartMirror("app/")
		r.AwaitEqual("app/")
		copyNumbered(r, "green/", 20, "v")
		copyNumbered(r, "blue/", 20, "")
	})
}

func TestNoRestartOfAMirrorErasesOldKeys(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.NumberedKeys("app/old/", 100, "1"))
		service := r.StartMirror("app/")
		r.AwaitEqual("app/")
		copyNumbered(r, "old/", 100, "2") // a change makes no key young
		copyNumbered(r, "jobs/", 300, "job")
		want := r.Target.Keys("app/")
		r.Target.Expect(0, "", "rm", "-gateway", r.Source.URL, "-r", "-yes", "app/")
		service.ExpectEnd("The mirror of a queue should always have -max-delete 100")
		for i := range 10 {
			r.Source.Store(inprocess.NumberedKeys(fmt.Sprint("app/new/", i, "/"), 30, "v"))
			time.Sleep(20 * time.Second)
			r.Mirror(1, "the source has lost", "app/")
		}
		r.Target.ExpectKeys("app/", want)
		r.Target.Expect(0, "has stopped at a mass deletion in the source:", "status")

		r.Source.Store(want)
		r.StartMirror("app/")
		r.AwaitEqual("app/")
		expectNoMirrorTodo(r.Target)
	})
}

func TestASlowStartOfAMirrorErasesNoFurtherKeys(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.NumberedKeys("app/", 100, "v"))
		service := r.StartMirror("app/")
		r.AwaitEqual("app/")
		copyNumbered(r, "", 45, "")
		r.Source.Store(inprocess.NumberedKeys("app/", 60, ""))
		service.ExpectEnd("has lost 60 of the 100 keys")
		r.Source.CutLink()
		service = r.StartMirror("app/")
		time.Sleep(90 * time.Second)
		r.Source.HealLink()
		service.ExpectEnd("has lost 60 of the 100 keys")
		r.Target.Expect(0, "after the copy had lost 45 keys", "promote", "app/")

		r.Source.CutLink()
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Path != "/mirrors" && req.URL.Path != "/status" {
				t.Errorf("a restart after promote sends %s %s", req.Method, req.URL)
			}
			gateway.ServeHTTP(w, req)
		})
		r.Mirror(1, "app/ is promoted", "app/")
	})
}

func TestAWipedSourceErasesNoYoungKeys(t *testing.T) {
	for text, written := range map[string]inprocess.Keys{"has no key": {}, "has lost": {"app/new": "1"}} {
		t.Run(text, func(t *testing.T) {
			clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
				r.Source.Store(inprocess.Keys{"app/first": "1"})
				service := r.StartMirror("app/")
				r.AwaitEqual("app/")
				r.Source.Store(inprocess.Keys{"app/first": ""})
				copyNumbered(r, "", 100, "v")
				r.Source.CutLink()
				r.Source.Store(inprocess.NumberedKeys("app/", 100, ""))
				r.Source.Store(written)
				r.Source.SetInterceptor(withoutHistory)
				r.Source.HealLink()
				service.ExpectEnd(text)
				r.Mirror(1, text, "app/")
				r.Target.ExpectKeys("app/", inprocess.NumberedKeys("app/", 100, "v"))
			})
		})
	}
}

func TestAWriteToAWipedSourceErasesNoSmallCopy(t *testing.T) {
	for _, c := range []struct{ query, written string }{{"", "app/new"}, {"", "app/a"}, {"?ttl=24h", "app/new"}} {
		t.Run(c.written+c.query, func(t *testing.T) {
			clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
				keys := inprocess.Keys{"app/a": "1", "app/b": "1"}
				for key, value := range keys {
					r.Source.Put("/kv/"+key+c.query, "", []byte(value))
				}
				r.Mirror(0, "Keys: 2", "-once", "app/")
				r.Source.Store(inprocess.Keys{"app/a": "", "app/b": ""})
				r.Source.SetInterceptor(withoutHistory)
				r.Mirror(1, "has no key", "app/")
				r.Source.Store(inprocess.Keys{c.written: "2"})
				r.Mirror(1, "the source has lost", "-once", "app/")
				r.Target.ExpectKeys("app/", keys)
				r.Source.Store(keys)
				r.Mirror(0, "up to date", "-once", "app/")
			})
		})
	}
}

func TestAStoppedMirrorAwaitsTheEndOfARestore(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		keys := inprocess.NumberedKeys("app/", 100, "v")
		r.Source.Store(keys)
		r.Mirror(0, "Keys: 100", "-once", "app/")
		r.Source.Store(inprocess.NumberedKeys("app/", 100, ""))
		r.Mirror(1, "so the mirror stops", "app/")
		r.Source.Store(inprocess.NumberedKeys("app/", 60, "v"))
		r.Mirror(1, "has lost 40 of the 100 keys", "-once", "app/")
		r.Target.ExpectKeys("app/", keys)

		r.Source.Store(inprocess.NumberedKeys("app/", 97, "v")) // clients have deleted a few keys meanwhile
		r.Mirror(0, "Keys: 97", "-once", "app/")

		r.Source.Store(inprocess.NumberedKeys("app/", 60, ""))
		r.Mirror(1, "has lost 60 of the 97 keys", "app/")
		r.Mirror(0, "Keys: 37", "-once", "-max-delete", "70", "app/")
	})
}
