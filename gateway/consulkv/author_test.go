package consulkv

import (
	"context"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/record"
)

// authorLog is a Store that logs the holder after each change, and whether the change had an author.
// To it, all sessions but "ended" are alive.
type authorLog struct {
	*fake
	changes []string
}

func (l *authorLog) Change(ctx context.Context, key string, f func(record.Record) *record.Record) (
	before, after record.Record, err error,
) {
	before, after, err = l.fake.Change(ctx, key, f)
	l.changes = append(l.changes, fmt.Sprintf("%q %v", after.Holder(), record.AuthorOf(ctx) != nil))
	return before, after, err
}

func (l *authorLog) ChangeWithIntent(ctx context.Context, key string, _ coordinator.Intent,
	f func(record.Record) (*record.Record, error)) (before, after record.Record, err error) {
	return l.Change(ctx, key, func(held record.Record) *record.Record { next, _ := f(held); return next })
}

func (*authorLog) Look(_ context.Context, id string) (record.Lock, bool, error) {
	return record.Lock{Session: id}, id != "ended", nil
}

func TestTheEndOfASessionIsNotTheNextHoldersChange(t *testing.T) {
	l := &authorLog{fake: newFake()}
	l.records["k"] = record.Record{Key: "k", Version: l.clock.Next(record.Version{}),
		Lock: &record.Lock{Session: "ended", Index: 1}}
	h := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	httpapi.MountKV(h, l, httpapi.Limits{MaxValue: 1 << 20, MaxInflight: 64 << 20})
	Mount(h, Options{Store: l, Sessions: l})
	ctx := context.WithValue(t.Context(), record.AuthorKey{}, struct{ record.Author }{})
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "PUT", "/v1/kv/k?acquire=next", nil))
	if want := []string{`"" false`, `"next" true`}; !slices.Equal(l.changes, want) {
		t.Errorf("%d %s after the changes %q, want %q", w.Code, w.Body, l.changes, want)
	}
}
