package erase

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/httpapi"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/erasure"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/hashring/protocol/record"
)

const (
	testKey = "app/password"
	oddNode = "b001" // the node whose responses a test sets
)

// A cluster fakes the dependencies of an erasure. All nodes but oddNode report that they have nothing.
type cluster struct {
	kv.Coordinator // nil: an erasure calls only the methods below

	view *placement.View

	held      record.Record // the key's record
	undecided record.Record // a write with an unknown outcome, which Settle decides
	storeErr  error         // of Settle
	getErr    error
	// forgetsTombstones makes Get return no record for a deleted key.
	forgetsTombstones bool

	since      time.Time // where history begins; zero for no history
	lines      []asof.Line
	historyErr error

	// respond gets the number of earlier requests to oddNode.
	respond func(n int) (erasure.Report, error)
	asked   int
	request erasure.Request

	isPlanRunning bool
	planErr       error
	deleteOldCopy func(context.Context, string) error
}

func inCluster(t *testing.T, name string, test func(*testing.T, *cluster)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			test(t, &cluster{view: placementtest.ZonedView(t, "", 3), since: time.Now().Add(-24 * time.Hour), respond: reports()})
		})
	})
}

// reports responds with some reports in order, and then with empty ones.
func reports(all ...erasure.Report) func(int) (erasure.Report, error) {
	return func(n int) (erasure.Report, error) {
		if n < len(all) {
			return all[n], nil
		}
		return erasure.Report{}, nil
	}
}

func always(report erasure.Report, err error) func(int) (erasure.Report, error) {
	return func(int) (erasure.Report, error) { return report, err }
}

func ago(d time.Duration) record.Version {
	return record.Version{HLC: record.At(time.Now().Add(-d)).HLC, Writer: 7}
}

func (c *cluster) Get(context.Context, string, coordinator.ReadOptions) (record.Record, error) {
	if c.forgetsTombstones && c.held.Deleted {
		return record.Record{}, nil
	}
	return c.held, c.getErr
}

func (c *cluster) Settle(_ context.Context, _ string, floor record.Version) error {
	if !c.undecided.Version.IsZero() {
		c.held, c.undecided = c.undecided, record.Record{}
	}
	if floor.After(c.held.Version) {
		c.held.Deleted, c.held.Origin, c.held.Version = !c.held.Exists(), c.held.Known(), floor
	}
	return c.storeErr
}

func (c *cluster) Change(ctx context.Context, _ string, f func(record.Record) *record.Record) (
	before, after record.Record, _ error,
) {
	before = c.held
	if next := f(c.held); next != nil && ctx.Err() == nil {
		c.held = *next
		c.held.Version = ago(0).By(record.AuthorOf(ctx))
	}
	return before, c.held, ctx.Err()
}

// A clusterHistory is the historyquery.Source of a cluster.
type clusterHistory struct{ *cluster }

func (c clusterHistory) Changes(_ context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
	if c.historyErr == nil && (c.since.IsZero() || record.At(c.since).After(q.From)) {
		return nil, nil, &asof.TooOld{Since: c.since}
	}
	return slices.Clone(c.lines), nil, c.historyErr
}

func (c *cluster) erase(ctx context.Context) (erasure.Found, string) {
	run := &erasureRun{Store: c, History: clusterHistory{c}, DeleteOldCopy: c.deleteOldCopy,
		Log:        slog.New(slog.DiscardHandler),
		DeletePlan: func(context.Context, string) (bool, error) { return c.isPlanRunning, c.planErr },
		Nodes: nodeclient.Cluster{View: func() *placement.View { return c.view },
			Erase: func(_ context.Context, m placement.Member, r *erasure.Request) (erasure.Report, error) {
				if m.ID != oddNode {
					return erasure.Report{}, nil
				}
				time.Sleep(time.Second)
				c.asked, c.request = c.asked+1, *r
				return c.respond(c.asked - 1)
			}}}
	var found erasure.Found
	err := run.prepare(ctx, testKey, time.Now())
	if err == nil {
		found, err = run.runAndIdentify(ctx)
	}
	if err == nil {
		return found, ""
	}
	failure := err.Error() + " " + httpapi.ProblemOf(err).Detail
	for _, n := range run.progress().Nodes {
		failure += " " + n.Problem
	}
	return found, failure
}

// expect runs an erasure, which must fail with a text, or succeed if that is empty.
func (c *cluster) expect(t *testing.T, want string) {
	t.Helper()
	if _, got := c.erase(t.Context()); (got == "") != (want == "") || !strings.Contains(got, want) {
		t.Errorf("the erasure ends with %q, want %q", got, want)
	}
}

