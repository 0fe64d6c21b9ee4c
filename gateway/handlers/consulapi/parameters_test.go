package consulapi

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

// A queryRecorder is a Sender that keeps the query of the last request.
type queryRecorder struct{ query string }

func (q *queryRecorder) Send(r *http.Request) (*http.Response, error) {
	q.query = r.URL.RawQuery
	return httptest.NewRecorder().Result(), nil
}

func TestAnAgentSendsOnlySafeParameters(t *testing.T) {
	consul := &queryRecorder{}
	r := httptest.NewRequest("GET", "/v1/kv/app/?keys&seperator=-&dc=dc2&token=app&filter=a&node-meta=b&new", nil)
	list, err := AgentFor(consul, r).List(t.Context(), "app/", r.URL.Query())
	if err != nil {
		t.Fatal(err)
	}
	list.Close()
	if want := "dc=dc2&keys=&seperator=-&via=ringkv"; consul.query != want {
		t.Errorf("Consul gets ?%s, want ?%s", consul.query, want)
	}
}
