//go:build integration && linux

package processes

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/kvtest"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/node/highwater"
)

// What deploy/docs/migration.md says is true. Each part has folders of its own.
func TestMigration(t *testing.T) {
	t.Parallel()
	m := newMigration(t, consultest.StartDurable(t))
	t.Run("waiting clients", m.followChanges)
	t.Run("counters", m.countWhileMoving)
	t.Run("killed movers", func(t *testing.T) { m.killMovers(t, "command closed", "gateway copy") })
	t.Run("a late write", m.writeLate)
	t.Run("locks", m.moveHeldLocks)
	t.Run("a forgotten client", m.forgetAClient)
	t.Run("large values", m.releaseLargeValues)
	t.Run("ringkv's own routes", m.refuseOwnRoutes)
	t.Run("backup", m.backUp)
	t.Run("another flag", m.nameOtherGateways)
	t.Run("without Consul", m.loseConsul)
	t.Run("delete everything", m.deleteEverything)
}

// Every request is forwarded as it is, consul-template follows a move, and movers are killed in the steps that
// TestMigration leaves out.
func TestMigrationInDetail(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	m := newMigration(t, consultest.StartDurable(t))
	t.Run("any request", func(t *testing.T) {
		other := consultest.StartDurable(t)
		m.waitMarked(t)
		kvtest.RunForwarded(t, other.Addr, m.Address(t, "g1"), harmless)
	})
	t.Run("consul-template", m.renderWhileMoving)
	t.Run("killed movers", func(t *testing.T) {
		m.killMovers(t, "command copy", "command drain", "gateway drain", "gateway closed")
	})
}

// waitMarked waits until each node has stored its high-water mark since the table of folders was written. Those writes
// change Consul's index of a list of all keys.
func (m migration) waitMarked(t *testing.T) {
	t.Helper()
	kv := m.Consul.Client.KV()
	load.Eventually(t, patience, "all nodes have stored their marks", func() error {
		table, _, err := kv.Get("ringkv/ringkv-node/folders", nil)
		if table == nil {
			return cmp.Or(err, errors.New("Consul has no table of folders"))
		}
		for _, id := range m.Nodes() {
			mark, _, err := kv.Get(highwater.Key("ringkv-node", id), nil)
			if mark == nil || mark.ModifyIndex < table.ModifyIndex {
				return cmp.Or(err, fmt.Errorf("%s has no mark that is newer than the table", id))
			}
		}
		return nil
	})
}

// harmless matches the requests of kvtest that a gateway doesn't answer exactly as its Consul would.
var harmless = regexp.MustCompile(strings.Join([]string{
	`^GET e\?raw$`,                                              // the Content-Type of an empty value
	`^GET \?keys&pretty$`,                                       // a newline after an empty list
	`^PUT a\?.*(acquire|release)=s.*&`, `^PUT a\?cas=0&acquire`, // Consul's refusal quotes via=ringkv
	`^DELETE a\?(recurse&cas|cas=<b>&recurse)`, // the same
	`^PUT /v1/txn\?index=x`,                    // the gateway drops the index, without checking it
	`-tree","Key":""`, `^GET tea$`,             // all keys include Consul's placement, so such a transaction gets 501
}, "|"))

// A migration is a cluster with two gateways that have -from-consul '*'. They reach Consul by link.
type migration struct {
	*Cluster
	link  *consulLink
	token string // of the commands
}

func newMigration(t *testing.T, consul *consultest.Agent) migration {
	link := newConsulLink(t, consul.Addr)
	return migration{link: link, Cluster: NewCluster(t, Options{Consul: consul, Gateways: 2,
		GatewayEnv: []string{"RINGKV_FROM_CONSUL=*", "RINGKV_MAX_VALUE=1MiB", "CONSUL_HTTP_ADDR=" + link.addr}})}
}

// begin starts ringkv with a line of arguments, at g1 unless they name another gateway.
func (m migration) begin(t *testing.T, line string) *subprocess.Process {
	t.Helper()
	p, err := subprocess.Start(subprocess.Command{Name: "ringkv " + line, Path: program("ringkv"),
		Args: strings.Fields(line), Log: filepath.Join(t.TempDir(), "log"),
		Env: []string{"RINGKV_GATEWAY=" + m.Address(t, "g1"), "CONSUL_HTTP_TOKEN=" + m.token}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Kill() })
	return p
}

