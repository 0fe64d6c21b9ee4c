package coordinator

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sync/errgroup"

	"ringkv/gateway/core/internal/listmerge"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// A Listed is one key in the result of List. Only keys that have a value are listed.
type Listed struct {
	Key     string
	Version record.Version // version by which clients know the value
	Record  *record.Record // the record with its value; nil if the list didn't fetch the value
}

// An Entry is the state of a key on a quorum of its replicas. Its Version is zero if the key has no value.
type Entry = listmerge.Entry

// Keys returns the names of the listed keys.
func Keys(listed []Listed) []string {
	keys := make([]string, len(listed))
	for i, l := range listed {
		keys[i] = l.Key
	}
	return keys
}

// A Page is one part of the keys that have a common prefix, in byte order.
type Page struct {
	Keys []Listed
	Next string // `after` for the next page; empty if this is the last one
	// Digest, if ReadOptions.Digest is set, is the sum of the hashes of the keys and versions in the page's range,
	// tombstones included. If the sum over all pages of two lists is the same, no key was written in between.
	Digest uint64
}

const (
	// maxLists bounds how many pages of lists are read concurrently. While many slots are moving, each page takes
	// half a megabyte.
	maxLists = 64
	// listQueueTimeout is how long a list waits for admission between two of its pages. It is long, because refusing
	// the list would waste the pages that it has read.
	listQueueTimeout = 30 * time.Second

	listReads  = 32        // concurrent single-key reads of one list
	listValue  = 4 << 10   // largest value that a list includes after a single-key read
	pageValues = 256 << 10 // a page ends once its values total this many bytes
)

// List returns the keys that begin with prefix and come after `after`, at most limit of them. With opt.Values, a
// page also ends once its values are large. Each key is as Get would find it: no older than what was acknowledged
// before the call, and no later read finds anything older. If the state of some keys can't be determined, List
// returns an error. Like Scan and Changes, it leaves out the keys that are record.Hidden.
//
//	node a: x at 5, y at 7     Both hold x at 5: x is settled.
//	node b: x at 5, y at 8     The nodes disagree on y, so List reads y, as Get does.
//
// List asks the nodes in parallel, and proceeds when the nodes that have answered hold a quorum of every slot. One
// answer from each node makes a listmerge.Round. A page may need several rounds.
func (c *Coordinator) List(ctx context.Context, prefix, after string, limit int, opt ReadOptions) (
	page Page, err error,
) {
	if opt.Snapshot != nil {
		return opt.Snapshot.list(ctx, c, prefix, after, limit, opt)
	}
	if opt.LastReplica != nil {
		ctx = WithStallTimeout(ctx, 0)
	}
	queue := c.lists
	if opt.UnderIntent {
		// The caller holds an intent, so use a separate queue. All permits of the ordinary queue may be held by lists
		// that are waiting for that intent to end.
		queue = c.intentLists
	}
	if err := c.admitList(ctx, queue, after != ""); err != nil {
		return Page{}, err
	}
	defer queue.Release(1)
	l := &listing{prefix: prefix, after: after, opt: opt}
	for size := 0; ; {
		keys, err := l.next(ctx, c, limit-len(page.Keys))
		if err != nil {
			return Page{}, err
		}
		page.Digest = l.digest
		page.Keys, page.Next = slices.Grow(page.Keys, len(keys)), l.after
		for _, k := range keys {
			page.Keys = append(page.Keys, Listed{Key: k.Key, Version: k.Version, Record: k.Record})
			if k.Record != nil {
				size += len(k.Record.Value)
			}
		}
		if page.Next == "" || len(page.Keys) == limit || size >= pageValues {
			return page, nil
		}
	}
}