func TestAnErasureSucceedsOnlyIfNoNodeCanHaveAnOldValue(t *testing.T) {
	type report = erasure.Report
	var (
		rewritten = report{Rewritten: 1}
		copying   = report{Copying: true}
		plan      = report{Current: []string{record.PlansPrefix + "1"}}
		countdown = func(n int) (report, error) { return report{Left: max(1000-n, 0)}, nil }
	)
	for name, test := range map[string]struct {
		respond       func(int) (report, error)
		isPlanRunning bool
		planErr       error
		failure       string
	}{
		"nothing":                      {respond: reports()},
		"a file, and then nothing":     {respond: reports(rewritten)},
		"a file in every round":        {respond: always(rewritten, nil), failure: "keep arriving"},
		"a file early in every round":  {respond: func(n int) (report, error) { return report{Rewritten: 1 - n%2, Left: 1 - n%2}, nil }, failure: "keep arriving"},
		"files for many rounds":        {respond: reports(append(slices.Repeat([]report{rewritten}, 20), copying)...)},
		"nothing, and then copying":    {respond: func(n int) (report, error) { return report{Copying: n > 0}, nil }, failure: "rebalance"},
		"copying for a moment":         {respond: reports(copying, copying)},
		"one file left for ever":       {respond: always(report{Left: 1}, nil), failure: "too far behind"},
		"a long search":                {respond: countdown},
		"a long series of rewrites":    {respond: reports(slices.Repeat([]report{{Left: 1, Rewritten: 1}}, 1000)...)},
		"files set aside":              {respond: reports(report{SetAside: true}), failure: "damaged-"},
		"another generation":           {respond: always(report{Generation: 99}, nil), failure: "rebalance"},
		"an old value is current":      {respond: always(report{Current: []string{testKey}}, nil), failure: "it is behind"},
		"an unfinished transaction":    {respond: always(report{Current: []string{record.DecisionPrefix + "1"}}, nil), failure: "unfinished"},
		"a plan that gets deleted":     {respond: reports(plan)},
		"a plan that stays":            {respond: always(plan, nil), failure: "earlier rollout"},
		"a plan that can't be deleted": {respond: always(plan, nil), planErr: errors.New("no quorum"), failure: "no quorum"},
		"a running rollout":            {respond: reports(plan), isPlanRunning: true, failure: "running rollout"},
		"no response":                  {respond: always(report{}, errors.New("refused")), failure: "it is down"},
		"an error":                     {respond: always(report{}, &nodeclient.EraseError{Detail: "disk full"}), failure: "disk full"},
		"a temporary error": {respond: func(n int) (report, error) {
			if n == 0 {
				return report{}, &nodeclient.EraseError{Detail: "starting", Temporary: true}
			}
			return report{}, nil
		}},
	} {
		inCluster(t, name, func(t *testing.T, c *cluster) {
			c.respond, c.isPlanRunning, c.planErr = test.respond, test.isPlanRunning, test.planErr
			c.expect(t, test.failure)
		})
	}
}

func TestANodeThatJoinsDuringTheLastRoundIsAsked(t *testing.T) {
	inCluster(t, "", func(t *testing.T, c *cluster) {
		c.respond = func(n int) (erasure.Report, error) {
			if n == 1 {
				c.view = placementtest.ZonedView(t, "", 3, 4)
			}
			return erasure.Report{Copying: n > 1}, nil
		}
		c.expect(t, "rebalance")
	})
}

func TestAnErasureAsksEachNodeThatMayHaveData(t *testing.T) {
	const others = 2 // a000 and c002 stay
	type change func(*placement.Document, []placement.Node) (*placement.Document, error)
	identity := []string{placement.Identity(oddNode, "")}
	stays := func(d *placement.Document, _ []placement.Node) (*placement.Document, error) { return d, nil }
	evicted := func(d *placement.Document, rest []placement.Node) (*placement.Document, error) {
		return placement.Next(d, rest, "test")
	}
	left := func(d *placement.Document, rest []placement.Node) (*placement.Document, error) {
		return placement.NextLeft(d, rest, identity, "test")
	}
	removed := func(d *placement.Document, rest []placement.Node) (*placement.Document, error) {
		return placement.NextLost(d, rest, identity, "test")
	}
	for name, test := range map[string]struct {
		change  change
		member  *placement.Member // nil if the node isn't registered
		failure string
	}{
		"deregistered":       {stays, nil, "it is down"},
		"evicted":            {evicted, nil, "it is down"},
		"still leaving":      {left, &placement.Member{}, "damaged-"},
		"died while leaving": {left, &placement.Member{Silent: true}, "damaged-"},
		"has left":           {left, &placement.Member{Silent: true, Unlisted: true}, ""},
		"removed":            {removed, &placement.Member{Silent: true}, ""},
		"removed, and runs":  {removed, &placement.Member{}, "damaged-"},
	} {
		inCluster(t, name, func(t *testing.T, c *cluster) {
			doc, members := c.view.Document(), c.view.Members()
			doc, err := test.change(doc, []placement.Node{doc.Nodes[0], doc.Nodes[others]})
			if err != nil {
				t.Fatal(err)
			}
			snap := &placement.Snapshot{Members: []placement.Member{members[0], members[others]}}
			if m := test.member; m != nil {
				m.Member, m.Addr = hashring.Member{ID: oddNode, Weight: 1}, "odd:1"
				snap.Members = slices.Insert(snap.Members, 1, *m)
			}
			if c.view, err = placementtest.NewView(doc, snap); err != nil {
				t.Fatal(err)
			}
			c.respond = always(erasure.Report{SetAside: true}, nil)
			c.expect(t, test.failure)
		})
	}
}

