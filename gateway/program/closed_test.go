package program

import (
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/consul/api"
	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/formats/rebuild"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
)

// idleSource returns a source that doesn't run, and so sends no request.
func idleSource(t *testing.T) *membership.Source {
	consul, err := api.NewClient(api.DefaultConfig())
	if err != nil {
		t.Fatal(err)
	}
	source, err := membership.FromConsul(consul, membership.Options{Service: "s", Replicas: 1, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return source
}

func TestARestoreBeforeTheFirstPlacementIsAdmitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := idleSource(t)
		router := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
		router.Cluster = Gate{Source: source}
		var admission error
		router.Get("/keys", func(_ http.ResponseWriter, r *http.Request) error {
			admission = checkOpen(r.Context(), source)
			return nil
		})
		time.AfterFunc(firstPlacementWait/2, func() { source.Documents.Publish(&placement.Document{Closed: true}) })
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "http://localhost/keys", nil)
		r.Header.Set(rebuild.RestoreHeader, "true")
		router.ServeHTTP(w, r)
		if w.Code != http.StatusOK || admission != nil || w.Header().Get(rebuild.ClosedHeader) == "" {
			t.Errorf("the request gets %d %v with %v, want admission, and the closed header", w.Code, admission, w.Header())
		}
	})
}

// A request that arrives at a starting program is judged by the first placement, and doesn't pass without one.
func TestARequestBeforeTheFirstPlacement(t *testing.T) {
	for _, c := range []struct {
		first *placement.Document
		want  error
	}{
		{&placement.Document{}, nil},
		{&placement.Document{Closed: true}, httpapi.ErrClosed},
		{nil, errNoPlacement},
		{nil, errNoConsul},
	} {
		synctest.Test(t, func(t *testing.T) {
			source := idleSource(t)
			if c.want != errNoConsul {
				time.AfterFunc(firstPlacementWait/2, func() {
					source.Documents.Touch()
					source.Documents.Publish(c.first)
				})
			}
			if err := checkOpen(t.Context(), source); !errors.Is(err, c.want) {
				t.Errorf("checkOpen with the first placement %+v = %v, want %v", c.first, err, c.want)
			}
		})
	}
}
