package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/usage"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

// Whichever ranges the nodes add up, the answer is the one that reading all keys gives.
func TestSumsOfNodesAndReadsGiveTheSameSizes(t *testing.T) {
	tier.CI(t)
	const rangeKeys = 3000
	var keys []string
	var records []record.Record
	sizes := map[string]int64{}
	for i := range fallbackKeys + 3*rangeKeys {
		keys = append(keys, fmt.Sprintf("app/%02d%s%d", i/2000, []string{"/", "-", "-/"}[i%3], i))
		records = append(records, record.Record{Key: keys[i], Value: make([]byte, 1+i%4), Type: "t"})
		sizes[keys[i]] = int64(1 + i%4)
	}
	f := newStore(t, records...)
	slices.Sort(keys)
	var reads, asked atomic.Int64
	f.Before(func(clustertest.Op, string) error { reads.Add(1); return nil })
	view, err := placementtest.NewView(placementtest.Chain(t, 1, "a"), &placement.Snapshot{
		Members: []placement.Member{{ID: "a", Weight: 1, Addr: "a:1"}}})
	if err != nil {
		t.Fatal(err)
	}
	var spoil func(q usage.Query, a *usage.Answer) error
	node := func(_ context.Context, _ placement.Member, q usage.Query) (*usage.Answer, error) {
		asked.Add(1)
		from, found := slices.BinarySearch(keys, q.After)
		if found {
			from++
		}
		a, some := new(usage.Answer), keys[from:]
		if len(some) > rangeKeys {
			some, a.Until = some[:rangeKeys], some[rangeKeys-1]
		}
		for _, key := range some {
			a.Folders = append(a.Folders, usage.Folder{Name: key[:strings.LastIndex(key, "/")+1],
				Keys: 1, Bytes: sizes[key]})
		}
		return a, spoil(q, a)
	}
	h := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	httpapi.MountKV(h, authz.NewStore(nil), httpapi.Limits{MaxValue: 1 << 20, MaxInflight: 5 << 20})
	Mount(h, authz.NewStore(f), authz.NewSums(usage.NewNodes(func() *placement.View { return view }, nil, node)))
	const request = "GET /du?prefix=app/&after=app/00-5"
	_, want := serve(newRouter(t, f), request, "")
	all := reads.Load()

	check := func(name, request string, leastReads, mostReads, mostAsked int64) {
		t.Helper()
		reads.Store(0)
		asked.Store(0)
		if code, got := serve(h, request, ""); code != 200 || got != want || got == "" {
			t.Errorf("%s: %d\n%.500s\nwant\n%.500s", name, code, got, want)
		}
		if reads.Load() < leastReads || reads.Load() > mostReads || asked.Load() > mostAsked {
			t.Errorf("%s: %d reads of %d, and %d questions", name, reads.Load(), all, asked.Load())
		}
	}
	spoil = func(usage.Query, *usage.Answer) error { return nil }
	check("all is well", request, 0, 0, 9)
	spoil = func(q usage.Query, a *usage.Answer) error {
		if asked.Load() > 1 && q.After < "app/05" {
			a.Balance, a.Folders = 1, nil
		}
		return nil
	}
	check("replicas differ in the second range", request, 1, all-1, 9)
	spoil = func(usage.Query, *usage.Answer) error { return errors.New("it is overloaded") }
	check("a node that fails", request, all, all+2, 1)

	h.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"app": {"app/": consulacl.Read, keys[len(keys)-1]: ""}}))
	spoil = func(usage.Query, *usage.Answer) error { return nil }
	if code, got := serve(h, "GET /du?prefix=app/&token=app&after="+keys[len(keys)-9], ""); code != 403 {
		t.Errorf("with a token that may not read one key: %d %s", code, got)
	}
}
