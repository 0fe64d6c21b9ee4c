package canary

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"ringkv/gateway/handlers/consulapi"
)

// A fixedCatalog gives one response to any request, and keeps the last path.
type fixedCatalog struct {
	status     int
	body, path string
}

func (c *fixedCatalog) Send(r *http.Request) (*http.Response, error) {
	c.path = r.URL.EscapedPath()
	w := httptest.NewRecorder()
	w.WriteHeader(c.status)
	_, err := fmt.Fprint(w, c.body)
	return w.Result(), err
}

func TestOnlyListedMachinesAreNamed(t *testing.T) {
	for _, c := range []struct {
		catalog fixedCatalog
		want    []string
		fails   bool
	}{
		{fixedCatalog{status: 200, body: `[{"Node":"A"},{"Node":"c"},{"Node":"unreached"}]`}, []string{"C", "a"}, false},
		{fixedCatalog{status: 403, body: "Permission denied"}, nil, false},
		{fixedCatalog{status: 500, body: "No cluster leader"}, nil, true},
	} {
		agent := consulapi.AgentFor(&c.catalog, httptest.NewRequest("GET", "/rollouts?machines", nil))
		got, err := filterByCatalog(t.Context(), agent, "../nodes", []string{"C", "b", "a"})
		if !slices.Equal(got, c.want) || (err != nil) != c.fails {
			t.Errorf("after status %d, the machines are %q, %v; want %q", c.catalog.status, got, err, c.want)
		}
		if want := "/v1/catalog/service/%2E%2E%2Fnodes"; c.catalog.path != want {
			t.Errorf("Consul is asked for %s, want %s", c.catalog.path, want)
		}
	}
}