// expectEnd wants a command's exit status, and these texts in what it prints.
func expectEnd(t *testing.T, p *subprocess.Process, status int, texts ...string) {
	t.Helper()
	got, out := awaitExit(t, p), p.Tail(64<<10)
	if got != status || slices.ContainsFunc(texts, func(s string) bool { return !strings.Contains(out, s) }) {
		t.Fatalf("%s ends with %d, want %d and %q:\n%s", p.Name, got, status, texts, out)
	}
}

func (m migration) run(t *testing.T, line string, status int, texts ...string) {
	t.Helper()
	expectEnd(t, m.begin(t, line), status, texts...)
}

// move adopts or releases a folder, with a -hold that is long enough on any machine.
func (m migration) move(t *testing.T, verb, folder, gateway string) {
	t.Helper()
	m.run(t, fmt.Sprintf("%s -yes -hold 2m -gateway %s %s", verb, m.Address(t, gateway), folder), 0,
		"Requests waited")
}

func putKey(t *testing.T, kv *api.KV, key, value string) {
	t.Helper()
	if _, err := kv.Put(&api.KVPair{Key: key, Value: []byte(value)}, nil); err != nil {
		t.Fatalf("put %s: %v", key, err)
	}
}

// expectKey wants a value, or no key if that is empty.
func expectKey(t *testing.T, kv *api.KV, key, want string) {
	t.Helper()
	pair, _, err := kv.Get(key, nil)
	if err != nil || (pair == nil) != (want == "") || (pair != nil && string(pair.Value) != want) {
		t.Errorf("%s is %.200s (%v), want %.50q", key, fmt.Sprint(pair), err, want)
	}
}

// followChanges has blocking queries wait while their folder moves. Without its slash, the folder's name
// is a prefix that spans both stores.
func (m migration) followChanges(t *testing.T) {
	kv, gateway := m.keysAt(t, "g1"), m.Address(t, "g2")
	putKey(t, m.Consul.Client.KV(), "app/a", "first")
	putKey(t, m.Consul.Client.KV(), "app/b", "same")
	for _, verb := range []string{"adopt", "release", "adopt"} {
		paths := []string{"app/a?", "app/?recurse&", "app?recurse&"}
		waiters, before := map[string]*waiter{}, map[string]seen{}
		for _, path := range paths {
			waiters[path] = dial(t, gateway)
			_ = waiters[path].conn.SetDeadline(time.Now().Add(patience))
			before[path] = waiters[path].get(t, path, "0")
			waiters[path].send(t, path, before[path].index)
		}
		m.move(t, verb, "app/", "g1")
		putKey(t, kv, "app/a", verb)
		for path, w := range waiters {
			s := w.receive(t) // the switch itself may end the query, once
			if s.value != verb {
				s = w.get(t, path, s.index)
			}
			late := w.get(t, path, before[path].index) // as from a client that has slept through the switch
			if s.value != verb || late.value != verb {
				t.Errorf("after %s, clients of %s hear of %q and %q", verb, path, s.value, late.value)
			}
		}
	}
}

// renderWhileMoving is followChanges for consul-template, which only long tests build.
func (m migration) renderWhileMoving(t *testing.T) {
	putKey(t, m.Consul.Client.KV(), "rendered/a", "first")
	putKey(t, m.Consul.Client.KV(), "rendered/b", "same")
	versions := renderAll(t, m.Address(t, "g2"),
		`{{key "rendered/a"}} {{range ls "rendered"}}{{.Key}}={{.Value}} {{end}}`)
	for _, verb := range []string{"adopt", "release", "adopt"} {
		m.move(t, verb, "rendered/", "g1")
		putKey(t, m.keysAt(t, "g1"), "rendered/a", verb)
		load.Eventually(t, patience, "the file follows", func() error {
			if file := latest(versions()); file != verb+" a="+verb+" b=same " {
				return fmt.Errorf("after %s, it is %q", verb, file)
			}
			return nil
		})
	}
	for _, file := range versions() {
		if words := strings.Fields(file); len(words) != 3 || words[1] == "a=" || words[2] != "b=same" {
			t.Errorf("a version of the file is %q", file)
		}
	}
}