func TestWhatTheNodesAreAskedToKeep(t *testing.T) {
	value := func(age time.Duration) record.Record { return record.Record{Version: ago(age), Value: []byte("x")} }
	inCluster(t, "a write with an unknown outcome", func(t *testing.T, c *cluster) {
		c.held, c.undecided = value(time.Hour), value(time.Minute)
		want, began := c.undecided.Version, ago(time.Second)
		c.expect(t, "")
		if c.request.Keep != want || began.After(c.request.UpTo) {
			t.Errorf("the request is %+v, want it to keep %v", c.request, want)
		}
	})
	inCluster(t, "a deletion by a clock that is ahead", func(t *testing.T, c *cluster) {
		c.held = record.Record{Version: ago(-time.Hour), Deleted: true}
		c.expect(t, "")
		if c.request.UpTo != c.held.Version || !c.request.Keep.IsZero() {
			t.Errorf("the request is %+v, want it to reach %v", c.request, c.held.Version)
		}
	})
	inCluster(t, "no record", func(t *testing.T, c *cluster) {
		c.forgetsTombstones = true
		began := ago(time.Second)
		c.expect(t, "")
		if began.After(c.request.UpTo) {
			t.Errorf("the request reaches only %v", c.request.UpTo)
		}
	})
	inCluster(t, "an old copy", func(t *testing.T, c *cluster) {
		c.held = value(time.Hour)
		c.deleteOldCopy = func(context.Context, string) error {
			c.held = record.Record{Version: ago(-time.Second), Deleted: true}
			return nil
		}
		c.expect(t, "")
		if c.request.UpTo != c.held.Version || !c.request.Keep.IsZero() {
			t.Errorf("the request is %+v, want it to keep nothing", c.request)
		}
	})
	failed := errors.New("no quorum")
	for name, fail := range map[string]func(*cluster){
		"settling fails": func(c *cluster) { c.storeErr = failed },
		"reading fails":  func(c *cluster) { c.getErr = failed },
		"the old copy stays": func(c *cluster) {
			c.deleteOldCopy = func(context.Context, string) error { return failed }
		},
	} {
		inCluster(t, name, func(t *testing.T, c *cluster) {
			fail(c)
			c.expect(t, "no quorum")
			if c.asked > 0 {
				t.Error("a node was asked to erase")
			}
		})
	}
}

func TestTheNodesSearchAllTransactionsOfTheKey(t *testing.T) {
	inCluster(t, "by history", func(t *testing.T, c *cluster) {
		committed, pending := ago(time.Hour), ago(time.Minute)
		c.lines = []asof.Line{{Version: ago(2 * time.Hour)}, {Version: committed, Lock: new(record.Lock)},
			{Version: record.BallotOf(pending), Lock: &record.Lock{Pending: pending}}}
		c.expect(t, "")
		if !slices.Equal(c.request.Transactions, []record.Version{committed, pending}) || c.request.KnownSince != record.At(c.since) {
			t.Errorf("the request is %+v", c.request)
		}
	})
	for name, change := range map[string]func(*cluster){
		"no history":          func(c *cluster) { c.since = time.Time{} },
		"history yet to come": func(c *cluster) { c.since = time.Now().Add(time.Hour) },
		"history fails":       func(c *cluster) { c.historyErr = errors.New("timeout") },
		"too many": func(c *cluster) {
			for i := range erasure.MaxTransactions + 1 {
				c.lines = append(c.lines, asof.Line{Version: record.Version{HLC: uint64(i + 1)}, Lock: new(record.Lock)})
			}
		},
	} {
		inCluster(t, name, func(t *testing.T, c *cluster) {
			c.held = record.Record{Version: ago(time.Hour), Value: []byte("rotated")}
			c.respond = reports(erasure.Report{Rewritten: 1})
			change(c)
			c.expect(t, "")
			if len(c.request.Transactions) > 0 || c.request.KnownSince != c.request.UpTo {
				t.Errorf("the request has %d transactions since %v", len(c.request.Transactions), c.request.KnownSince)
			}
		})
	}
}

