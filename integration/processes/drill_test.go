//go:build integration && linux

package processes

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/base/poll"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/oracle"
	"ringkv/integration/harness/tier"
)

// An operator runs ringkv's commands in random order, while clients work in the same folders, programs
// are killed, and now and then all nodes are lost. After each command, a map says what the keys must be:
//
//   - If the command has finished, each key has the value, flags, expiry time and holder that the manual says. The
//     counts are true, and folders that are left in Consul are named.
//   - If it has failed, it has changed nothing if it says so, all or nothing if it is one step, and otherwise no more
//     keys than it counts.
//   - Either way, the accounts keep their sum, a lock has one holder, and a key that has ended with its session stays
//     away. A stream's copy of each folder equals the folder, unless the folder is Consul's.
//
// The seed decides the order of the steps. What the clients get done during a command depends on the
// machine, so a failure may take several runs to come again.
func TestDrill(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	rng := newRandom(t)
	d := newDrill(t, rng)
	effective := map[string]int{} // by the name of the step
	take := func(s drillStep) {
		// A step makes any number of choices, which must not change those of the next one.
		d.rng = rand.New(rand.NewPCG(rng.Uint64(), 0))
		d.note("--- %s", s.name)
		if s.take(d) {
			effective[s.name]++
		}
		if err := d.keys.checkSums(drillFolders); err != nil {
			t.Fatalf("after %s, %v", s.name, err)
		}
		d.noteMoment()
	}
	end := time.Now().Add(time.Duration(cmp.Or(*minutes, 2)) * time.Minute)
	for time.Now().Before(end) {
		for _, i := range rng.Perm(len(drillSteps)) {
			if time.Now().Before(end) {
				take(drillSteps[i])
			}
		}
	}
	// On a slow machine, some steps have yet to come, or to find something to do.
	const tries = 40
	for _, s := range drillSteps {
		for try := 0; effective[s.name] == 0; try++ {
			if try == tries {
				t.Fatalf("%q has had no effect in %d tries, so it tests nothing", s.name, tries)
			}
			take(s)
		}
	}
	t.Logf("steps that had an effect: %v\nother events: %v", effective, d.events)
}

// A drill is a cluster, and what the operator and the clients know of it. One goroutine plays all of
// them: it makes the clients' requests while a command runs as a process.
type drill struct {
	migration
	drillModel
	t   *testing.T
	rng *rand.Rand

	inConsul     map[string]bool      // by folder
	lost         map[string]bool      // folders whose owner is unknown
	moved        map[string]time.Time // when a folder last changed its owner
	historySince map[string]time.Time // when a folder last moved, or the cluster was founded
	moments      []drillSnapshot      // the latest times to which an undo may go back
	place        string               // of the backups
	backups      []drillSnapshot      // all that the place has, oldest first

	kv       map[string]*api.KV      // by the address of the gateway
	streams  map[string]*drillStream // by folder
	clock    *oracle.History
	sessions oracle.Sessions
	turns    map[string][]oracle.Turn // by the key of the lock
	serial   int                      // makes values unique

	diary  []string // the latest commands with their output, and the requests of clients
	events map[string]int
}

// A drillSnapshot is the keys at a time, or in a backup.
type drillSnapshot struct {
	name string // of the backup
	time time.Time
	keys drillKeys
}

func newDrill(t *testing.T, rng *rand.Rand) *drill {
	d := &drill{
		Cluster: NewCluster(t, Options{Gateways: 2,
			GatewayEnv: []string{"RINGKV_FROM_CONSUL=" + strings.Join(movingFolders, ",")}}),
		keys: drillKeys{}, earlier: map[string][]drillValue{},
		t: t, rng: rand.New(rand.NewPCG(rng.Uint64(), 0)), place: t.TempDir(),
		inConsul: map[string]bool{}, lost: map[string]bool{},
		moved:        map[string]time.Time{},
		historySince: map[string]time.Time{},
		kv:           map[string]*api.KV{}, clock: oracle.NewHistory(nil),
		sessions: oracle.Sessions{}, turns: map[string][]oracle.Turn{}, events: map[string]int{},
	}
	for _, gateway := range d.Gateways() {
		d.kv[d.Address(t, gateway)] = d.keysAt(t, gateway)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the last steps:\n%s", strings.Join(d.diary, "\n"))
		}
	})
	for _, folder := range drillFolders {
		d.inConsul[folder], d.historySince[folder] = slices.Contains(movingFolders, folder), time.Now()
		d.fill(folder)
	}
	d.startStreams()
	d.expectKeys()
	d.noteMoment()
	return d
}

func (d *drill) note(format string, args ...any) {
	const kept = 150
	line := time.Now().Format("15:04:05.000 ") + fmt.Sprintf(format, args...)
	d.diary = append(d.diary[max(0, len(d.diary)-kept):], line)
}

// noteMoment keeps the present keys for an undo, unless one of them is about to expire.
func (d *drill) noteMoment() {
	const kept = 12
	now := time.Now()
	for _, v := range d.keys {
		if v.expiredAt(now.Add(expiryMargin)) {
			return
		}
	}
	d.moments = append(d.moments[max(0, len(d.moments)-kept):], drillSnapshot{time: now, keys: maps.Clone(d.keys)})
}

// A drillCommand is a command of ringkv, with all that the judge needs to know of it.
type drillCommand struct {
	line    string
	folder  string        // where clients work meanwhile; it may contain several of drillFolders
	clients []drillClient // if there are none, no program is killed meanwhile either
	effect  drillEffect
	atomic  bool
	moves   string   // the folder whose owner it changes
	omits   []string // folders in Consul, which the output has to name
	refusal string   // a regular expression for a refusal that would be right
	// inspect checks what else a command has done once it has finished. The model still has the clients' writes.
	inspect func(r drillResult) error
}

