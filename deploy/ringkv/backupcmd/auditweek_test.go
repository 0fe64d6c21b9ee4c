//go:build unix

package backupcmd

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/keyfile"
	"ringkv/gateway/formats/reason"
	"ringkv/hashring/membership"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

const weekHours = 7 * 24

// weekRights says whether each token of the week may write a key. All may read all keys. A token's description is its name.
var weekRights = map[string]func(key string) bool{
	"operator": func(string) bool { return true },
	"backup":   func(key string) bool { return key == record.BackupKey },
	"checkout": func(key string) bool { return strings.HasPrefix(key, "checkout/") },
	"search":   func(key string) bool { return strings.HasPrefix(key, "search/") },
}

// withACLs adds the tokens of weekRights to the stand-in for Consul, as far as nodes and gateways ask about them.
func withACLs(consul http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		token := r.Header.Get("X-Consul-Token")
		mayWrite, isKnown := weekRights[token]
		body, _ := io.ReadAll(r.Body) // a request that breaks off fails below
		r.Body = io.NopCloser(bytes.NewReader(body))
		var ops api.TxnOps
		isQuestion := r.URL.Path == "/v1/txn" && json.Unmarshal(body, &ops) == nil && !slices.ContainsFunc(ops, func(op *api.TxnOp) bool {
			return op.KV == nil || (op.KV.Verb != api.KVCheckIndex && op.KV.Verb != api.KVCheckNotExists)
		})
		switch {
		case r.URL.Path == "/v1/internal/acl/authorize":
			_, _ = w.Write(body) // it proves nothing, so each key is checked
		case r.URL.Path == "/v1/acl/token/self" && isKnown:
			_ = json.NewEncoder(w).Encode(api.ACLToken{AccessorID: "accessor-of-" + token, Description: token})
		case r.URL.Path == "/v1/acl/token/self", isQuestion && !isKnown && token != "anonymous":
			http.Error(w, "ACL not found", http.StatusForbidden)
		case strings.HasPrefix(r.URL.Path, "/v1/acl/token/"): // the gateway may not read rules, so it asks about each key
			http.Error(w, "Permission denied", http.StatusForbidden)
		case isQuestion:
			var result api.TxnResponse
			for i, op := range ops {
				what := "failed index check"
				if !isKnown || (op.KV.Verb == api.KVCheckNotExists && !mayWrite(op.KV.Key)) {
					what = "Permission denied: token with AccessorID 'accessor-of-" + token + "' lacks permission"
				}
				result.Errors = append(result.Errors, &api.TxnError{OpIndex: i, What: what})
			}
			w.WriteHeader(http.StatusConflict)
			_ = json.NewEncoder(w).Encode(result)
		default:
			consul.ServeHTTP(w, r)
		}
	})
}

// An acknowledgedWrite is a line of the ledger of a week.
type acknowledgedWrite struct {
	at, acknowledged           time.Time // the write has its timestamp in between
	key, value, author, reason string    // the value is empty for a deletion
}

// A week has the clients of a cluster, and what they were told.
type week struct {
	clitest.Shell
	random *rand.Rand
	ledger []acknowledgedWrite
	keys   map[string]string
}

// change makes a put, a deletion or a transaction as one of two teams.
func (w *week) change() {
	team, why := []string{"checkout", "search"}[w.random.IntN(2)], fmt.Sprint("ticket ", len(w.ledger))
	var ops api.TxnOps
	var writes []acknowledgedWrite
	for _, n := range w.random.Perm(12)[:1+w.random.IntN(3)] {
		write := acknowledgedWrite{at: time.Now(), key: fmt.Sprint(team, "/", n), value: fmt.Sprint("v", w.random.Uint32()),
			author: team, reason: why}
		op := &api.KVTxnOp{Verb: api.KVSet, Key: write.key, Value: []byte(write.value)}
		if w.keys[write.key] != "" && n > 0 && w.random.IntN(4) == 0 {
			write.value, op = "", &api.KVTxnOp{Verb: api.KVDelete, Key: write.key}
		}
		w.keys[write.key] = write.value
		ops, writes = append(ops, &api.TxnOp{KV: op}), append(writes, write)
	}
	method, path := http.MethodPut, "/v1/txn"
	body, _ := json.Marshal(ops) // never fails for this type
	if len(writes) == 1 {
		path, body = "/kv/"+writes[0].key, []byte(writes[0].value)
		if writes[0].value == "" {
			method = http.MethodDelete
		}
	}
	request, err := http.NewRequestWithContext(w.T.Context(), method, "http://"+w.Addr+path, bytes.NewReader(body))
	if err != nil {
		w.T.Fatal(err)
	}
	request.Header = http.Header{"X-Consul-Token": {team}, reason.Header: {reason.Encode(why)}}
	resp, err := w.HTTP.Do(request)
	if err != nil {
		w.T.Fatal(err)
	}
	defer resp.Body.Close()
	if text, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusOK {
		w.T.Fatalf("%s %s: %s: %s", method, path, resp.Status, text)
	}
	for _, write := range writes {
		write.acknowledged = time.Now()
		w.ledger = append(w.ledger, write)
	}
}

func (w *week) keysAt(at time.Time) map[string]string {
	keys := map[string]string{}
	for _, write := range w.ledger {
		if write.at.After(at) {
			break
		}
		keys[write.key] = write.value
	}
	maps.DeleteFunc(keys, func(_, value string) bool { return value == "" })
	return keys
}

