package replica

import (
	"fmt"
	"slices"
	"testing"

	"ringkv/gateway/limits"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
)

func (fs *feeds) store(keys ...string) {
	fs.begin(recordsOf(keys...))
	fs.commit()
}

func recordsOf(keys ...string) (recs []record.Record) {
	for _, key := range keys {
		recs = append(recs, record.Record{Key: key})
	}
	return recs
}

func wantNamed(t *testing.T, fs *feeds, prefix string, from wire.Cursor, want ...string) wire.Cursor {
	t.Helper()
	keys, next := fs.since(prefix, from)
	if next.Feed == 0 || !slices.Equal(keys, want) {
		t.Errorf("the feed of %q names %q up to %v, want %q", prefix, keys, next, want)
	}
	return next
}

func wantLost(t *testing.T, fs *feeds, prefix string, from wire.Cursor) {
	t.Helper()
	if keys, next := fs.since(prefix, from); next != (wire.Cursor{}) {
		t.Errorf("the feed of %q names %d keys behind %v, want no cursor", prefix, len(keys), from)
	}
}

func TestFeedsNameTheKeysOfTheirPrefix(t *testing.T) {
	var fs feeds
	fs.store("app/before")
	app, all := fs.open("app/"), fs.open("")
	fs.store("app/a", "other", "app")
	next := wantNamed(t, &fs, "app/", app, "app/a")
	wantNamed(t, &fs, "app/", app, "app/a") // for another gateway
	wantNamed(t, &fs, "app/", next)
	wantNamed(t, &fs, "", all, "app/a", "other", "app")
	wantLost(t, &fs, "app/", all)
	wantLost(t, &fs, "app/", wire.Cursor{Feed: next.Feed, Seq: next.Seq + 1})
	wantLost(t, new(feeds), "app/", next)
}

// A client may read a record as soon as the store has it, before the committer is back.
func TestFeedsNameWhatIsBeingStored(t *testing.T) {
	var fs feeds
	early := fs.open("a")
	fs.begin(recordsOf("a1", "b1"))
	late := fs.open("b")
	next := wantNamed(t, &fs, "a", early, "a1")
	fs.commit()
	wantNamed(t, &fs, "a", next, "a1") // the answer above may have had the old record
	wantNamed(t, &fs, "b", late, "b1")
}

func TestFeedsAreBounded(t *testing.T) {
	reached := limits.New(nil)
	fs := feeds{full: reached.Declare("feeds", maxFeeds, "", "")}
	quiet, old, unread := fs.open("quiet"), fs.open("old"), fs.open("busy/")
	fs.store("old1")
	busy := fs.open("busy")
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
	for i := range maxFeeds {
		fs.open(fmt.Sprint("many/", i))
		wantNamed(t, &fs, "quiet", quiet)
	}
	if wantLost(t, &fs, "busy", busy); len(fs.byPrefix) != maxFeeds {
		t.Errorf("%d feeds, want %d", len(fs.byPrefix), maxFeeds)
	}
	if len(reached.Recent()) != 1 {
		t.Error("the limit isn't reported as reached")
	}
}

// The slots of one rebalance end the watch of a prefix once, and not if its gateway knew of them.
func TestWatchesOfAPrefixOutlastKnownMoves(t *testing.T) {
	var ws watches
	var told []uint64
	for generation := range uint64(4) {
		ws.add("app/", true, &watch{func() { told = append(told, generation) }, generation})
	}
	for _, step := range []struct {
		epoch uint64
		want  []uint64
	}{{0, []uint64{0}}, {2, []uint64{0, 1}}, {2, []uint64{0, 1}}, {4, []uint64{0, 1, 2, 3}}} {
		ws.changed(nil, []move{{7, step.epoch}})
		if slices.Sort(told); !slices.Equal(told, step.want) {
			t.Errorf("after epoch %d, watches of generations %v have ended, want %v", step.epoch, told,
				step.want)
		}
	}
}
