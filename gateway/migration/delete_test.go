package migration

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
)

// A fixedResponse is a Consul that responds to every request in the same way.
type fixedResponse struct {
	status int
	body   string
}

func (f fixedResponse) Send(*http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.WriteHeader(f.status)
	_, err := w.WriteString(f.body)
	return w.Result(), err
}

func TestADeletionThatConsulMayHaveCommittedHasAnUnknownOutcome(t *testing.T) {
	view := ownership.NewView(new(ownership.Table), ownership.Flags{FromConsul: []string{"app/"}})
	for response, isUnknown := range map[fixedResponse]bool{
		{http.StatusInternalServerError, "leadership lost while committing log"}: true,
		{http.StatusOK, `{"Results":`}:                                           true,
		{http.StatusForbidden, "Permission denied"}:                              false,
	} {
		agent := consulapi.AgentFor(response, httptest.NewRequest(http.MethodDelete, "/v1/kv/app?recurse", nil))
		if err := deleteInConsul(t.Context(), agent, view, "app"); err == nil || httpapi.ProblemOf(err).Unknown != isUnknown {
			t.Errorf("after %v, the error is %#v. Want an unknown outcome: %v", response, err, isUnknown)
		}
	}
}
