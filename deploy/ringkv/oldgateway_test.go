package main

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"ringkv/integration/inprocess"
)

// asOldRelease has a gateway report the status of release 0.12, and fails the test at a write.
func asOldRelease(t *testing.T) interceptor {
	return func(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
		switch {
		case r.URL.Path == "/status":
			w.Header().Set("Content-Type", "application/json")
			_, _ = io.WriteString(w, `{"version":"0.12.0-dev+d3cb8ad","write_quorum":1}`)
		case r.Method == http.MethodGet, r.Method == http.MethodHead:
			gateway.ServeHTTP(w, r)
		default:
			t.Errorf("the old gateway gets %s %s", r.Method, r.URL)
		}
	}
}

func TestEveryWriteRejectsAnOldGateway(t *testing.T) {
	const rejection = "0.12.0-dev+d3cb8ad, which is older than 0.13"
	t.Chdir(t.TempDir())
	writeFile(t, "keys", []byte(line(1)))
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "1"})
		r.target.store(inprocess.Keys{"own/a": "1"})
		place := t.TempDir()
		r.target.expect(0, "", "backup", place)

		r.source.setInterceptor(asOldRelease(t))
		r.mirror(1, "the source: the gateway at", "app/")
		r.target.expectKeys("app/", inprocess.Keys{})
		r.source.setInterceptor(nil)

		r.target.setInterceptor(asOldRelease(t))
		for _, command := range []string{"put own/a 2", "rm own/a", "rm -r -yes own/", "cp own/a b", "mv -r -yes own/ b/",
			"apply -yes . own/", "undo -yes -to 1s own/", "erase -yes own/a", "import keys", "backup " + place,
			"restore " + place, "adopt -yes own/", "release -yes own/", "finish -yes own/", "promote own/",
			"mirror -from " + r.source.url + " app/"} {
			status, out, errs := r.target.ringkv(strings.Fields(command)...)
			if status != 1 || strings.Count(errs, rejection) != 1 {
				t.Errorf("ringkv %s ends with %d, want 1 and one rejection:\n%s%s", command, status, out, errs)
			}
		}
		r.target.expect(0, "1", "get", "own/a")
	})
}