// Each erasure runs twice, and must find the same.
func TestAnErasureSaysWhatTheNameHasHad(t *testing.T) {
	const fails erasure.Found = ""
	inFiles := reports(erasure.Report{Rewritten: 1})
	lines := func(all ...asof.Line) func(*cluster) {
		return func(c *cluster) {
			for _, l := range all {
				l.Version = cmp.Or(l.Version, ago(time.Hour))
				c.lines = append(c.lines, l)
			}
		}
	}
	holding := func(current string, earlier ...string) func(*cluster) {
		return func(c *cluster) {
			c.held = record.Record{Version: ago(time.Minute), Value: []byte(current)}
			for _, value := range earlier {
				lines(asof.Line{Size: len(value), Value: []byte(value)})(c)
			}
			lines(asof.Line{Version: c.held.Version, Size: len(current), Value: c.held.Value})(c)
		}
	}
	byAdoption := record.Version{HLC: 2}.By(record.AuthorOf(record.AsCopy(t.Context())))
	for name, test := range map[string]struct {
		change func(*cluster)
		want   erasure.Found
	}{
		"a typo":                   {lines(), erasure.FoundNothing},
		"only a tombstone":         {lines(asof.Line{Deleted: true}), erasure.FoundNothing},
		"an erased value":          {lines(asof.Line{Size: 7, Damaged: true, Dropped: true}), erasure.FoundValues},
		"an empty value":           {lines(asof.Line{}), erasure.FoundName},
		"an adoption deletes it":   {lines(asof.Line{}, asof.Line{Deleted: true, Version: byAdoption}), erasure.FoundName},
		"an aborted transaction":   {lines(asof.Line{Deleted: true, Lock: new(record.Lock)}), erasure.FoundName},
		"only in a node's files":   {func(c *cluster) { c.respond = inFiles }, erasure.FoundValues},
		"no history":               {func(c *cluster) { c.since = time.Time{} }, erasure.FoundNothing},
		"a short history":          {func(c *cluster) { c.since = time.Now().Add(-time.Minute) }, erasure.FoundNothing},
		"history that fails":       {func(c *cluster) { c.historyErr = errors.New("timeout") }, fails},
		"a value without history":  {func(c *cluster) { c.since, c.held = time.Time{}, record.Record{Version: ago(0), Value: []byte("x")} }, erasure.FoundCurrent},
		"only the current value":   {holding("new"), erasure.FoundCurrent},
		"it was written twice":     {holding("new", "new"), erasure.FoundCurrent},
		"it was empty before":      {holding("new", ""), erasure.FoundCurrent},
		"a value of the same size": {holding("new", "old"), erasure.FoundValues},
		"a longer value":           {holding("new", "older"), erasure.FoundValues},
	} {
		inCluster(t, name, func(t *testing.T, c *cluster) {
			test.change(c)
			for range 2 {
				if got, failure := c.erase(t.Context()); got != test.want {
					t.Errorf("the erasure finds %q, want %q. %s", got, test.want, failure)
				}
			}
		})
	}
}

func TestTheMarkOfAnErasure(t *testing.T) {
	inCluster(t, "outlasts an interruption", func(t *testing.T, c *cluster) {
		ctx, interrupt := context.WithCancel(t.Context())
		c.respond = func(int) (erasure.Report, error) {
			interrupt()
			return erasure.Report{Rewritten: 1}, nil
		}
		if _, failure := c.erase(ctx); !strings.Contains(failure, context.Canceled.Error()) {
			t.Errorf("the interrupted erasure ends with %q", failure)
		}
		c.respond = reports()
		if found, failure := c.erase(t.Context()); found != erasure.FoundValues {
			t.Errorf("the second erasure finds %q. %s", found, failure)
		}
	})
	for name, held := range map[string]record.Record{
		"spares a new value": {Value: []byte("new")},
		"keeps a lock delay": {Deleted: true, Lock: &record.Lock{Until: 1}},
	} {
		inCluster(t, name, func(t *testing.T, c *cluster) {
			c.respond = func(n int) (erasure.Report, error) {
				c.held, c.held.Version = held, ago(0)
				return erasure.Report{Rewritten: max(1-n, 0)}, nil
			}
			c.expect(t, "")
			if c.held.Deleted != held.Deleted || c.held.Lock != held.Lock {
				t.Errorf("the key's record is %+v", c.held)
			}
		})
	}
}
