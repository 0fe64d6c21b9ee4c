//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// These are numbers of clients for each server.
const fewClients, saturatingClients, excessClients = 4, 48, 4 * 48

// capacityOptions are the flags that no other scenario reads.
type capacityOptions struct {
	sizes, systems, profiles string
	rounds                   int
	each                     time.Duration
	headline                 bool
}

var standardCapacity = capacityOptions{sizes: "3,6,12", systems: "ringkv,consul,etcd", rounds: 3, each: 2 * time.Second}

// A rival is a system with a leader, beside which ringkv is measured.
type rival struct {
	name  string
	start starter
}

var rivals = []rival{{"Consul", (*quotaCluster).startConsulKV}, {"etcd", (*quotaCluster).startEtcd}}

// A capacityRun is the scenario capacity.
type capacityRun struct {
	*scale
	image   string
	chosen  []capacityKind
	columns []capacityColumn
}

// nodeCounts returns -sizes in rising order, and checks the other options.
func (o capacityOptions) nodeCounts() (sizes []int, err error) {
	if o.rounds < 1 || o.each < quotaPeriod {
		return nil, fmt.Errorf("-rounds must be at least 1, and -each at least %v", quotaPeriod)
	}
	for name := range strings.SplitSeq(o.systems, ",") {
		if !slices.Contains(strings.Split(standardCapacity.systems, ","), name) {
			return nil, fmt.Errorf("-systems: %q is none of %s", name, standardCapacity.systems)
		}
	}
	for text := range strings.SplitSeq(o.sizes, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < 3 {
			return nil, fmt.Errorf("-sizes: %q is not a number of 3 or more", text)
		}
		sizes = append(sizes, n)
	}
	slices.Sort(sizes)
	return slices.Compact(sizes), nil
}

// capacity measures the rates of clusters whose servers each have the same small share of a CPU.
func (s *scale) capacity(ctx context.Context) error {
	sizes, err := s.nodeCounts()
	if err != nil {
		return err
	}
	if s.try && s.sizes == standardCapacity.sizes {
		sizes = []int{4}
	}
	chosen, err := choose(capacityKinds, s.kinds)
	if err != nil {
		return fmt.Errorf("-kinds: %w", err)
	}
	image, remove, err := emptyImage()
	if err != nil {
		return err
	}
	s.cleanups = append(s.cleanups, remove)
	// The clients leave more of the machine to the servers with one thread and few collections.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	defer debug.SetGCPercent(debug.SetGCPercent(800))

	c := &capacityRun{scale: s, image: image, chosen: chosen}
	for i := 0; i < len(sizes) && strings.Contains(s.systems, "ringkv"); i++ {
		if err := c.measureNodes(ctx, sizes[i], i == len(sizes)-1 && !s.headline); err != nil {
			return err
		}
	}
	largest := len(c.columns) - 1
	for _, r := range rivals {
		if strings.Contains(s.systems, strings.ToLower(r.name)) {
			if err := c.measureRival(ctx, r); err != nil {
				return err
			}
		}
	}
	for i, other := range c.columns {
		if largest >= 0 && i != largest && (i == 0 || i > largest) {
			for row, l := range c.columns[largest].cells {
				s.compare(l.String(), perSecond(l.rate()), other.title, perSecond(other.cells[row].rate()))
			}
		}
	}
	s.capacityColumns = c.columns
	return nil
}

// takeTurns measures the n-th round of each load. Another one comes first each time.
func (c *capacityRun) takeTurns(ctx context.Context, loads []*quotaLoad, n int) error {
	for i := range loads {
		l := loads[(i+n)%len(loads)]
		if err := l.measure(ctx, sized(c.scale, c.each, 4*quotaPeriod)); err != nil {
			return fmt.Errorf("%v: %w", l, err)
		}
	}
	return nil
}