// A listing reads the keys with a prefix in rounds. Each round asks the nodes for the next range of keys.
type listing struct {
	prefix string
	after  string // the next list round starts after this key; empty after the last round
	opt    ReadOptions
	follow *listmerge.Follower // nil unless this is a Scan
	// deletions is nil unless the list is a step of a recursive delete, or the present round has found a node that has missed one.
	deletions *wire.DeletionOptions
	leveling  *record.Deletion // see levelTombstones; nil for other lists
	opening   *snapshotOpening // nil unless the list has the nodes take snapshots

	keepsAllFeeds bool // see FollowOptions

	// exhaustive makes the next round of a list with a separator fetch all keys of each subfolder, rather than only the
	// first. It is set if the first keys didn't show whether some subfolder has any key with a value.
	exhaustive bool
	// allValues makes every node send the values of all its keys. Normally the nodes divide the values among
	// themselves, but the values of a slow or missing node may not arrive.
	allValues  bool
	digest     uint64 // running sum for Page.Digest
	tombstones int    // number of deleted keys in the last round
	sums       tombstoneSums

	// The remaining fields describe the list round that is being read.
	*call
	wanted  int                  // approximate number of keys to fetch
	nodes   []placement.RingNode // the nodes that pass their checks
	asked   map[string]bool      // nodes that were sent the request, by id
	lineup  lineup               // decides which values each node sends
	fan     fanOut
	awaited bool // the list has already waited for a newer placement, and won't wait again
}

// next asks the nodes for the keys after l.after, and advances l.after. It returns only keys that have a value, and no
// more than most of them. Each call gets a full timeout.
func (l *listing) next(ctx context.Context, c *Coordinator, most int) (keys []Entry, err error) {
	if l.call, err = c.beginList(ctx); err != nil {
		return nil, err
	}
	// Ask for more keys if the last round found mostly tombstones, so that a long run of deleted keys takes few rounds.
	l.wanted = max(most, min(2*l.tombstones, wire.MaxList))
	if l.leveling == nil {
		l.deletions = nil
	}
	s, keys, err := l.runRound()
	if err != nil {
		return nil, err
	}
	if l.follow != nil {
		l.follow.Scanned(s, keys)
	}
	keys = listmerge.WithoutHidden(l.prefix, keys)
	if l.opt.Skip != nil {
		keys = slices.DeleteFunc(keys, func(e Entry) bool { return l.opt.Skip(e.Key) })
	}
	if l.opt.Digest {
		l.digest += hashOfDeletions(s)
		defer l.addToDigest(slices.Clone(keys))
	}
	l.opt.Pass.noteRound(keys)
	found := len(keys)
	keys, l.after = slices.DeleteFunc(keys, Entry.Deleted), s.End()
	l.tombstones = found - len(keys)
	if l.opt.Separator != "" {
		var end string
		keys, end = s.FirstOfSubfolders(keys, l.opt.Separator)
		l.after, l.exhaustive = cmp.Or(end, l.after), end != "" && !record.Hidden(l.prefix, end)
	}
	if len(keys) > most {
		keys, l.after = keys[:most], keys[most-1].Key
	}
	if len(keys) > 0 {
		folder, nested := wire.Subfolder(keys[len(keys)-1].Key, l.prefix, l.opt.Separator)
		if nested && strings.HasPrefix(l.after, folder) {
			l.after = wire.Behind(folder)
		}
	}
	l.after = record.SkipHidden(l.prefix, l.after)
	return keys, nil
}

// addToDigest adds a round's keys and versions to the list's digest, up to the key l.after.
func (l *listing) addToDigest(keys []Entry) {
	for _, e := range keys {
		if !e.Stored.IsZero() && (l.after == "" || e.Key <= l.after) {
			l.digest += hashOf(e)
		}
	}
}

// hashOf returns the hash of a key and its version, also for a tombstone.
func hashOf(e Entry) uint64 { return xxhash.Sum64String(e.Key + cmp.Or(e.Version, e.Stored).String()) }

func (c *Coordinator) newListRound() *listmerge.Round {
	return c.layouts.NewRound(c.view(), c.quorum, c.opt.Only)
}

func (l *listing) newRound() *listmerge.Round {
	s := l.c.newListRound()
	s.Prefix = l.prefix
	if !l.exhaustive && len(l.opt.Separator) <= wire.MaxKey {
		s.Separator = l.opt.Separator
	}
	return s
}

