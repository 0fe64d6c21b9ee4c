package migration

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/record"
	"ringkv/hashring/poll"
)

// This file keeps a copy of the table in Consul. It stands in for the table while that has no quorum (lease.go), tells
// other datacenters who owns a key (datacenters.go), and remembers the table if that is lost (recall.go).
//
//	read the copy ──► read the table ──► put back what it has lost ──► write the copy, by compare-and-set
//
// In that order, a copy is never replaced by an older one, whatever the clocks say.

const (
	// copyTimeout is how long a request waits for the copy. It outlasts an election in Consul.
	copyTimeout = 10 * time.Second
	// copyInterval is how often nodes check the copy, since Consul may have lost it, or gone back to a snapshot.
	copyInterval = 10 * time.Second
)

// A tableCopy is the value of the key "folders" beside MoverKey.
type tableCopy struct {
	Version record.Version `json:"version"` // of the table's record; zero if there is none
	Table   *table         `json:"table"`
	// Lost are the entries of an earlier table, while this one has none. LostIndex is the ModifyIndex of their copy.
	Lost      owners `json:"lost,omitempty"`
	LostIndex uint64 `json:"lost_index,omitempty"`

	index uint64 // the key's ModifyIndex; 0 if Consul lacks it
}

// lastOwners returns the latest entries that the copy has had, and when it got them. A move may have ended either way.
func (c tableCopy) lastOwners() (owners, uint64) {
	if t := c.Table; len(t.Folders) == 0 {
		return c.Lost, c.LostIndex
	} else if t.Move != nil {
		return t.whileMoving(*t.Move), c.index
	}
	return c.Table.Folders, c.index
}

func (m *Migration) copyKey() string { return path.Join(path.Dir(m.MoverKey), "folders") }

// readCopy returns the copy. Without a valid one, its table is empty.
func (m *Migration) readCopy(ctx context.Context, opt consul.QueryOptions) (tableCopy, error) {
	pair, err := m.Own.Get(ctx, m.copyKey(), opt)
	if err != nil {
		return tableCopy{}, fmt.Errorf("read %s in Consul: %w", m.copyKey(), err)
	}
	var c tableCopy
	if pair == nil {
		pair = new(consul.KVPair)
	}
	if json.Unmarshal(pair.Value, &c) != nil || c.Table == nil || c.Table.check() != nil ||
		c.Lost != nil && (&table{Format: tableFormat, Folders: c.Lost}).check() != nil {
		c = tableCopy{Table: &table{Format: tableFormat, Folders: owners{}}}
	}
	c.index, c.Table.version = pair.ModifyIndex, c.Version
	return c, nil
}

// isDenied reports whether Consul has refused ringkv's own token.
func isDenied(err error) bool {
	refused, ok := errors.AsType[consul.StatusError](err)
	return ok && refused.Code == http.StatusForbidden
}

// isOverloaded reports whether Consul has refused a request of Own because of one of its limits.
func isOverloaded(err error) bool {
	refused, ok := errors.AsType[consul.StatusError](err)
	return ok && (refused.Code == http.StatusTooManyRequests || refused.Code == http.StatusServiceUnavailable)
}

// keepCopy brings the copy up to date after each change of the table, until ctx is done.
func (m *Migration) keepCopy(ctx context.Context) {
	backoff := poll.Backoff{First: retryInterval, Last: copyTimeout / 2, Random: rand.Float64}
	for l := m.after(ctx, m.known); ctx.Err() == nil; l = m.last.Load() {
		if !m.IsNode { // there may be thousands, and by then a node has done the work
			if poll.Await(ctx, retryInterval, l.replaced); l != m.last.Load() || ctx.Err() != nil {
				continue
			}
		}
		_, err := m.recalledTable(ctx)
		if err == nil && m.IsNode {
			err = m.checkSnapshot(ctx, false)
		}
		if err == nil {
			_, err = m.awaitCopy(ctx, l.table)
		}
		switch {
		case isDenied(err): // the requests that need the copy say so
			poll.Await(ctx, time.Minute, l.replaced)
		case err != nil:
			poll.Await(ctx, backoff.Next(), l.replaced)
		case m.IsNode && !l.table.version.IsZero():
			backoff.Reset()
			if poll.Await(ctx, copyInterval, l.replaced); l.overdue(time.Now()) {
				_, _ = m.read(ctx) // it cancels the move, which requests from other datacenters can't
			}
		default:
			backoff.Reset()
			m.after(ctx, l.replaced)
		}
	}
}

// A copyCheck says since when Consul is known to have had a version of the table, or a later one.
type copyCheck struct {
	version record.Version
	since   time.Time
}

// awaitCopy returns when Consul has t or a later table, and returns that.
func (m *Migration) awaitCopy(ctx context.Context, t *table) (*table, error) {
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	backoff := poll.Backoff{First: firstInterval / 4, Last: retryInterval, Random: rand.Float64}
	var denied error
	for try := 0; ; try++ {
		// With ACLs only nodes may write the key, so a gateway first leaves it to them.
		write := denied == nil && (m.IsNode || try > 1)
		copied, err := m.syncCopy(ctx, t, write)
		if isDenied(err) && !m.NodesKeepCopy() {
			copied = t // the nodes of release 0.4 don't obey the table either
		}
		if copied != nil {
			if last := m.copied.Load(); last == nil || last.version != t.version {
				m.copied.Store(&copyCheck{t.version, time.Now()})
			}
			return copied, nil
		} else if isDenied(err) && !write { // it may not even read
			return nil, err
		} else if isDenied(err) {
			denied = err
		}
		if poll.Pause(ctx, backoff.Next()); ctx.Err() != nil {
			return nil, cmp.Or(denied, err, ctx.Err())
		}
	}
}

// copyError explains an error of awaitCopy to a client.
func (m *Migration) copyError(err error) error {
	return notReady("Consul has no current copy of the table of folders: check that it is up, and that the nodes' "+
		"token may write %s/ (%.180v)", path.Dir(m.MoverKey), err)
}

// syncCopy is one try of awaitCopy. It returns nil if the copy may still be older than t.
func (m *Migration) syncCopy(ctx context.Context, t *table, write bool) (*table, error) {
	c, err := m.readCopy(ctx, consul.QueryOptions{})
	if err != nil {
		return nil, err
	} else if c.Version == t.version {
		return t, nil
	}
	if t, err = m.recall(ctx, c); err != nil || c.Version == t.version {
		return t, err
	} else if !write {
		return nil, nil
	}
	next := tableCopy{Version: t.version, Table: t}
	if len(t.Folders) == 0 {
		next.Lost, next.LostIndex = c.lastOwners()
	}
	value, err := json.Marshal(next)
	if err == nil {
		err = m.Own.CheckCluster(ctx)
	}
	if err != nil {
		return nil, err
	}
	if stored, err := m.Own.CAS(ctx, &consul.KVPair{Key: m.copyKey(), Value: value, ModifyIndex: c.index}); !stored {
		return nil, err
	}
	return t, nil
}
