package feeds

import (
	"fmt"
	"slices"
	"testing"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
)

func (fs *Set) store(keys ...string) {
	fs.Begin(recordsOf(keys...))
	fs.Commit()
}

func recordsOf(keys ...string) (recs []record.Record) {
	for _, key := range keys {
		recs = append(recs, record.Record{Key: key})
	}
	return recs
}

func wantNamed(t *testing.T, fs *Set, prefix string, from wire.Cursor, want ...string) wire.Cursor {
	t.Helper()
	keys, next := fs.Since(prefix, from)
	if next.Feed == 0 || !slices.Equal(keys, want) {
		t.Errorf("the feed of %q names %q up to %v, want %q", prefix, keys, next, want)
	}
	if moved := fs.Moved([]wire.Cursor{from}, func(string) bool { return false }); (len(moved) > 0) != (len(want) > 0) {
		t.Errorf("the feed of %q names %q, but Moved = %v", prefix, want, moved)
	}
	return next
}

func wantLost(t *testing.T, fs *Set, prefix string, from wire.Cursor) {
	t.Helper()
	if keys, next := fs.Since(prefix, from); next != (wire.Cursor{}) {
		t.Errorf("the feed of %q names %d keys behind %v, want no cursor", prefix, len(keys), from)
	}
}

func TestFeedsNameTheKeysOfTheirPrefix(t *testing.T) {
	var fs Set
	fs.store("app/before")
	app, all := fs.Open("app/"), fs.Open("")
	fs.store("app/a", "other", "app")
	next := wantNamed(t, &fs, "app/", app, "app/a")
	wantNamed(t, &fs, "app/", app, "app/a") // for another gateway
	wantNamed(t, &fs, "app/", next)
	wantNamed(t, &fs, "", all, "app/a", "other", "app")
	wantLost(t, &fs, "app/", all)
	wantLost(t, &fs, "app/", wire.Cursor{Feed: next.Feed, Seq: next.Seq + 1})
	wantLost(t, new(Set), "app/", next)
}

// A client may read a record as soon as the store has it, before the committer is back.
func TestFeedsNameWhatIsBeingStored(t *testing.T) {
	var fs Set
	early := fs.Open("a")
	fs.Begin(recordsOf("a1", "b1"))
	late := fs.Open("b")
	next := wantNamed(t, &fs, "a", early, "a1")
	fs.Commit()
	wantNamed(t, &fs, "a", next, "a1") // the answer above may have had the old record
	wantNamed(t, &fs, "b", late, "b1")
}

func TestFeedsAreBounded(t *testing.T) {
	tier.CI(t)
	reached := limits.New(nil)
	fs := Set{Full: reached.Declare("feeds", Max, "", "")}
	quiet, old, unread := fs.Open("quiet"), fs.Open("old"), fs.Open("busy/")
	fs.store("old1")
	busy := fs.Open("busy")
	for range 2 * maxChanges {
		fs.store("busy/1")
		busy = wantNamed(t, &fs, "busy", busy, "busy/1")
	}
	wantNamed(t, &fs, "quiet", quiet)
	wantLost(t, &fs, "old", old)
	wantLost(t, &fs, "busy/", unread)
	if n := len(fs.byPrefix["busy"].keys); n > maxChanges || fs.byPrefix["busy/"] != nil {
		t.Errorf("%d changes are kept, or a feed that nobody reads", n)
	}
	for i := range Max {
		fs.Open(fmt.Sprint("many/", i))
		wantNamed(t, &fs, "quiet", quiet)
	}
	if wantLost(t, &fs, "busy", busy); len(fs.byPrefix) != Max {
		t.Errorf("%d feeds, want %d", len(fs.byPrefix), Max)
	}
	if len(reached.Recent()) != 1 {
		t.Error("the limit isn't reported as reached")
	}
}
