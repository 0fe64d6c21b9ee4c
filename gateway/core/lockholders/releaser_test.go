package lockholders

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/hashring/protocol/record"
)

// A fleet responds to /locks for the nodes of a fixture.
type fleet struct {
	*fixture
	keys    []string
	hanging int // so many nodes never respond
	refusal error
}

func (f *fleet) Admit(context.Context) error { return f.refusal }
func (f *fleet) Now() time.Time              { return time.Now() }

func (f *fleet) locks(ctx context.Context, m placement.Member, _ string, sessions []string) (map[string]string, error) {
	if slices.ContainsFunc(f.Cluster.View().Nodes()[:f.hanging], func(n placement.RingNode) bool { return n.ID == m.ID }) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	holders := map[string]string{}
	for _, key := range f.keys {
		if f.Held(key).Holder() == sessions[0] && len(holders) < nodeclient.MaxLocks {
			holders[key] = sessions[0]
		}
	}
	return holders, nil
}

// destroy has a session lock n keys, and frees them. It returns how many stay locked, and how long it took.
func (f *fleet) destroy(session string, n int) (held int, took time.Duration) {
	for i := range n {
		f.keys = append(f.keys, fmt.Sprint("k", i))
		f.lock(f.keys[i], session)
	}
	began := time.Now()
	NewReleaser(ReleaserOptions{Sessions: f, Store: f.Store, Cluster: f, View: f.Cluster.View, Locks: f.locks,
		Log: slog.New(slog.DiscardHandler)}).FreeKeys(f.t.Context(), session)
	took = time.Since(began)
	return len(slices.DeleteFunc(f.keys, func(key string) bool { return f.Held(key).Holder() == "" })), took
}

func TestWhichKeysADestroyFrees(t *testing.T) {
	for name, row := range map[string]struct {
		session            string
		keys, hanging      int
		latency            time.Duration
		lookupErr, refusal error
		wantHeld           int
		within             time.Duration
	}{
		"more keys than a node names": {session: "s", keys: 2*nodeclient.MaxLocks + 1, within: slowNodeWait},
		"a node hangs":                {session: "s", keys: 1, hanging: 1, within: 2 * slowNodeWait},
		"two nodes hang":              {session: "s", keys: 1, hanging: 2, within: freeTimeout},
		"the session is alive":        {session: "live", keys: 1, wantHeld: 1},
		"Consul fails":                {session: "s", keys: 1, lookupErr: errors.New("no leader"), wantHeld: 1},
		"Consul hangs":                {session: "s", keys: 1, latency: time.Hour, wantHeld: 1, within: freeTimeout},
		"the gateway serves no keys":  {session: "s", keys: 1, refusal: errors.New("wrong clock"), wantHeld: 1},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(f *fixture) {
				f.latency, f.err = row.latency, row.lookupErr
				held, took := (&fleet{fixture: f, hanging: row.hanging, refusal: row.refusal}).destroy(row.session, row.keys)
				if held != row.wantHeld || took > row.within {
					f.t.Errorf("%d keys are held after %v, want %d within %v", held, took, row.wantHeld, row.within)
				}
			})
		})
	}
}

func TestADestroyWithoutKeysDoesNotAskConsul(t *testing.T) {
	withFixture(t, func(f *fixture) {
		(&fleet{fixture: f}).destroy("s", 0)
		if n := f.lookups.Load(); n > 0 {
			t.Errorf("%d lookups, want none", n)
		}
	})
}

// A hookedStore calls before ahead of each change.
type hookedStore struct {
	Store
	before func()
}

func (s hookedStore) Change(ctx context.Context, key string, f func(record.Record) *record.Record) (_, _ record.Record, _ error) {
	s.before()
	return s.Store.Change(ctx, key, f)
}

func TestAFreedKeyStaysACopyUnlessAClientHasWrittenIt(t *testing.T) {
	for _, written := range []bool{false, true} {
		withFixture(t, func(f *fixture) {
			write := func(ctx context.Context) {
				_, _, err := f.Change(ctx, "k", func(record.Record) *record.Record {
					return &record.Record{Key: "k", Lock: &record.Lock{Session: "s"}}
				})
				if err != nil {
					f.t.Fatal(err)
				}
			}
			write(record.AsCopy(f.t.Context()))
			store := hookedStore{f.Store, func() {
				if written {
					write(f.t.Context())
				}
			}}
			err := Free(f.t.Context(), store, "k", "s", time.Now())
			if rec := f.Held("k"); err != nil || rec.Holder() != "" || rec.Known().IsCopy() == written {
				f.t.Errorf("written=%v: Free = %v, and leaves %+v", written, err, rec)
			}
		})
	}
}
