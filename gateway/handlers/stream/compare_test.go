package stream

import (
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/core/kv"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/gateway/handlers/internal/digests"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

// nextDigest skips the batches without one.
func (c *client) nextDigest() checkpoint.Digest {
	c.t.Helper()
	for {
		if b := c.nextPaged(); b.Digest != nil {
			return *b.Digest
		} else if b.Filtered {
			c.t.Fatal("the stream is filtered")
		}
	}
}

func TestAPagedStreamComparesAfterItsCatchUpAndTwiceADay(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.put("a/k", "1")
		g.put("a/z", "1")
		c, began := g.watch("a/?paged&heartbeat=1m&compare=a/k"), time.Now()
		rest, whole := c.nextDigest(), c.nextDigest()
		if string(rest.After) != "a/k" || rest.Bytes != 2 || whole.After != nil || whole.Bytes != 4 || time.Since(began) > time.Second {
			t.Errorf("after %v, the digests are %+v and %+v", time.Since(began), rest, whole)
		}
		if again := c.nextDigest(); again.Sum != whole.Sum || time.Since(began).Round(time.Hour) != 12*time.Hour {
			t.Errorf("after %v, the digest is %+v", time.Since(began), again)
		}
	})
}

func TestADigestHasTheChangesOfItsBatch(t *testing.T) {
	folder := digests.Folder{Name: "a/"}
	value := func(key, value string) record.Record {
		return record.Record{Key: key, Value: []byte(value), Version: record.Version{HLC: 1}}
	}
	c := comparison{open: &openRange{UpTo: []byte("a/m"), folder: folder, sums: map[uint64]checkpoint.Sum{}}}
	for _, rec := range []record.Record{value("a/b", "1"), value("a/c", "1"), value("a/b", "2"), {Key: "a/c", Deleted: true},
		value("a/z", "1")} {
		c.noteRecord(rec)
	}
	if got, want := c.closeRange().Sum, folder.SumOf(value("a/b", "2")); got != want {
		t.Errorf("the sum is %+v, want %+v", got, want)
	}
}

func TestOnlyAnUnpacedLapAfterACatchUpHasNoPauses(t *testing.T) {
	for _, c := range []comparison{{}, {isUnpaced: true}, {isUnpaced: true, isRoutine: true}} {
		c.open = &openRange{UpTo: []byte("a/m"), took: time.Hour}
		c.closeRange()
		if pauses := time.Until(c.due) > time.Minute; pauses != (c.isRoutine || !c.isUnpaced) {
			t.Errorf("after a range, the comparison is %+v", c)
		}
	}
}

func TestABookmarkComesOnlyAfterAWholeLap(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.put("a/k", "1")
		g.put("b/k", "1")
		c := g.watch("a/?paged&compare=a/k")
		catchUp, rest, whole := c.nextPaged(), c.nextPaged(), c.nextPaged()
		if catchUp.Bookmark != "" || rest.Bookmark != "" || whole.Bookmark == "" {
			t.Fatalf("the batches end with %+v, %+v and %+v", catchUp.partEnd, rest.partEnd, whole.partEnd)
		}
		c.conn.Close()
		g.put("a/new", "1")
		resume := "/?paged&compare&cursor=" + whole.Cursor + "&bookmark=" + whole.Bookmark
		if b := g.watch("a"+resume+"&once").wantPaged("a/new", false); b.Bookmark == "" {
			t.Errorf("the resumed stream's batch ends with %+v", b.partEnd)
		}
		other := g.watch("b" + resume)
		if b := other.nextPaged(); b.Bookmark != "" || other.nextPaged().Digest == nil {
			t.Errorf("the bookmark of another folder gives %+v, or no digest", b.partEnd)
		}
	})
}

// If the outcome depended on the range, a client could find a denied name by bisection.
func TestAResentRangeRevealsNoDeniedName(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.requireToken(withoutSecrets)
		g.put("a/k", "1")
		g.put("a/secret7", "1")
		for _, keys := range []checkpoint.Range{{UpTo: []byte("a/l")}, {After: []byte("a/l")}, {After: []byte("a/t")}} {
			g.watch("a/?paged&token=t&resend="+keys.String()).wantPaged("", true)
		}
	})
}

func TestAPagedStreamRejectsBadComparisons(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.watch("a/?compare").wantRefusal(400, "go with paged")
		g.watch("a/?paged&compare="+strings.Repeat("k", 2000)).wantRefusal(400, "compare is")
		g.watch("a/?paged&unpaced").wantRefusal(400, "go with compare")
		for _, bookmark := range []string{"", "AQ", "AQI", "*"} {
			g.watch("a/?paged&compare&bookmark="+bookmark).wantRefusal(400, "bookmark is")
		}
		for _, keys := range []string{"", "*.", "Yg.YQ"} {
			g.watch("a/?paged&resend="+keys).wantRefusal(400, "resend is")
		}
	})
}

// A bulk job overflows the feeds while the first catch-up is under way, so a second one follows.
func TestASecondCatchUpLeavesOutWhatTheFirstHasSent(t *testing.T) {
	tier.Verify(t)
	tier.SkipUnderRace(t)
	run(t, func(t *testing.T, g *gateway) {
		cursor := g.watch("a/?paged&once").nextPaged().Cursor
		g.fill("a/b%d", 1500, 1)
		time.Sleep(10 * time.Second)
		const bulk = 20_000 // more than a stream remembers
		isWritten := false
		g.onQuery = func(asof.Query) error {
			if !isWritten {
				isWritten = true
				g.fill("a/c%d", bulk, 1)
				time.Sleep(10 * time.Second)
			}
			return nil
		}
		c := g.watch("a/?paged&cursor=" + cursor)
		keys := append(c.nextPaged().keys, c.nextPaged().keys...)
		if distinct := len(slices.Compact(slices.Sorted(slices.Values(keys)))); distinct != 1500+bulk || len(keys) > distinct+kv.PageSize {
			t.Errorf("the batches have %d lines of %d keys", len(keys), distinct)
		}
	})
}
