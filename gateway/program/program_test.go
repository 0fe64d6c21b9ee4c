package program

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"testing"

	"ringkv/gateway/program/settings"
)

// TestAPartThatFailsEndsAll: what began last ends first, and the program says what was wrong.
func TestAPartThatFailsEndsAll(t *testing.T) {
	var ended []string
	broken := errors.New("disk")
	run := func() (err error) {
		p, err := New(t.Context(), settings.Flags{Addr: "127.0.0.1:0", Replicas: 1},
			slog.New(slog.DiscardHandler))
		if err != nil {
			return err
		}
		defer p.End(&err)
		p.AtEnd(func(context.Context) { ended = append(ended, "store") })
		p.Go(func(ctx context.Context) error {
			<-ctx.Done()
			ended = append(ended, "user of the store")
			return nil
		})
		p.Go(func(context.Context) error { return broken })
		p.Serve(t.Context(), http.NotFoundHandler(), 1, nil)
		return nil
	}
	if err := run(); !errors.Is(err, broken) {
		t.Errorf("run = %v, want %v", err, broken)
	}
	if want := []string{"user of the store", "store"}; !slices.Equal(ended, want) {
		t.Errorf("ended: %v, want %v", ended, want)
	}
}
