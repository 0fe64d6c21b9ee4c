package httpapi

import (
	"context"
	"fmt"
	"net/http"
	"testing"

	"ringkv/gateway/core/lockholders"
	"ringkv/integration/harness/clustertest"
)

func TestProblemBody(t *testing.T) {
	p := BadRequest.WithDetail("a \"b\"\n\b<")
	p.Key, p.Members = `k\`, JSONMember("line", 3)
	const want = `{"success":false,"key":"k\\","error":"bad_request",` +
		`"title":"The request is not valid","status":400,"detail":"a \"b\"\n\u0008<",` +
		`"outcome":"none","retryable":false,"line":3}`
	if got := string(p.body()); got != want {
		t.Errorf("body() = %s, want %s", got, want)
	}
}

func TestAWriteThatWaitsForASessionHasNoEffect(t *testing.T) {
	err := fmt.Errorf("%w: %v", lockholders.ErrSessionUnknown, context.DeadlineExceeded)
	if p := ProblemOf(err); p.Outcome != NotReady || p.Unknown || p.Detail != err.Error() {
		t.Errorf("ProblemOf(%v) = %+v, want not_ready without an effect", err, p)
	}
}

func TestErrorsOfConsulsAPIHaveTheirMembersInHeaders(t *testing.T) {
	for want, p := range map[string]*Problem{
		"overloaded none true":         Overloaded.WithDetail("words"),
		"outcome_unknown unknown true": {Outcome: OutcomeUnknown, Unknown: true},
		"folder_stopped none false":    FolderStopped.WithDetail("words"),
		"bad_request none false":       {Outcome: BadRequest, Status: http.StatusInternalServerError},
	} {
		r := newTestRouter(t, clustertest.NewStore(t), Limits{})
		r.Handle("GET", "/v1/kv/a", func(http.ResponseWriter, *http.Request) error { return p })
		h := do(r, "GET /v1/kv/a", nil).Header()
		if got := h.Get("Ringkv-Error") + " " + h.Get("Ringkv-Outcome") + " " + h.Get("Ringkv-Retryable"); got != want {
			t.Errorf("the headers say %q, want %q", got, want)
		}
	}
}