// measureNodes adds the column of one size of ringkv. With stress, it also tries overload and a node that hangs.
func (c *capacityRun) measureNodes(ctx context.Context, nodes int, stress bool) error {
	var builds []*quotaCluster
	for _, build := range c.builds() {
		q, err := c.deployUnderQuota(ctx, (*quotaCluster).startNodes, build, nodes)
		if err != nil {
			return err
		}
		builds = append(builds, q)
	}
	column := capacityColumn{title: builds[0].name}
	for _, kind := range c.chosen {
		l, err := c.measureKind(ctx, builds, kind, stress)
		if err == nil && c.profiles != "" {
			err = c.saveProfiles(ctx, l)
		}
		if err != nil {
			return err
		}
		column.cells = append(column.cells, l)
	}
	c.columns = append(c.columns, column)
	if stress && slices.Contains(names(c.chosen), firstLists) {
		if err := c.measureHungNode(ctx, builds); err != nil {
			return fmt.Errorf("lists while a node hangs: %w", err)
		}
	}
	return stopAll(builds)
}

func stopAll(clusters []*quotaCluster) (err error) {
	for _, q := range clusters {
		err = errors.Join(err, q.containers.setQuota(ampleQuota), q.stop()) // even an exit takes CPU time
	}
	return err
}

// measureKind prints the rows of one kind of request, and returns the first build's load with saturatingClients.
func (c *capacityRun) measureKind(
	ctx context.Context, builds []*quotaCluster, kind capacityKind, stress bool,
) (*quotaLoad, error) {
	levels := []int{saturatingClients}
	if stress && kind.name == firstLists {
		levels = append(levels, fewClients)
	}
	if stress {
		levels = append(levels, excessClients)
	}
	for i := 0; i < len(builds) && kind.name == repeatedLists; i++ {
		if err := builds[i].cacheFolders(ctx); err != nil {
			return nil, err
		}
	}
	loads, best := map[int][]*quotaLoad{}, make([]float64, len(builds))
	for _, level := range levels {
		var err error
		if loads[level], err = c.measureBuilds(ctx, builds, kind, level); err != nil {
			return nil, err
		}
		for i, l := range loads[level] {
			best[i] = max(best[i], l.rate())
		}
	}
	build := []string{"", "other build: "}
	for i, few := range loads[fewClients] {
		l := loads[saturatingClients][i]
		c.compare(build[i]+l.String()+": CPU for each", micros(l.cpu()),
			number(few.clients)+" clients", micros(few.cpu()))
	}
	for i, l := range loads[excessClients] {
		c.compare(build[i]+l.String(), perSecond(l.rate()), "the best rate", perSecond(best[i]))
	}
	return loads[saturatingClients][0], nil
}

// measureBuilds measures and prints a load of each build, with so many clients for each node.
func (c *capacityRun) measureBuilds(
	ctx context.Context, builds []*quotaCluster, kind capacityKind, clients int,
) (loads []*quotaLoad, err error) {
	for _, q := range builds {
		loads = append(loads, &quotaLoad{cluster: q, kind: kind, clients: clients * len(q.addrs)})
	}
	const readsIntoCache = `ringkv_folder_reads_total{kind="full"}`
	node := endpoint{addr: builds[0].addrs[0]}
	listedBefore := builds[0].listed.Load()
	before, err := node.metric(ctx, readsIntoCache)
	for n := 0; n < sized(c.scale, c.rounds, 1) && err == nil; n++ {
		err = c.takeTurns(ctx, loads, n)
	}
	if err != nil {
		return nil, err
	}
	if kind.name == firstLists {
		after, err := node.metric(ctx, readsIntoCache)
		if err := errors.Join(err, builds[0].checkListsWereFirst()); err != nil {
			return nil, err
		}
		listsOfNode := float64(builds[0].listed.Load()-listedBefore) / float64(len(builds[0].addrs))
		c.note("first lists that a node has read again, into its folder cache", count(after-before)+" of about "+count(listsOfNode))
	}
	var cells []quantity
	for _, l := range loads {
		cells = append(cells, l.details())
	}
	c.compareBuilds(loads[0].String(), cells)
	return loads, nil
}