// writeLate delays a client's write on its way to Consul, until the folder is ringkv's.
func (m migration) writeLate(t *testing.T) {
	kv := m.keysAt(t, "g2")
	putKey(t, kv, "late/k", "old")
	held := m.link.hold(t, func(request, _ string) bool { return strings.HasPrefix(request, "PUT /v1/kv/late/k") })
	result := make(chan error, 1)
	go func() {
		pair := &api.KVPair{Key: "late/k", Value: []byte("new")}
		_, err := kv.Put(pair, new(api.WriteOptions).WithContext(t.Context()))
		result <- err
	}()
	held.await(t)
	m.move(t, "adopt", "late/", "g1")
	m.run(t, "folders", 0)
	held.deliver()
	if err := <-result; err == nil || !strings.Contains(err.Error(), "outcome_unknown") {
		t.Errorf("the write ends with %v, want an unknown outcome", err)
	}
	expectKey(t, kv, "late/k", "old")
	m.run(t, "folders", 1, "late/k was written in Consul")
	m.run(t, "release -yes -replace -hold 2m late/", 0, "late/k was written in Consul", "will be replaced")
	expectKey(t, m.Consul.Client.KV(), "late/k", "old")
	m.run(t, "folders", 0)
}

// moveHeldLocks moves a folder there and back while consul lock runs a command, and a leader makes fenced writes.
func (m migration) moveHeldLocks(t *testing.T) {
	held := filepath.Join(t.TempDir(), "held")
	lock := exec.CommandContext(t.Context(), consulProgram(t), "lock", "-http-addr", m.Address(t, "g2"),
		"-child-exit-code", "jobs/a", fmt.Sprintf("touch %[1]s; while [ -e %[1]s ]; do sleep 0.02; done", held))
	if err := lock.Start(); err != nil {
		t.Fatal(err)
	}
	load.Eventually(t, patience, "the lock is held", func() error { _, err := os.Stat(held); return err })

	const key = "jobs/core/lock"
	kv, sessions, leader := m.keysAt(t, "g2"), m.Consul.Client.Session(), ""
	acquires := func(session string) bool {
		ok, _, err := kv.Acquire(&api.KVPair{Key: key, Session: session}, nil)
		if err != nil {
			t.Fatal(err)
		}
		return ok
	}
	// The leader's session ends, and the store that has the lock by then frees it.
	failOver := func() {
		next, _, err := sessions.CreateNoChecks(&api.SessionEntry{LockDelay: time.Millisecond}, nil)
		if err == nil && leader != "" {
			if acquires(next) {
				t.Fatal("the lock has a second holder")
			}
			_, err = sessions.Destroy(leader, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		load.Eventually(t, patience, "the next leader acquires the lock", func() error {
			if !acquires(next) {
				return errors.New("it is refused")
			}
			return nil
		})
		leader = next
	}
	writeFenced := func() {
		ok, _, _, err := kv.Txn(api.KVTxnOps{{Verb: api.KVCheckSession, Key: key, Session: leader},
			{Verb: api.KVSet, Key: "jobs/data/a", Value: []byte(leader)}}, nil)
		if !ok {
			t.Fatal("the leader can't write:", err)
		}
	}
	failOver()
	writeFenced()
	for _, verb := range []string{"adopt", "release"} {
		m.run(t, verb+" -yes jobs/data/", 1, key, `move all of "jobs/"`, "1 obstacle")
		m.move(t, verb, "jobs/", "g1")
		if verb == "adopt" {
			before := time.Now().Format(time.RFC3339Nano)
			putKey(t, kv, "jobs/mistake", "1")
			m.run(t, "undo -yes -to "+before+" jobs/", 0, "a running program holds the lock jobs/a/.lock")
		} else if p, _, err := kv.Get(key, nil); p == nil || p.LockIndex != 2 || p.CreateIndex != p.ModifyIndex {
			t.Errorf("Consul has %+v (%v), without the mark by which a later release knows a mover's holder", p, err)
		}
		writeFenced()
		failOver()
		writeFenced()
		m.run(t, "folders", 0)
	}
	if err := cmp.Or(os.Remove(held), lock.Wait()); err != nil {
		t.Fatal("consul lock has lost its lock:", err)
	}

	// Consul has a lock delay, and shows it only to those who try to acquire the key.
	session, _, err := sessions.CreateNoChecks(&api.SessionEntry{LockDelay: time.Minute}, nil)
	if err == nil {
		_, _, err = kv.Acquire(&api.KVPair{Key: "delayed/lock", Session: session}, nil)
	}
	if err == nil {
		_, err = sessions.Destroy(session, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	m.run(t, "adopt -yes delayed/", 1, `"delayed/lock" has just lost its session`)
	m.run(t, "rm delayed/lock", 0)
}

// releaseLargeValues has a value that doesn't fit into a transaction of Consul, and one that doesn't fit
// into Consul.
func (m migration) releaseLargeValues(t *testing.T) {
	kv, large := m.keysAt(t, "g2"), strings.Repeat("\x00\xffab", 100<<10)
	m.move(t, "adopt", "large/", "g1")
	putKey(t, kv, "large/400", large)
	putKey(t, kv, "large/800", large+large)
	m.run(t, "release -yes large/", 1, `"large/800"`, "512 KB")
	expectKey(t, kv, "large/800", large+large)
	m.run(t, "rm large/800", 0)
	m.move(t, "release", "large/", "g1")
	expectKey(t, m.Consul.Client.KV(), "large/400", large)
	expectKey(t, kv, "large/800", "")
}

// refuseOwnRoutes checks the limitations that the manual lists.
func (m migration) refuseOwnRoutes(t *testing.T) {
	kv, gateway := m.keysAt(t, "g2"), m.Address(t, "g2")
	putKey(t, kv, "own/consul/k", "theirs")
	putKey(t, kv, "own/ringkv/k", "ours")
	before := time.Now().UTC().Format(time.RFC3339Nano)
	m.move(t, "adopt", "own/ringkv/", "g1")
	m.expect(t, gateway, []question{
		{"", "GET /kv/own/consul/k", 501},
		{"", "PUT /kv/own/consul/k", 501},
		{"", "PUT /v1/kv/own/consul/k?ttl=1h", 501},
		{"", "GET /log/own/consul/k", 501},
		{"", "GET /at/" + before + "/kv/own/consul/k", 501},
		{"", "GET /kv/own/ringkv/k", 200},
		{"", "GET /log/own/ringkv/k", 200},
		{"", "GET /at/" + before + "/kv/own/ringkv/k", 410},
	}...)
	m.run(t, "undo -yes -to "+before+" own/ringkv/", 1, "nothing was changed")
	for path, body := range map[string]string{
		"PUT /v1/txn": `[{"KV":{"Verb":"delete","Key":"own/consul/k"}},
			{"KV":{"Verb":"delete","Key":"own/ringkv/k"}}]`,
		"POST /import": `{"key":"own/consul/new","value":"v"}`,
	} {
		method, path, _ := strings.Cut(path, " ")
		if r := m.client.Do(t.Context(), method, gateway, path, &body); r.Status != 501 {
			t.Errorf("%s %s = %v, want 501", method, path, r)
		}
	}
	m.run(t, "ls -r own/", 0, "own/consul/k\nown/ringkv/k\n")
	if r := m.ask(t, gateway, "", "GET /export?prefix=own/"); !strings.Contains(r.Text, "ours") ||
		strings.Contains(r.Text, "own/consul") {
		t.Errorf("the export is %v, want only the adopted key", r)
	}
}

// backUp wants the adopted keys in a backup, and not ringkv's outdated copies of released ones.
func (m migration) backUp(t *testing.T) {
	dir := t.TempDir()
	m.run(t, "backup "+dir, 0, "Read back: whole")
	file, err := gzip.NewReader(bytes.NewReader(read(t, files(t, dir, "*.gz")[0])))
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(file)
	for key, want := range map[string]bool{"own/ringkv/k": true, "own/consul/k": false, "late/k": false,
		".ringkv/folders": false} {
		if err != nil || bytes.Contains(text, []byte(`"`+key+`"`)) != want {
			t.Errorf("the backup has %s: want %v (%v)\n%.2000s", key, want, err, text)
		}
	}
}

func (m migration) nameOtherGateways(t *testing.T) {
	m.Start(t, "g3", "RINGKV_FROM_CONSUL=app/")
	id := "-" + port(t, m.Address(t, "g3"))
	load.Eventually(t, patience, "ringkv folders finds the gateway", func() error {
		if p := m.begin(t, "folders"); awaitExit(t, p) != 1 {
			return fmt.Errorf("it prints %s", p.Tail(1<<10))
		}
		return nil
	})
	m.run(t, "folders", 1, id+" has another -from-consul")
	m.run(t, "adopt -yes other/", 1, id, "don't have -from-consul '*'")
	m.run(t, "release -yes app/", 1, id)
	m.Stop(t, "g3")
	m.Forget("g3")
	m.run(t, "folders", 0)
}

func (m migration) loseConsul(t *testing.T) {
	m.link.cut(t)
	m.expect(t, m.Address(t, "g1"), []question{
		{"", "PUT /v1/kv/app/lost", 200},
		{"", "GET /v1/kv/app/lost", 200},
		{"", "GET /v1/kv/app/?recurse", 200},
		{"", "GET /v1/kv/own/consul/k", 500},
		{"", "PUT /v1/kv/own/consul/k", 500},
		{"", "GET /v1/kv/?recurse", 500},
	}...)
	m.run(t, "folders", 1, "app/", "the report is incomplete")
	m.run(t, "release -yes app/", 1)
}

func (m migration) deleteEverything(t *testing.T) {
	const placement = "ringkv/ringkv-node/placement"
	kv := m.keysAt(t, "g1")
	putKey(t, kv, "top", "v")
	expectKey(t, kv, placement, "")
	for _, path := range []string{placement, "ringkv/?recurse", "ring?recurse", "?recurse"} {
		m.expect(t, m.Address(t, "g1"), question{"", "DELETE /v1/kv/" + path, 200})
	}
	if keys, _, err := kv.Keys("", "", nil); err != nil || len(keys) > 0 {
		t.Errorf("the keys %q are left (%v)", keys, err)
	}
	if pair, _, err := m.Consul.Client.KV().Get(placement, nil); pair == nil {
		t.Errorf("the placement is gone (%v)", err)
	}
	m.expect(t, m.Address(t, "g2"), question{"", "PUT /kv/app/a", 200}) // app/ is still adopted
}

// Tokens have the same rights in both stores, and only an operator who sees all keys can move them.
func TestMigrationWithACLs(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	m := migration{Cluster: newGuarded(t, "none", Options{GatewayEnv: []string{"RINGKV_FROM_CONSUL=*"}})}
	for _, key := range []string{"app/secret", "doc/x"} {
		putKey(t, m.Consul.Client.KV(), key, "hidden")
	}
	// Clients without a token must not get this one's rights.
	if _, err := m.Consul.Client.Agent().UpdateDefaultACLToken(consultest.Root, nil); err != nil {
		t.Fatal(err)
	}
	const operator = `key_prefix "ringkv/ringkv-node/" { policy = "write" }` + "\n"
	app := m.Consul.Grant(appRules)
	expectRights := func() {
		t.Helper()
		for _, addr := range []string{m.Away(t, "g1"), m.Address(t, "g1")} {
			m.expect(t, addr, []question{
				{tokenHeader(app), "PUT /v1/kv/app/x", 200},
				{"", "GET /v1/kv/app/x?token=" + app.SecretID, 200},
				{tokenHeader(app), "GET /v1/kv/app/secret", 403},
				{tokenHeader(app), "PUT /v1/kv/doc/x", 403},
				{tokenHeader(app), "DELETE /v1/kv/app?recurse", 403},
				{tokenHeader(app), "DELETE /v1/kv/?recurse", 403},
				{tokenHeader(app), "GET /folders", 403},
				{tokenHeader(app), "PUT /folders/restored", 403},
				{tokenHeader(app), "DELETE /folders/consul-keys", 403},
				{"", "GET /v1/kv/app/x", 403},
				{"", "PUT /v1/kv/app/x", 403},
			}...)
			if r := m.ask(t, addr, tokenHeader(app), "GET /v1/kv/?keys"); strings.Contains(r.Text, "secret") ||
				!strings.Contains(r.Text, "app/x") || !strings.Contains(r.Text, "doc/x") {
				t.Errorf("the list of all keys is %v", r)
			}
		}
	}
	expectRights()
	for token, says := range map[string]string{
		"":           "token",
		app.SecretID: "token",
		m.Consul.Grant(operator + appRules).SecretID: "can't read all keys",
		m.Consul.Grant(operator).SecretID:            "can't read all keys",
		m.Consul.Grant(`key "ringkv/ringkv-node/placement" { policy = "write" }
			key_prefix "app/" { policy = "read" }`).SecretID: "key:write on ringkv/ringkv-node/mover",
	} {
		m.token = token
		m.run(t, "adopt -yes app/", 1, says)
	}
	m.token = m.Consul.Grant(operator + `key_prefix "app/" { policy = "read" }`).SecretID
	m.run(t, "adopt -yes -hold 2m -gateway "+m.Away(t, "g1")+" app/", 0, "2 keys")
	m.run(t, "folders", 0)
	expectRights()
	m.expect(t, m.Away(t, "g1"), question{tokenHeader(app), "PUT /v1/kv/app/new", 200})
	m.run(t, "release -yes app/", 1, "app/ was not moved", "key:write")
	m.token = m.Consul.Grant(operator + `key_prefix "app/" { policy = "write" }`).SecretID
	m.move(t, "release", "app/", "g1")
	expectKey(t, m.Consul.Client.KV(), "app/new", "value")
	expectRights()
	t.Run("a second holder", m.reportSecondHolderWithACLs)
}
