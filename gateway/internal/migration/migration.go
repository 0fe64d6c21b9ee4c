// Package migration moves folders from Consul's KV into ringkv, and back, while clients use them. It
// is not a mirror: each key has one owner at a time. Gateways with -from-consul serve both stores. All other
// programs refuse Consul's keys.
//
//	request ──► who owns app/? ──► Consul, or the nodes ──► still the same owner? ──► response
//
// The ownership table (table.go) is one key in ringkv. Requests are checked against it (guard.go), and
// a mover changes it once both stores have the same keys (mover.go). README.md has the rules of both
// sides, and integration/model/moves shows that each is needed.
//
// Start reading at ServeKV, then mover.run.
package migration

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/cespare/xxhash/v2"
	consul "github.com/hashicorp/consul/api"
	"golang.org/x/sync/singleflight"

	"ringkv/gateway/consulkv"
	"ringkv/gateway/consulproxy"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/record"
)

// A Store reads and writes keys. *coordinator.Coordinator implements it, and documents the methods.
type Store interface {
	kv.Store
	Change(ctx context.Context, key string,
		f func(held record.Record) *record.Record) (before, after record.Record, err error)
}

// A Watcher waits for changes of a key. *watch.Watcher implements it, and documents the method.
type Watcher interface {
	Key(ctx context.Context, key string, done func(record.Record) bool) (record.Record, error)
}

// Consul sends requests to the agent. *consulproxy.Proxy implements it, and documents the method.
type Consul interface {
	Send(r *http.Request) (*http.Response, error)
}

// Own is Consul with the program's own token.
type Own interface {
	// Get reads a key, consistently unless opt allows a stale read. It returns nil if there is no such key.
	Get(ctx context.Context, key string, opt consul.QueryOptions) (*consul.KVPair, error)
	// CAS writes a key if it has pair.ModifyIndex.
	CAS(ctx context.Context, pair *consul.KVPair) (stored bool, err error)
	// CheckCluster returns an error unless this is the Consul of the program's cluster.
	CheckCluster(ctx context.Context) error
}

// Options are the settings and dependencies of a Migration. One that only obeys the table, as in a node, needs
// MoverKey, Store, Watcher, Consul, Own, Sessions, Router, Log and NodesKeepCopy.
type Options struct {
	IsNode     bool
	Folders    Folders          // -from-consul
	ConsulKeys consulproxy.Keys // -consul-keys
	// MoverKey is the key in Consul by which a mover fences off earlier ones. It lies below ringkv/.
	MoverKey string
	// Datacenter and Datacenters are as in consulkv.Options.
	Datacenter  func() string
	Datacenters consulkv.Datacenters

	Store    Store
	Watcher  Watcher
	Consul   Consul
	Own      Own
	Sessions consulkv.Sessions
	Router   *httpapi.Router // authenticates clients, and has the budget for request bodies
	Log      *slog.Logger

	// OtherGateways returns the running gateways whose -from-consul differs.
	OtherGateways func(context.Context) ([]string, error)
	// Dissenters returns those whose -from-consul or -consul-keys differs, without gateways of release 0.4.
	Dissenters func(context.Context) ([]string, error)
	// UnseenSessions returns the sessions that no client has used through a gateway, and the gateways that didn't say.
	UnseenSessions func(ctx context.Context, sessions []string) (unseen, silent []string)
	// ConsulAddress is the address of the agent, in the form of CONSUL_HTTP_ADDR.
	ConsulAddress string
	// Trusted names the clients that need no token at some gateway or node, such as "loopback". It returns "" if all need one.
	Trusted func(context.Context) (string, error)
	// HasGateways reports whether gateways that enter their flags into a table run in a datacenter.
	HasGateways func(ctx context.Context, datacenter string) (bool, error)
	// NodesKeepCopy reports whether some node is recent enough to copy the table into Consul.
	NodesKeepCopy func() bool
	// Outdated is as in consulkv.Options. While the cluster can't store locks, a held one doesn't move, and a key's
	// LockIndex isn't copied.
	Outdated func(context.Context) (string, error)
}

