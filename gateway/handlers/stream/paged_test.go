package stream

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/core/cdc"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
)

// A pagedBatch is a batch of ?paged, or its part up to a filtered line.
type pagedBatch struct {
	partEnd
	keys  []string // a deleted key begins with a minus sign
	names string   // all lines, and the names that their cursors and ranges encode
}

func (c *client) nextPaged() (b pagedBatch) {
	c.t.Helper()
	for {
		text, err := c.body.ReadBytes('\n')
		if len(text) == 1 {
			continue
		}
		var line struct {
			partEnd
			Key, Error string
			Delete     bool
			After      []byte
		}
		if err != nil || json.Unmarshal(text, &line) != nil || line.Error != "" {
			c.t.Fatalf("status %d, %.300q: %v", c.status, text, err)
		}
		at, _ := cdc.ParsePosition(strings.TrimPrefix(line.Cursor, pagedFormat))
		b.names += string(text) + at.After + string(line.After) + string(line.UpTo)
		switch {
		case line.Delete:
			b.keys = append(b.keys, "-"+line.Key)
		case line.Key != "":
			b.keys = append(b.keys, line.Key)
		case line.Filtered, line.Cursor != "" && !line.Partial:
			b.partEnd = line.partEnd
			return b
		}
	}
}

// wantPaged checks the keys of the next batch, and that it doesn't name a secret.
func (c *client) wantPaged(keys string, isFiltered bool) pagedBatch {
	c.t.Helper()
	b := c.nextPaged()
	if strings.Join(b.keys, " ") != keys || b.Filtered != isFiltered || strings.Contains(b.names, "secret7") {
		c.t.Fatalf("want the keys %q and filtered=%v, got:\n%s", keys, isFiltered, b.names)
	}
	return b
}

var withoutSecrets = acltest.Rules{"a/": consulacl.Read, "a/secret": ""}

func (g *gateway) requireToken(rules acltest.Rules) *acltest.Consul {
	consul := acltest.NewConsul(map[string]acltest.Rules{"t": rules})
	g.router.Access = acltest.Start(g.t, "none", consul)
	return consul
}

func TestAPagedStreamEndsAtADeniedKey(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.requireToken(withoutSecrets)
		g.watch("a/?paged").wantRefusal(403, "needs a Consul token")
		g.put("a/k", "1")
		c := g.watch("a/?paged&token=t")
		c.wantPaged("a/k", false)
		g.put("a/secret7", "1")
		c.wantPaged("", true)
		g.watch("a/?paged&token=t").wantPaged("", true)
	})
}

// The periodic check of names covers only the first page here.
func TestAPagedStreamEndsAtADeniedKeyInALaterPage(t *testing.T) {
	tier.CI(t)
	run(t, func(t *testing.T, g *gateway) {
		g.requireToken(withoutSecrets)
		g.fill("a/k%d", 2500, 1)
		g.put("a/secret7", "1")
		if b := g.watch("a/?paged&token=t").nextPaged(); !b.Filtered || strings.Contains(b.names, "secret7") {
			t.Errorf("the batch of %d keys ends with %+v", len(b.keys), b.partEnd)
		}
	})
}

func TestAPagedStreamOutlastsADeniedKeyThatIsGone(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.requireToken(withoutSecrets)
		g.put("a/k", "1")
		cursor := g.watch("a/?paged&once&token=t").wantPaged("a/k", false).Cursor
		g.put("a/secret7", "1")
		g.Remove("a/secret7")
		g.watch("a/?paged&once&token=t&cursor="+cursor).wantPaged("a/k", false)
	})
}

func TestAPagedStreamNoticesLostRightsToUnchangedKeys(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		consul := g.requireToken(acltest.Rules{"a/": consulacl.Read})
		g.put("a/secret7", "1")
		c := g.watch("a/?paged&token=t&heartbeat=5s")
		c.nextPaged()
		consul.Grant("t", withoutSecrets)
		for began := time.Now(); !c.nextPaged().Filtered; {
			if time.Since(began) > 45*time.Second {
				t.Fatal("the stream goes on")
			}
		}
	})
}

// If the outcome depended on the cursor's key, a client could find a denied name by bisection.
func TestACraftedCursorRevealsNoDeniedName(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.requireToken(withoutSecrets)
		g.fill("a/k%d", 2500, 1) // keeps the denied key from the periodic check
		time.Sleep(time.Minute)
		before := time.Now()
		time.Sleep(time.Second)
		g.put("a/secret7", "1")
		time.Sleep(time.Minute)
		for _, since := range []time.Time{{}, before} {
			for _, after := range []string{"a/secret5", "a/secret9", "b"} {
				at := cdc.Position{Since: since, After: after, AfterSince: time.Now()}
				g.watch("a/?paged&once&token=t&cursor="+pagedCursor(at)).wantPaged("", true)
			}
		}
	})
}

func TestAPagedStreamRejectsBadCursors(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		tooLong := pagedCursor(cdc.Position{After: strings.Repeat("k", wire.MaxKey+1)})
		for _, cursor := range []string{"x", "2-", "2-0-0-0", "2-g-0-0-", "2-01-0-0-", "2-0-0-0-*", "2-ffffffffffffff-0-0-", tooLong} {
			g.watch("a/?paged&cursor="+cursor).wantRefusal(400, "cursor is")
		}
		g.put("a/k", "1")
		g.watch("a/?paged&once&cursor=3-later").wantPaged("a/k", false)
		g.watch("a/?once&cursor=" + pagedCursor(cdc.Position{Since: time.Now()})).want("reset a/k=1")
	})
}

func TestAPagedStreamKeepsNoValues(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.fill("a/%d", 8, cacheBytes/4)
		if b := g.watch("a/?paged").nextPaged(); len(b.keys) != 8 {
			t.Errorf("the batch has the keys %q", b.keys)
		}
		time.Sleep(time.Second)
		if cached, held := g.metric("ringkv_folder_cache_bytes"), g.metric("ringkv_http_inflight_bytes"); cached+held != 0 {
			t.Errorf("an idle stream has %d bytes in the cache, and holds %d", cached, held)
		}
		g.watch("a/?paged") // the fixture checks the memory of a client that leaves within a page
		time.Sleep(time.Second)
	})
}

func FuzzPosition(f *testing.F) {
	f.Add("1a2b6ae838e-0-1a2b6ae838f-YS9r", uint32(1), "a/\xff-")
	f.Add("0-0-0-", uint32(0), "")
	f.Fuzz(func(t *testing.T, text string, seconds uint32, after string) {
		if p, ok := cdc.ParsePosition(text); ok && (p.String() != text || len(p.After) > wire.MaxKey) {
			t.Errorf("ParsePosition(%q) = %+v", text, p)
		}
		want := cdc.Position{Since: time.Unix(int64(seconds)+1, 0), After: after[:min(len(after), wire.MaxKey)]}
		if got, ok := cdc.ParsePosition(want.String()); !ok || got != want {
			t.Errorf("ParsePosition(%q) = %+v, %v", want, got, ok)
		}
	})
}