// measureRival adds a column with the best size and way of asking for each kind. To save time, a way gets no further
// round while even its best one is far behind.
func (c *capacityRun) measureRival(ctx context.Context, r rival) error {
	var clusters []*quotaCluster
	for _, servers := range sized(c.scale, []int{3, 5}, []int{3}) {
		q, err := c.deployUnderQuota(ctx, r.start, "", servers)
		if err != nil {
			return err
		}
		clusters = append(clusters, q)
	}
	column := capacityColumn{title: r.name}
	for _, kind := range c.chosen {
		var all []*quotaLoad
		for _, q := range clusters {
			for _, leaderOnly := range []bool{true, false} {
				clients := saturatingClients * len(q.addrs)
				all = append(all, &quotaLoad{cluster: q, kind: kind, clients: clients, leaderOnly: leaderOnly})
			}
		}
		for n := range sized(c.scale, c.rounds, 1) {
			if err := c.takeTurns(ctx, contenders(all), n); err != nil {
				return err
			}
		}
		for _, l := range all {
			c.row(l.String(), "", l.details().text, "")
		}
		if fastest(all).rate() == 0 && !c.try {
			return fmt.Errorf("%s: %s has answered no request", kind.title, r.name)
		}
		column.cells = append(column.cells, fastest(all))
	}
	c.columns = append(c.columns, column)
	return stopAll(clusters)
}

func fastest(loads []*quotaLoad) *quotaLoad {
	return slices.MaxFunc(loads, func(a, b *quotaLoad) int { return cmp.Compare(a.rate(), b.rate()) })
}

// contenders leaves out the loads whose rounds are all below 70 % of the highest median. One round isn't enough,
// since a garbage collection under the quota can take most of it.
func contenders(loads []*quotaLoad) []*quotaLoad {
	least := 0.7 * fastest(loads).rate()
	return slices.DeleteFunc(slices.Clone(loads), func(l *quotaLoad) bool {
		return len(l.rounds) > 1 && !slices.ContainsFunc(l.rounds, func(r round) bool { return r.rate >= least })
	})
}

// measureHungNode has one client send first lists from the moment at which another node freezes. The quota is lifted,
// since its pauses would hide the wait for that node.
func (c *capacityRun) measureHungNode(ctx context.Context, builds []*quotaCluster) error {
	rounds, err := inTurns(builds, sized(c.scale, c.rounds, 1), func(q *quotaCluster) (figures, error) {
		hung := q.containers[len(q.containers)-1:]
		if err := errors.Join(q.containers.setQuota(ampleQuota), q.awaitHealthy(ctx), hung.do("pause")); err != nil {
			return figures{}, err
		}
		t, lister := new(tally), endpoint{addr: q.addrs[0]}.client(ctx)
		defer lister.close()
		for began := time.Now(); time.Since(began) < c.each && ctx.Err() == nil; {
			sent := time.Now()
			if err := lister.list(q.unlisted(), "recurse", q.each); err != nil {
				t.failed(ctx, err)
			} else {
				t.answered(time.Since(sent))
			}
		}
		// Only a few lists come before the node is suspected, so the slowest one takes the place of the p99.
		return figures{p50: t.percentile(50), p99: t.percentile(100)}, errors.Join(hung.do("unpause"), t.err())
	})
	if err != nil {
		return err
	}
	show := func(millis float64) quantity { return quantity{millis, short(millis) + " ms"} }
	var usual, slowest []quantity
	for _, r := range rounds {
		usual, slowest = append(usual, medianOf(r, p50, show)), append(slowest, medianOf(r, p99, show))
	}
	c.compareBuilds(builds[0].name+" without the quota, one hangs: p50 of a first list", usual)
	c.compareBuilds("the slowest of these lists", slowest)
	return nil
}

// saveProfiles runs a load once more, unmeasured, and saves each node's CPU profile. A node yields only nine samples a
// second, so give pprof the files of all nodes together.
func (c *capacityRun) saveProfiles(ctx context.Context, l *quotaLoad) error {
	if err := os.MkdirAll(c.profiles, 0o755); err != nil {
		return err
	}
	path := fmt.Sprintf("/debug/pprof/profile?seconds=%.0f", sized(c.scale, max(1, 5*c.each.Seconds()), 1))
	return l.during(ctx, func(generator) error {
		var group errgroup.Group
		for i, addr := range l.cluster.addrs {
			group.Go(func() error {
				profile, err := endpoint{addr: addr}.get(ctx, path)
				if err != nil {
					return fmt.Errorf("profile node %d: %w", i+1, err)
				}
				name := fmt.Sprintf("%s-%d-n%d.pprof", l.kind.name, len(l.cluster.addrs), i+1)
				return os.WriteFile(filepath.Join(c.profiles, name), profile, 0o644)
			})
		}
		return group.Wait()
	})
}