// A company backs up each hour for a week, during which a node is killed and a backup fails. It then loses the whole cluster.
//
// An idle cluster takes a quarter of a minute of CPU for each hour of fake time. So it runs only around each backup, while its
// clients write, and is switched off for the rest of the hour.
func TestAWeekOfBackupsOutlivesItsCluster(t *testing.T) {
	clitest.Serial(t)
	tier.Verify(t)
	tier.SkipUnderRace(t)
	clitest.WithCluster(t, inprocess.Options{Nodes: inprocess.None, Gateways: inprocess.None}, func(t *testing.T, c clitest.Cluster) {
		consul := c.ProxyTo(inprocess.ConsulAddress)
		consul.ErrorLog = log.New(io.Discard, "", 0) // each program that stops ends its blocking queries
		settings := []string{"CONSUL_HTTP_ADDR=" + c.Serve(t, "s1", withACLs(consul)), "CONSUL_HTTP_TOKEN=operator"}
		c.Cluster = c.Neighbor(t, inprocess.Options{NodeArgs: append([]string{"-stop-wait", "0s"}, settings...), GatewayArgs: settings})
		nodes := []string{"n1", "n2", "n3"}
		start := func(names ...string) {
			for _, name := range names {
				c.Start(t, name)
			}
			c.WaitWhole(t)
		}
		start("n1", "n2", "n3", "g1")
		c.Addr = c.Address(t, "g1")
		clitest.SetGateway(t, c.Addr)
		c.OutwaitSkew()
		s := c.Shell()
		w := &week{Shell: s, random: rand.New(rand.NewPCG(tier.Seed(t), 0)), keys: map[string]string{}}
		place := t.TempDir()
		timer, backup := s.With("CONSUL_HTTP_TOKEN=backup"), "ringkv backup -keep-days 30 -encrypt-to "+testRecipient(t)+" "+place
		s.Run(1, "token", backup)
		timer.Run(1, "lacks", "ringkv put checkout/0 v")
		w.change()
		timer.Run(0, "of one moment", backup)
		began := time.Now()
		var ended time.Time
		running := []string{"n1", "n2", "n3", "g1"}
		changes := func(n int) {
			for range n {
				time.Sleep(20*time.Millisecond + time.Duration(w.random.Int64N(int64(time.Second))))
				w.change()
			}
		}
		for hour := range weekHours {
			changes(2)
			c.Signal(t, running...)
			for _, name := range running {
				if err := c.AwaitExit(t, name); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(time.Until(began.Add(time.Duration(hour+1) * time.Hour)))
			if hour == weekHours/4+3 {
				running = append(running, "n2")
			}
			for _, name := range running {
				c.Start(t, name)
			}
			c.WaitReady(t, "g1")
			changes(2)
			if hour == weekHours/4 { // it misses three backups
				c.Kill(t, "n2")
				running = []string{"n1", "n3", "g1"}
			}
			changes(2)
			ended = time.Now().Truncate(time.Second)
			if hour == weekHours/2 {
				timer.With("RINGKV_GATEWAY="+c.Address(t, "g2")).Run(1, "the backup has failed", backup)
			} else {
				timer.Run(0, "changes since", backup)
			}
			if t.Failed() {
				return
			}
		}

		c.Kill(t, running...)
		t.Logf("%d backups and %d change files are left", len(filesOfKind(place, "ringkv-")), len(filesOfKind(place, "changes-")))
		w.expectAudit(place, began)
		for _, id := range nodes {
			c.Wipe(t, id)
		}
		if _, err := c.ConsulClient(t, inprocess.ConsulAddress).KV().Delete(membership.Key(clitest.NodeService), nil); err != nil {
			t.Fatal(err)
		}
		start("n1", "n2", "n3", "g1")
		c.OutwaitSkew()
		t.Setenv("CONSUL_HTTP_TOKEN", "operator")
		for i := range 50 {
			at := began.Add(time.Duration(w.random.Int64N(int64(ended.Sub(began)))))
			if busy := w.ledger[w.random.IntN(len(w.ledger))].acknowledged.Add(10 * time.Millisecond); i%5 > 0 && busy.After(began) && busy.Before(ended) {
				at = busy // most random times are within a pause
			}
			c.Expect(0, "", "restore", "-at", at.Format(time.RFC3339Nano), "-replace", "-delete", "-yes", "-identity",
				testIdentity, place)
			got := map[string]string{}
			for line := range strings.Lines(c.Expect(0, "", "export")) {
				rec, _ := keyfile.ParseLine([]byte(line))
				got[rec.Key] = string(rec.Value)
			}
			if want := w.keysAt(at); !maps.Equal(got, want) {
				t.Errorf("the keys of %v are\n%v\nwant\n%v", at, got, want)
			}
		}
	})
}

// expectAudit checks that the backups have each write since a time once, with its author and its reason.
func (w *week) expectAudit(place string, since time.Time) {
	var got, want []string
	for _, write := range w.ledger {
		if write.at.After(since) {
			value := "-"
			if write.value != "" {
				value = fmt.Sprintf("%q", write.value)
			}
			want = append(want, strings.Join([]string{write.key, write.author, value, write.reason}, "|"))
		}
	}
	for line := range strings.Lines(w.Expect(0, "", "log", "-from", place, "-identity", testIdentity, "-since",
		since.Format(time.RFC3339Nano))) {
		cells := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		author, _, _ := strings.Cut(cells[4], ",")
		got = append(got, strings.Join([]string{cells[3], author, cells[5], cells[6]}, "|"))
	}
	slices.Sort(got)
	slices.Sort(want)
	for i := range max(len(got), len(want)) {
		if i >= min(len(got), len(want)) || got[i] != want[i] {
			w.T.Fatalf("the log has %d changes, and the ledger %d. They part at %q and %q", len(got), len(want),
				got[i:min(i+1, len(got))], want[i:min(i+1, len(want))])
		}
	}
	w.T.Logf("the backups have all %d changes, with their authors and reasons", len(got))
}