// runRound collects the nodes' answers for the next range of keys, and reads the keys on which they disagree. The
// result includes deleted keys, except old tombstones of which the nodes have sent only a checksum.
func (l *listing) runRound() (*listmerge.Round, []Entry, error) {
	if l.opt.LastReplica != nil {
		return l.runRoundOnLastReplicas()
	}
	defer l.sums.endRound()
	for {
		s := l.newRound()
		if l.follow != nil {
			s.Cached = l.follow.Cached
		}
		if !l.opt.Digest && !l.opt.Pass.comparesLists() { // these need each tombstone, so a checksum won't do
			l.sums.prepare(s, record.At(l.c.clock.Now().Add(-l.c.timing.tombstoneSumAge)))
		}
		if l.opening != nil { // a request of an earlier try may still be under way
			l.opening.pass++
		}
		began := time.Now()
		res := l.collect(s)
		if res != answered && l.opening != nil && l.fan.hasUnknownRequest && l.c.opt.IsGateClosed() {
			return nil, nil, ErrNoSnapshots
		}
		if res == answered && learnDeletions(s, &l.deletions) {
			l.extendDeadline(time.Now(), l.c.timing.timeout)
			continue
		}
		var keys []Entry
		var disputed []int
		if res == answered {
			keys, disputed = s.Keys()
		}
		// If the nodes disagree on many keys, one of them is far behind, as a new node is. Get another node's answer,
		// which costs less than reading each of those keys.
		if len(disputed) > listReads && (l.askRemaining(s) || l.awaitsLiveNode(s)) {
			if res = l.gather(s, true, l.c.timing.stragglerWait); res == answered {
				keys, disputed = s.Keys()
			}
		}
		if res == answered && !l.sums.accept(s) {
			l.extendDeadline(time.Now(), l.c.timing.timeout)
			continue
		}
		if res == answered && l.opt.Values && !l.allValues && !l.overloaded &&
			time.Until(l.deadline) > l.c.timing.listRefetch && s.MissingValues(keys, len(l.asked)) > listReads {
			l.allValues = true // asking all nodes again costs less than reading each missing value
			l.extendDeadline(time.Now(), l.c.timing.timeout)
			continue
		}
		if res == answered {
			l.floorForLeveling(keys, disputed)
			return s, keys, l.c.readDisputed(l.ctx, keys, disputed, l.opt)
		}
		// tryAgain means that the answers lack a quorum of some slot, because nodes have failed or slots are
		// moving, or that a newer placement has arrived. Retry then, unless a node is overloaded: that would only
		// add to its load.
		if res != tryAgain || l.overloaded || !l.backOffList() {
			// If no node has failed but this try was slow, set timedOut, so that the error reports overload: slow tries
			// leave too little time for retries.
			l.timedOut = l.timedOut || (len(l.errs) == 0 && time.Since(began) > l.c.timing.slowListRound)
			return nil, nil, l.newListError("too few nodes say which keys they hold")
		}
	}
}

// readDisputed reads the keys on which the nodes disagree, one by one as Get does, and updates their entries.
// disputed holds their indexes in keys.
func (c *Coordinator) readDisputed(ctx context.Context, keys []Entry, disputed []int, opt ReadOptions) error {
	opt.Pass.noteDisputed(disputed)
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(listReads)
	read := func(e Entry) (record.Record, error) {
		if opt.LastReplica != nil {
			return c.getFromLastReplica(ctx, e.Key, opt.LastReplica)
		}
		return c.get(ctx, e.Key,
			getOptions{stale: opt.Stale, nodeFilter: opt.From, bypassLatch: opt.bypassesLatch(), floor: e.Stored})
	}
	for _, i := range disputed {
		if key := keys[i].Key; record.IsDecisionKey(key) || (opt.Skip != nil && opt.Skip(key)) {
			continue // leave the key unread; the list then omits it, as it does a deleted key
		}
		reads.Go(func() error {
			if err := c.admitList(ctx, c.disputed, false); err != nil {
				return err
			}
			defer c.disputed.Release(1)
			rec, err := read(keys[i])
			keys[i] = listmerge.EntryOf(keys[i].Key, &rec)
			if opt.Sizes {
				rec.Omitted, rec.Value = uint32(rec.Size()), nil
			}
			if opt.Values && len(rec.Value) <= listValue {
				keys[i].Record = &rec
			}
			return err
		})
	}
	return reads.Wait()
}
