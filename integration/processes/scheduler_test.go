//go:build integration && linux

package processes

import (
	"bufio"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"ringkv/gateway/client"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

const schedulerTTL = 10 * time.Second

// schedulers are three copies of testdata/scheduler. The clocks of two are a day off.
type schedulers struct {
	t       *testing.T
	dir     string
	env     []string
	paths   map[string]string
	running map[string]*exec.Cmd

	mu       sync.Mutex // guards the fields below
	runs     []jobRun
	rejected int // writes of former leaders
}

// A jobRun is a write that a scheduler has seen acknowledged.
type jobRun struct {
	by, key string
	at      time.Time
}

func newSchedulers(t *testing.T, gateways, token string) *schedulers {
	dir := newOutsideModule(t, "main.go", read(t, "testdata/scheduler/main.go"))
	goIn(t, dir, "build", "-ldflags=-s -w")
	path := filepath.Join(dir, "app")
	return &schedulers{t: t, dir: dir, env: []string{"RINGKV_GATEWAY=" + gateways, "CONSUL_HTTP_TOKEN=" + token},
		paths:   map[string]string{"right": path, "ahead": withClock(t, path, day) + "/app", "behind": withClock(t, path, -day) + "/app"},
		running: map[string]*exec.Cmd{}}
}

// start returns the line with which the scheduler has started.
func (s *schedulers) start(name string) string {
	cmd := exec.Command(s.paths[name], name, schedulerTTL.String(), filepath.Join(s.dir, name+".json"))
	cmd.Env, cmd.Stderr = s.env, s.t.Output()
	out, in, err := os.Pipe()
	if err != nil {
		s.t.Fatal(err)
	}
	cmd.Stdout = in
	err = cmd.Start()
	in.Close()
	if err != nil {
		s.t.Fatal(err)
	}
	s.running[name] = cmd
	s.t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	lines := bufio.NewScanner(out)
	out.SetReadDeadline(time.Now().Add(patience))
	if !lines.Scan() {
		s.t.Fatalf("%s doesn't start", name)
	}
	first := lines.Text()
	out.SetReadDeadline(time.Time{})
	go func() {
		defer out.Close()
		for lines.Scan() {
			s.note(name, lines.Text())
		}
	}()
	return first
}

func (s *schedulers) note(name, line string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if key, ok := strings.CutPrefix(line, "ran "); ok {
		s.runs = append(s.runs, jobRun{name, key, time.Now()})
	} else {
		s.rejected++
	}
}

func (s *schedulers) signal(name string, signal syscall.Signal) {
	if err := s.running[name].Process.Signal(signal); err != nil {
		s.t.Fatal(err)
	}
}

func (s *schedulers) end(name string, signal syscall.Signal) {
	s.signal(name, signal)
	s.running[name].Wait()
}

func (s *schedulers) allRuns() []jobRun {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.runs
}

// awaitJobs waits until a scheduler other than except has run three more jobs, and returns its name.
func (s *schedulers) awaitJobs(except string) (leader string) {
	before := len(s.allRuns())
	load.Eventually(s.t, patience, "jobs run", func() error {
		runs := s.allRuns()
		leader = ""
		if len(runs) >= before+3 {
			leader = runs[len(runs)-1].by
		}
		if leader == "" || leader == except {
			return fmt.Errorf("%d have run", len(runs)-before)
		}
		return nil
	})
	return leader
}

// measure checks the longest time without a job during a fault, and after it.
func (s *schedulers) measure(fault string, promised time.Duration, inject func()) {
	s.awaitJobs("")
	from := len(s.allRuns())
	inject()
	s.awaitJobs("")
	runs, longest := s.allRuns(), time.Duration(0)
	for i := from; i < len(runs); i++ {
		longest = max(longest, runs[i].at.Sub(runs[i-1].at))
	}
	s.t.Logf("%s: the longest pause is %v", fault, longest.Round(time.Millisecond))
	if limit := tier.Limit(promised, promised+5*time.Second); longest > limit {
		s.t.Errorf("%s: want at most %v", fault, limit)
	}
}

// judge checks that each job has run once, and that no term has written after a later one.
func (s *schedulers) judge(kv *client.Client) {
	acknowledged := s.allRuns()
	stored, err := kv.List(s.t.Context(), "app/runs/")
	if err != nil {
		s.t.Fatal(err)
	}
	isStored, terms := map[string]bool{}, []string{}
	for i, e := range stored {
		term, ok := strings.CutPrefix(e.Key, fmt.Sprintf("app/runs/%07d/", i))
		if !ok {
			s.t.Fatalf("a job has run twice, or not at all: %s follows %s", e.Key, stored[max(i-1, 0)].Key)
		}
		isStored[e.Key] = true
		terms = append(terms, term)
	}
	if !slices.IsSorted(terms) {
		s.t.Errorf("the terms are out of order: %v", slices.Compact(terms))
	}
	for _, run := range acknowledged {
		if !isStored[run.key] {
			s.t.Errorf("%s is lost", run.key)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.t.Logf("%d jobs in %d terms, and %d rejected writes of former leaders", len(stored), len(slices.Compact(terms)), s.rejected)
}

// A service in another module needs only the Go client, and one ACL rule.
func TestASchedulerRunsEachJobOnce(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	c := newGuarded(t, "", Options{Gateways: 2})
	token := c.Consul.Grant(`key_prefix "app/" { policy = "write" }`).SecretID
	kv := &client.Client{Address: c.Away(t, "g1") + "," + c.Away(t, "g2"), Token: token}
	load.Eventually(t, patience, "the token works", func() error {
		_, err := kv.Put(t.Context(), "app/config/interval", []byte("50ms"))
		return err
	})
	s := newSchedulers(t, kv.Address, token)
	for name := range s.paths {
		if line := s.start(name); line != "started with 50ms, stale: false" {
			t.Fatalf("%s has %s", name, line)
		}
	}

	s.measure("its gateway restarts", time.Second, func() { // the schedulers begin at g1
		c.Stop(t, "g1")
		s.awaitJobs("")
		c.Start(t, "g1")
		c.WaitWhole(t)
	})
	s.measure("its gateway hangs", 3*time.Second, func() {
		for _, gateway := range c.Gateways() { // one of them is the leader's
			c.Freeze(t, gateway)
			s.awaitJobs("")
			c.Thaw(t, gateway)
		}
	})
	outage, faults := time.Second, 2
	if tier.IncludesVerify() {
		outage, faults = 25*time.Second, 200
	}
	s.measure("Consul is frozen", time.Second, func() {
		c.Consul.Pause()
		defer c.Consul.Resume()
		time.Sleep(outage)
	})
	s.measure("the leader is frozen", schedulerTTL+time.Second, func() {
		leader := s.awaitJobs("")
		s.signal(leader, syscall.SIGSTOP)
		defer s.signal(leader, syscall.SIGCONT)
		s.awaitJobs(leader)
	})
	load.Eventually(t, patience, "the thawed leader meets the fence", func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.rejected == 0 {
			return errors.New("no write was rejected")
		}
		return nil
	})

	s.end("behind", syscall.SIGTERM)
	c.Kill(t, "g1", "g2")
	if line := s.start("behind"); line != "started with 50ms, stale: true" {
		t.Errorf("without gateways, a scheduler has %s", line)
	}
	c.Start(t, "g1")
	c.Start(t, "g2")

	if tier.IncludesVerify() {
		c.WaitWhole(t)
		c.setClock(t, "g2", 3*time.Second)
		c.setClock(t, "n1", -3*time.Second)
	}
	s.injectRandomFaults(c, faults)
	s.judge(kv)
}

// injectRandomFaults injects one fault after the other, each while jobs are running.
func (s *schedulers) injectRandomFaults(c *Cluster, n int) {
	t, rng := s.t, newRandom(s.t)
	var leader, server string
	hold := func() { time.Sleep(time.Duration(rng.Int64N(int64(2500 * time.Millisecond)))) }
	faults := map[string]func(){
		"restart a server":   func() { c.Stop(t, server); c.Start(t, server) },
		"kill a server":      func() { c.Kill(t, server); hold(); c.Start(t, server) },
		"freeze a server":    func() { c.Freeze(t, server); hold(); c.Thaw(t, server) },
		"freeze Consul":      func() { c.Consul.Pause(); hold(); c.Consul.Resume() },
		"restart the leader": func() { s.end(leader, syscall.SIGTERM); s.start(leader) },
		"pause the leader":   func() { s.signal(leader, syscall.SIGSTOP); hold(); s.signal(leader, syscall.SIGCONT) },
	}
	if tier.IncludesVerify() { // these take a TTL
		faults["kill the leader"] = func() { s.end(leader, syscall.SIGKILL); s.start(leader) }
		faults["freeze the leader"] = func() {
			s.signal(leader, syscall.SIGSTOP)
			s.awaitJobs(leader)
			s.signal(leader, syscall.SIGCONT)
		}
		// If the gateway is the leader's, it carries out that one's write when it thaws, which is in the next term.
		faults["freeze the leader and its write"] = func() {
			gateway := pick(rng, c.Gateways())
			c.Freeze(t, gateway)
			time.Sleep(200 * time.Millisecond)
			s.signal(leader, syscall.SIGSTOP)
			s.awaitJobs(leader)
			c.Thaw(t, gateway)
			s.signal(leader, syscall.SIGCONT)
		}
	}
	counts := map[string]int{}
	for range n {
		leader = s.awaitJobs("")
		server = pick(rng, slices.Concat(c.Gateways(), c.Gateways(), c.Nodes()))
		name := pick(rng, slices.Sorted(maps.Keys(faults)))
		faults[name]()
		counts[name]++
		c.WaitWhole(t)
	}
	s.awaitJobs("")
	t.Logf("faults: %v", counts)
}
