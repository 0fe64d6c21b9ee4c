package main

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

// asOldRelease has a gateway report the status of release 0.12, and fails the test at a write.
func asOldRelease(t *testing.T) clitest.Interceptor {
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
	clitest.Serial(t)
	const rejection = "0.12.0-dev+d3cb8ad, which is older than 0.13"
	t.Chdir(t.TempDir())
	clitest.WriteFile(t, "keys", []byte(clitest.ExportLine(1)))
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "1"})
		r.Target.Store(inprocess.Keys{"own/a": "1"})
		place := t.TempDir()
		r.Target.Expect(0, "", "backup", place)

		r.Source.SetInterceptor(asOldRelease(t))
		r.Mirror(1, "the source: the gateway at", "app/")
		r.Target.ExpectKeys("app/", inprocess.Keys{})
		r.Source.SetInterceptor(nil)

		r.Target.SetInterceptor(asOldRelease(t))
		for _, command := range []string{"put own/a 2", "rm own/a", "rm -r -yes own/", "cp own/a b", "mv -r -yes own/ b/",
			"apply -yes . own/", "undo -yes -to 1s own/", "erase -yes own/a", "import keys", "backup " + place,
			"restore " + place, "adopt -yes own/", "release -yes own/", "finish -yes own/", "promote own/",
			"mirror -from " + r.Source.URL + " app/"} {
			status, out, errs := r.Target.Ringkv(strings.Fields(command)...)
			if status != 1 || strings.Count(errs, rejection) != 1 {
				t.Errorf("ringkv %s ends with %d, want 1 and one rejection:\n%s%s", command, status, out, errs)
			}
		}
		r.Target.Expect(0, "1", "get", "own/a")
	})
}
