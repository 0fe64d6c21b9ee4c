package program

import (
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
)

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
			consul, err := api.NewClient(api.DefaultConfig()) // the source doesn't run, and so sends no request
			if err != nil {
				t.Fatal(err)
			}
			source, err := membership.FromConsul(consul, membership.Options{Service: "s", Replicas: 1, Log: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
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
