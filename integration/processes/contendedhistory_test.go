//go:build integration && linux

package processes

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/oracle"
	"ringkv/integration/harness/tier"
)

const (
	rivalCount     = 9
	contestTime    = 1500 * time.Millisecond
	maxRivalTries  = 400
	readsOfEachLog = 2 // through each gateway
	undosOfEachKey = 50
)

// Nine clients compete for one key through three gateways. Each log of the key has every acknowledged write once, and no
// rejected write, whichever replicas answer.
func TestHistoryIsWhatClientsWereTold(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	c := NewCluster(t, Options{Gateways: 3})
	c.waitForPast(t, func(since time.Time) bool { return time.Since(since) > asof.Skew })
	var contests []*contest
	compete := func(stage string) (puts *contest) {
		puts = c.runContest(t, stage+"/put", (*rival).put)
		contests = append(contests, puts, c.runContest(t, stage+"/cas", (*rival).swap),
			c.runContest(t, stage+"/lock", (*rival).elect))
		return puts
	}
	checkLogs := func(when string) {
		for _, k := range contests {
			k.checkLogs(t, when)
		}
	}

	for _, op := range compete("healthy").history.Ops() {
		if op.Outcome == oracle.Unknown {
			t.Errorf("all nodes are healthy, but %v", op)
		}
	}
	checkLogs("on healthy nodes")

	c.Kill(t, "n3")
	c.WaitRing(t, "n1", "n2")
	compete("down")
	checkLogs("with a node down")

	c.Start(t, "n3")
	c.WaitWhole(t)
	c.Start(t, "n4")
	c.Start(t, "n5")
	compete("joining")
	c.WaitWhole(t)
	c.awaitInSync(t)
	checkLogs("after two joins")

	for _, k := range contests {
		k.checkUndos(t)
	}
}

// A contest is the writes of all rivals to one key. Each try has a value of its own.
type contest struct {
	*Cluster
	key     string
	since   string // the version of the first write, which has no rival
	history *oracle.History
}

// A rival is one client in a contest.
type rival struct {
	*contest
	id, tries     int
	addr, session string
}

// runContest has all rivals repeat a step for a while.
func (c *Cluster) runContest(t *testing.T, key string, step func(*rival, *testing.T)) *contest {
	k := &contest{Cluster: c, key: key, history: oracle.NewHistory(nil)}
	first := k.history.Begin(rivalCount, oracle.Put, key, "first")
	k.since = c.awaitOK(t, "PUT", "g1", "/kv/"+key, "first").Version
	first.End(oracle.OK, oracle.Answer{Version: k.since})
	var rivals []*rival
	for id := range rivalCount {
		gateway := c.Gateways()[id%len(c.Gateways())]
		rivals = append(rivals, &rival{contest: k, id: id, addr: c.Address(t, gateway), session: c.lastingSession(t)})
	}
	var running sync.WaitGroup
	end := time.Now().Add(contestTime)
	for _, r := range rivals {
		running.Go(func() {
			for r.tries < maxRivalTries && time.Now().Before(end) {
				step(r, t)
			}
		})
	}
	running.Wait()
	return k
}

func (r *rival) newValue() string {
	r.tries++
	return fmt.Sprintf("client %d try %d", r.id, r.tries)
}

// send sends a PUT to Consul's API, notes its outcome, and reports whether it was acknowledged.
func (r *rival) send(t *testing.T, op oracle.Running, query, value string) bool {
	reply := r.client.Do(t.Context(), "PUT", r.addr, "/v1/kv/"+r.key+query, &value)
	outcome := oracle.Failed
	switch {
	case reply.Err != nil, strings.Contains(reply.Text, "a write may have happened"):
		outcome = oracle.Unknown
	case reply.Status == http.StatusOK && strings.TrimSpace(reply.Text) == "true":
		outcome = oracle.OK
	}
	op.End(outcome, oracle.Answer{Found: outcome == oracle.OK, Detail: reply.String()})
	return outcome == oracle.OK
}

func (r *rival) write(t *testing.T, query string) bool {
	value := r.newValue()
	return r.send(t, r.history.Begin(r.id, oracle.Put, r.key, value), query, value)
}

// put writes without a condition. Every other rival does so through /kv/.
func (r *rival) put(t *testing.T) {
	if r.id%2 == 0 {
		r.write(t, "")
		return
	}
	value := r.newValue()
	op := r.history.Begin(r.id, oracle.Put, r.key, value)
	op.End(r.client.Put(t.Context(), r.addr, r.key, value).Verdict(oracle.Put))
}

