package httpapi

import (
	"context"
	"fmt"
	"testing"

	"ringkv/gateway/core/lockholders"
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
