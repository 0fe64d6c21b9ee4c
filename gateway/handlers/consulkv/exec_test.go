package consulkv

import (
	"net/http"
	"testing"
)

func TestOnlyTheJobOfConsulExecIsRejected(t *testing.T) {
	const job = `{"Command":"touch /tmp/ran","Wait":2000000000}`
	g, _ := newLockGateways(t)
	g.expect("PUT", "/v1/kv/_rexec/a/job?acquire=a", "", http.StatusNotImplemented, "add _rexec/ to -from-consul")
	g.expect("PUT", "/v1/kv/ops/exec/a/job?acquire=a", job, http.StatusNotImplemented, "add ops/exec/ to -from-consul")
	if g.Held("_rexec/a/job").Exists() {
		t.Error("the rejected job is stored")
	}
	for _, c := range []struct{ target, value string }{
		{"_rexec/a/job", job},
		{"_rexec/leader?acquire=a", job},
		{"_rexec/b/job?acquire=a", job},
		{"workers/a/job?acquire=a", "backup"},
		{"workers/a/job?acquire=a", `{"Command":"backup"}`},
		{"workers/a/job?acquire=a", `{"Wait":1}`},
		{"workers/a/job?acquire=a", `{"Command":"backup","Wait":1,"Queue":"nightly"}`},
	} {
		g.expect("PUT", "/v1/kv/"+c.target, c.value, http.StatusOK, "true")
	}
	g.expect("GET", "/v1/kv/_rexec/a/job?raw", "", http.StatusOK, job)
}