// A Migration routes requests to the store that owns their keys, and moves folders. Keep Run going
// while it serves. It is safe for concurrent use.
type Migration struct {
	Options

	last       atomic.Pointer[layout] // from the latest successful read; nil before the first
	tableReads *sharedRead            // guards the writes of last

	noteReads, staleNoteReads *sharedRead // see checkReleased

	known        chan struct{}             // closed once last is set
	firstRequest atomic.Pointer[time.Time] // when the first request came that had to wait for that
	seen         atomic.Pointer[table]     // the latest table, also if it can't be published because of a hiddenKey

	// hides is set while -from-consul is refused because it would hide a key of ringkv.
	hides atomic.Bool
	// fromCopy is the table in Consul's copy, if that has differed from the known one. A successful read clears it.
	fromCopy atomic.Pointer[table]
	// knowsCopy is set once Consul has answered a read of the copy, if only that there is none.
	knowsCopy atomic.Bool
	// copied caches the last success of awaitCopy, so that outlastLeases waits only once for each version of the table.
	copied atomic.Pointer[copyCheck]
	// recalled is the last table that lacked nothing of Consul's copy, so that acquisitions needn't read that again.
	recalled atomic.Pointer[table]

	lease     atomic.Pointer[time.Time] // when the lease began; nil before the first: see lease.go
	renewing  singleflight.Group
	refusedAt time.Time // when Consul last failed to renew the lease; guarded by renewing

	warnedOfToken sync.Once // limits the warning that another datacenter denies ringkv's token

	dropping sync.Mutex // held while dropPins asks Consul
	askedAt  time.Time  // when it last did

	noting sync.Mutex // held while noteTies writes the table

	mu      sync.Mutex
	blocked map[*attempt]struct{} // blocking queries, which a switch of their keys ends

	waits sharedWaits
}

// New returns a Migration.
func New(o Options) *Migration {
	return &Migration{Options: o, tableReads: newSharedRead(), noteReads: newSharedRead(), staleNoteReads: newSharedRead(),
		known: make(chan struct{}), blocked: map[*attempt]struct{}{}}
}

// Folders are the folders that are Consul's until they are adopted: sorted, and none inside another.
// The empty name stands for all keys.
type Folders []string

// fixed are the folders that gateways always serve from ringkv. Consul's ringkv/ has the placement,
// which no client may reach through a gateway.
var fixed = []string{record.ReservedPrefix, placementFolder}

const placementFolder = "ringkv/"

// ParseFolders parses the entries of -from-consul.
func ParseFolders(entries []string) (Folders, error) {
	var names []string
	for _, name := range entries {
		if name == "*" {
			name = ""
		} else if err := checkFolder(name); err != nil {
			return nil, err
		}
		names = append(names, name)
	}
	return outermost(names), nil
}

// checkFolder returns an error unless name is a folder that can move.
func checkFolder(name string) error {
	switch {
	case !strings.HasSuffix(name, "/") || strings.Contains(name, "*"):
		return fmt.Errorf("%.100q is no folder: want a name that ends in a slash, such as app/", name)
	case len(name) > httpapi.MaxKey || !utf8.ValidString(name) || httpapi.CleanPath("/"+name) != "/"+name:
		return fmt.Errorf("%.100q is no folder that Consul's API can list: name one that contains it", name)
	case inAny(fixed, name):
		return fmt.Errorf("%.100q has ringkv's own state, and never moves", name)
	}
	return nil
}

// String returns the folders in the form of the flag.
func (f Folders) String() string {
	if slices.Contains(f, "") {
		return "*"
	}
	return strings.Join(f, ",")
}

// Meta returns what a gateway's registration says about the folders. Consul takes 512 bytes.
func (f Folders) Meta() string {
	if s := f.String(); len(s) <= 512 {
		return s
	}
	return fmt.Sprintf("%d folders with the hash %x", len(f), xxhash.Sum64String(f.String()))
}

// outermost sorts names, and removes those that lie inside another.
func outermost(names []string) (outer []string) {
	slices.Sort(names)
	for _, name := range names {
		if len(outer) == 0 || !strings.HasPrefix(name, outer[len(outer)-1]) {
			outer = append(outer, name)
		}
	}
	return outer
}

// inAny reports whether key lies in one of the folders.
func inAny(folders []string, key string) bool {
	return slices.ContainsFunc(folders, func(f string) bool { return strings.HasPrefix(key, f) })
}

// A span is one key, or all keys with a prefix.
type span struct {
	name   string
	prefix bool
}

func (s span) overlaps(folder string) bool {
	return strings.HasPrefix(s.name, folder) || s.prefix && strings.HasPrefix(folder, s.name)
}

// covers reports whether some key of s could be Consul's. Other requests don't depend on the table.
func (m *Migration) covers(s span) bool {
	var others Folders
	if l := m.last.Load(); l != nil {
		if others = l.refused; l.move != nil && s.overlaps(l.move.Folder) {
			others = l.table.binding() // which contain the refused folders outside the flag
		}
	} else if t := m.seen.Load(); t != nil {
		others = t.binding()
	}
	return (slices.ContainsFunc(m.Folders, s.overlaps) || slices.ContainsFunc(others, s.overlaps)) &&
		!inAny(fixed, s.name) && !m.IsPinned(s.name)
}

// An error's detail is cut at 400 bytes. Names get this much of it, so that the next step always fits.
const shortName, longName = 56, 160

// quoted quotes a name that a client chose, cut so that it takes at most room bytes in JSON.
func quoted(name string, room int) string {
	for n, mark := room, ""; ; n, mark = n-1, "…" {
		q := fmt.Sprintf("%.*q", n, name) + mark
		if len(q)+strings.Count(q, `"`)+strings.Count(q, `\`) <= room {
			return q
		}
	}
}

var consistent coordinator.ReadOptions