// swap replaces the value that it has just read.
func (r *rival) swap(t *testing.T) {
	var read api.KVPairs
	reply := r.client.Do(t.Context(), "GET", r.addr, "/v1/kv/"+r.key, nil)
	if json.Unmarshal([]byte(reply.Text), &read) != nil || len(read) != 1 {
		return
	}
	value := r.newValue()
	r.send(t, r.history.BeginCas(r.id, r.key, value, string(read[0].Value), false), fmt.Sprint("?cas=", read[0].ModifyIndex), value)
}

// elect tries to acquire the lock, and releases it at once for the next election.
func (r *rival) elect(t *testing.T) {
	if r.write(t, "?acquire="+r.session) {
		r.write(t, "?release="+r.session)
	}
}

func (k *contest) readLog(t *testing.T, gateway string) oracle.Log {
	t.Helper()
	log := oracle.Log{Key: k.key, Since: k.since, Call: k.history.Now()}
	text := k.awaitOK(t, "GET", gateway, "/log/"+k.key+"?values=100&since="+k.since, "").Text
	for line := range strings.Lines(text) {
		var change oracle.Change
		if err := json.Unmarshal([]byte(line), &change); err != nil {
			t.Fatalf("the log of %s has the line %q: %v", k.key, line, err)
		}
		log.Changes = append(log.Changes, change)
	}
	return log
}

// checkLogs reads the log several times through each gateway, and logs the counts.
func (k *contest) checkLogs(t *testing.T, when string) {
	t.Helper()
	ops, outcomes := k.history.Ops(), map[oracle.Outcome]int{}
	for _, op := range ops {
		outcomes[op.Outcome]++
	}
	if outcomes[oracle.OK] < rivalCount {
		t.Errorf("%s has only %d acknowledged writes, which shows nothing. The last is %v",
			k.key, outcomes[oracle.OK], ops[len(ops)-1])
	}
	faults := map[oracle.LogFaultKind]int{}
	for _, gateway := range k.Gateways() {
		for range readsOfEachLog {
			log := k.readLog(t, gateway)
			if len(log.Changes) == 0 || log.Changes[0].Version != k.since {
				t.Fatalf("%s, the log of %s at %s lacks its first write", when, k.key, gateway)
			}
			for _, f := range log.Faults(ops) {
				if faults[f.Kind]++; faults[f.Kind] == 1 {
					t.Errorf("%s, in the log of %s at %s, %v", when, k.key, gateway, f)
				}
			}
		}
	}
	t.Logf("%s, %s: %d writes acknowledged, %d rejected, %d unknown; in %d logs, %d rejected, %d missing, %d repeated, %d misplaced",
		k.key, when, outcomes[oracle.OK], outcomes[oracle.Failed], outcomes[oracle.Unknown], readsOfEachLog*len(k.Gateways()),
		faults[oracle.Rejected], faults[oracle.Missing], faults[oracle.Repeated], faults[oracle.Misplaced])
}

// checkUndos goes back to just before some winners, which must restore the winner before. It spoils the log for checkLogs.
func (k *contest) checkUndos(t *testing.T) {
	t.Helper()
	outcomes := map[string]oracle.Outcome{}
	for _, op := range k.history.Ops() {
		outcomes[op.Value] = op.Outcome
	}
	var winners []oracle.Change
	for _, change := range k.readLog(t, "g1").Changes {
		if outcomes[change.Value] == oracle.OK {
			winners = append(winners, change)
		}
	}
	undos, wrong := 0, 0
	for i := 1; i < len(winners); i += len(winners)/undosOfEachKey + 1 {
		to, err := record.ParseVersion(winners[i].Version)
		if err != nil {
			t.Fatal(err)
		}
		to.Writer--
		addr := k.Address(t, k.Gateways()[undos%len(k.Gateways())])
		var restored load.Reply
		load.Eventually(t, patience, "an undo of "+k.key, func() error {
			restored = k.client.Do(t.Context(), "POST", addr, "/undo/"+k.key+"?to="+to.String(), nil, "If-Match: *")
			if restored.Success {
				restored = k.client.Get(t.Context(), addr, k.key)
			}
			if !restored.Success {
				return fmt.Errorf("it gets %v", restored)
			}
			return nil
		})
		undos++
		outcome, isSent := outcomes[restored.Value]
		if restored.Value != winners[i-1].Value && (!isSent || outcome != oracle.Unknown) {
			wrong++
			t.Errorf("an undo of %s to just before %v restores %q (%v), want %v",
				k.key, winners[i], restored.Value, outcome, winners[i-1])
		}
	}
	t.Logf("%s: %d of %d undos have restored a wrong value", k.key, wrong, undos)
}