// A drillResult is how a command has ended.
type drillResult struct {
	status       int
	output       string
	began, ended time.Time
	keys         drillKeys // read before ended
	changed      []string  // keys that only the command can have changed
}

func (r drillResult) says(pattern string) bool {
	return regexp.MustCompile(pattern).MatchString(r.output)
}

// carryOut runs a command, and judges the keys. After a failure it runs it again as an operator would,
// in the end without clients and faults. It reports whether the command has finished and changed a key.
func (d *drill) carryOut(c drillCommand) (effective bool) {
	const busyAttempts, attempts = 2, 6
	var r drillResult
	for attempt := range attempts {
		if attempt == busyAttempts {
			c.clients = nil
		}
		r = d.execute(c)
		finished, err := d.judge(c, r)
		if err == nil && finished && c.inspect != nil {
			err = c.inspect(r)
		}
		if err = cmp.Or(err, d.checkOwners(c, r)); err != nil {
			d.t.Fatalf("ringkv %s has ended with %d, but %v\n%s", c.line, r.status, err, r.output)
		}
		d.accept(r.keys)
		d.checkStreams(r)
		switch {
		case finished:
			return len(r.changed) > 0
		case c.refusal != "" && r.says(c.refusal):
			d.events["refusals"]++
			return false
		}
		d.events["failed commands"]++
	}
	d.t.Fatalf("ringkv %s has failed %d times. What it lacks to be finished: %v\n%s", c.line, attempts,
		d.checkFinished(c, r), r.output)
	return false
}

// execute runs a command once, and reads the keys afterwards.
func (d *drill) execute(c drillCommand) (r drillResult) {
	gateway, victim := pick(d.rng, d.Gateways()), ""
	if c.clients != nil && d.rng.IntN(8) == 0 {
		victim = pick(d.rng, []string{gateway, pick(d.rng, d.Nodes())})
	}
	pause := []time.Duration{10, 100, 400}[d.rng.IntN(3)] * time.Millisecond // at most, between two requests
	d.note("ringkv %s, at %s", c.line, gateway)
	r.began = time.Now()
	verb, rest, _ := strings.Cut(c.line, " ")
	p := d.begin(d.t, verb+" -gateway "+d.Address(d.t, gateway)+" "+rest)
	for running := c.clients != nil; running && time.Since(r.began) < patience; {
		select {
		case <-p.Ended():
			running = false
		case <-time.After(time.Duration(d.rng.Int64N(int64(pause)))):
			if victim == "" {
				d.work(c.folder, c.clients, 1)
				continue
			}
			d.note("  kill and start %s", victim)
			d.restart(d.t, victim)
			d.events["programs killed during a command"]++
			victim = ""
			defer d.WaitWhole(d.t)
		}
	}
	r.status, r.output = awaitExit(d.t, p), p.Tail(64<<10)
	d.note("exit status %d\n%s", r.status, strings.TrimSpace(r.output))
	r.keys = d.readKeys()
	r.ended = time.Now()
	r.changed = d.changedIn(r.keys, r.ended)
	return r
}

// expectKeys compares the keys with the model when no command has run.
func (d *drill) expectKeys() {
	r := drillResult{began: time.Now()}
	r.keys = d.readKeys()
	r.ended = time.Now()
	if err := d.explain(r, noEffect); err != nil {
		d.t.Fatalf("without a command, %v", err)
	}
	d.accept(r.keys)
	d.checkStreams(r)
}

// readKeys lists all folders as a client of Consul's API does.
func (d *drill) readKeys() drillKeys {
	keys := drillKeys{}
	for _, folder := range drillFolders {
		d.retry("a list of "+folder, func(gateway string) error {
			r := d.client.Do(d.t.Context(), "GET", gateway, "/v1/kv/"+folder+"?recurse", nil)
			switch answered := r.Status == 200 || r.Status == 404; {
			case d.lost[folder] && answered:
				d.t.Fatalf("Consul has only old copies of %s, but its list is %.500v", folder, r)
			case r.Status == 200:
				return keys.addList(r.Text)
			case r.Status == 404, d.lost[folder] && r.Status >= 500:
				return nil
			}
			return fmt.Errorf("%v", r)
		})
	}
	return keys
}

// checkOwners reads which folders are in Consul. Only a move may change that.
func (d *drill) checkOwners(c drillCommand, r drillResult) error {
	var table struct {
		Folders map[string]struct{ In string }
	}
	d.retry("the table of folders", func(gateway string) error {
		return d.client.Ask(d.t, gateway, "/folders", &table)
	})
	for _, folder := range movingFolders {
		in := table.Folders[folder].In
		switch moved := d.inConsul[folder] != (in == "consul"); {
		case d.lost[folder]:
		case moved && (folder != c.moves || r.says("was not moved|nothing was moved")),
			folder == c.moves && r.status == 0 && !r.says("(?i)"+folder+" is in "+in):
			return fmt.Errorf("%s is in %q", folder, in)
		case moved:
			d.inConsul[folder], d.historySince[folder] = in == "consul", time.Now()
			d.moved[folder] = time.Now()
		}
	}
	return nil
}

// retry repeats a request through any gateway until it has a definite answer.
func (d *drill) retry(what string, try func(gateway string) error) {
	load.Eventually(d.t, patience, what, func() error {
		err := try(d.Address(d.t, d.Gateways()[rand.IntN(len(d.Gateways()))]))
		if err != nil {
			d.note("  %s: %.200v", what, err)
			poll.Pause(d.t.Context(), 200*time.Millisecond)
		}
		return err
	})
}
