package consulkv

import (
	"context"
	"fmt"
	"net/http/httptest"
	"slices"
	"testing"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

// authorLog is a Store that logs the holder after each change, and whether the change had an author.
// To it, all sessions but "ended" are alive.
type authorLog struct {
	*clustertest.Store
	changes []string
}

func (l *authorLog) Change(ctx context.Context, key string, f func(record.Record) *record.Record) (
	before, after record.Record, err error,
) {
	before, after, err = l.Store.Change(ctx, key, f)
	l.log(ctx, after)
	return before, after, err
}

func (l *authorLog) ChangeWithIntent(ctx context.Context, key string, intent coordinator.Intent,
	f func(record.Record) (*record.Record, error)) (before, after record.Record, err error) {
	before, after, err = l.Store.ChangeWithIntent(ctx, key, intent, f)
	l.log(ctx, after)
	return before, after, err
}

func (l *authorLog) log(ctx context.Context, after record.Record) {
	l.changes = append(l.changes, fmt.Sprintf("%q %v", after.Holder(), record.AuthorOf(ctx) != nil))
}

func (*authorLog) Look(_ context.Context, id string) (record.Lock, bool, error) {
	return record.Lock{Session: id}, id != "ended", nil
}

type anyAuthor struct{}

func (anyAuthor) Tag() uint64           { return 1 << 32 }
func (anyAuthor) Writes(record.Version) {}

func TestTheEndOfASessionIsNotTheNextHoldersChange(t *testing.T) {
	l := &authorLog{Store: clustertest.NewStore(t)}
	h := newRouterOn(t, l.Store, l, Options{Sessions: l})
	l.Seed(record.Record{Key: "k", Lock: &record.Lock{Session: "ended", Index: 1}})
	ctx := context.WithValue(t.Context(), record.AuthorKey{}, anyAuthor{})
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "PUT", "/v1/kv/k?acquire=next", nil))
	if want := []string{`"" false`, `"next" true`}; !slices.Equal(l.changes, want) {
		t.Errorf("%d %s after the changes %q, want %q", w.Code, w.Body, l.changes, want)
	}
}

func TestTheEndOfASessionIsNotAWritersChange(t *testing.T) {
	l := &authorLog{Store: clustertest.NewStore(t)}
	h := newRouterOn(t, l.Store, l, Options{Sessions: l})
	l.Seed(record.Record{Key: "k", Lock: &record.Lock{Session: "ended", Delete: true}})
	ctx := context.WithValue(t.Context(), record.AuthorKey{}, anyAuthor{})
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "PUT", "/v1/kv/k", nil))
	if want := []string{`"" false`}; !slices.Equal(l.changes, want) { // the write itself is a Replace
		t.Errorf("%d %s after the changes %q, want %q", w.Code, w.Body, l.changes, want)
	}
}
