package record_test

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"ringkv/hashring/protocol/record"
)

// Ballots lead the same few ceilings again and again, while the clock passes them and is set back.
func TestLeadingVersionsAreUnique(t *testing.T) {
	now, random := time.Unix(1_800_000_000, 0), rand.New(rand.NewPCG(1, 2))
	clock := record.NewClock(func() time.Time { return now }, 7, time.Second)
	seen, writers := map[record.Version]bool{}, map[uint64]bool{}
	for i := range 20_000 {
		if now = now.Add(time.Duration(random.IntN(3)) * time.Microsecond); i == 10_000 {
			now = now.Add(-time.Hour)
		}
		next := clock.Stamp(record.Version{})
		ceiling := record.At(now.Truncate(time.Millisecond).Add(time.Duration(random.IntN(3)) * time.Millisecond))
		lead := clock.Stamp(ceiling)
		if !lead.After(ceiling) || !lead.After(next) || seen[lead] || seen[next] {
			t.Fatalf("after %v, Stamp(%v) = %v: too early, or given twice", next, ceiling, lead)
		}
		if next.Moment().Sub(now) > 100*time.Microsecond {
			t.Fatalf("the clock was pushed to %v at %v", next.Moment(), now)
		}
		seen[lead], seen[next], writers[lead.Writer], writers[next.Writer] = true, true, true, true
	}
	if len(writers) != 3 {
		t.Errorf("%d writers, want one before the clock was set back, one after, and one for all leads", len(writers))
	}
}

type notingAuthor struct {
	tag     uint64
	written []record.Version
}

func (a *notingAuthor) Tag() uint64             { return a.tag }
func (a *notingAuthor) Writes(v record.Version) { a.written = append(a.written, v) }

func TestAMirrorsVersionsAreMarkedAndKeepTheirAuthor(t *testing.T) {
	plain, client := record.Version{HLC: 1, Writer: 0x0123456789abcdef}, &notingAuthor{tag: 0x1111222233334444}
	mirror := record.AuthorOf(record.AsMirror(context.WithValue(t.Context(), record.AuthorKey{}, client)))
	marked, anonymous := plain.By(mirror), plain.By(record.AuthorOf(record.AsMirror(t.Context())))
	if !marked.IsMirrored() || !anonymous.IsMirrored() || marked == anonymous || marked.IsCopy() {
		t.Errorf("the versions are %v, and %v without a client", marked, anonymous)
	}
	if mirror.Writes(marked); len(client.written) != 1 || client.written[0] != marked {
		t.Errorf("the client has noted %v, want %v", client.written, marked)
	}
	for _, v := range []record.Version{{}, plain, plain.By(client), plain.By(record.AuthorOf(record.AsCopy(t.Context())))} {
		if v.IsMirrored() {
			t.Errorf("%v has the mark", v)
		}
	}
}
