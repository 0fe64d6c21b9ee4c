//go:build integration && linux

package processes

import (
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

const (
	leakedPassword = "correct-horse-battery-staple"
	deletedKey     = "app/deleted"
	rotatedKey     = "app/rotated"
	bystanderKey   = "app/user"
)

// With ACLs and HTTPS, ringkv erase takes a password off all disks and out of all responses, and changes nothing else.
func TestErase(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	released := buildReleased(t)
	e := newEraseTest(t)
	const writeKeys, operate = `key_prefix "app/" { policy = "write" }`, ` key_prefix "ringkv/" { policy = "write" }`
	operator := e.Consul.Grant(writeKeys + operate)
	e.storePasswords(t)

	for rules, want := range map[string]string{
		writeKeys: "this is for operators",
		operate + ` key_prefix "app/" { policy = "read" }`: "key:write",
	} {
		e.expectExit(t, e.command(t, e.Consul.Grant(rules).SecretID, "erase", "-yes", deletedKey), 1, "nothing was erased", want)
	}
	// The denied requests have erased nothing, and the searches of expectErased can find the password.
	if files, requests := e.filesWithPassword(t), e.responsesWithPassword(t); len(files) < 3 || len(requests) < 3 {
		t.Fatalf("before the erasure, the password is only in %q and %q", files, requests)
	}

	e.killHalfway(t, e.command(t, operator.SecretID, "erase", "-yes", rotatedKey))
	e.expectExit(t, e.command(t, operator.SecretID, "erase", "-yes", rotatedKey), 0, "n4: ", "no old value is left")
	if !regexp.MustCompile(`are erased.*` + rotatedKey + `.*` + operator.AccessorID).MatchString(e.process(t, "g1").Tail(1 << 20)) {
		t.Errorf("the gateway hasn't logged the erasure with the accessor %s", operator.AccessorID)
	}
	e.expectExit(t, e.command(t, operator.SecretID, "erase", "-yes", deletedKey), 0)
	e.expectErased(t, "after the erasure")

	e.end = syscall.SIGKILL
	for _, name := range slices.Concat(e.Nodes(), e.Gateways()) {
		e.replace(t, name, released)
	}
	e.WaitWhole(t)
	e.expectErased(t, "on the last release")
	e.replace(t, "g1", e.options.Programs)
	e.WaitWhole(t)
	e.must(t, "PUT", "/kv/"+rotatedKey, leakedPassword)
	e.must(t, "PUT", "/kv/"+rotatedKey, "new")
	e.expectExit(t, e.command(t, operator.SecretID, "erase", "-yes", rotatedKey), 0, "no old value is left")
	if files := e.filesWithPassword(t); len(files) > 0 {
		t.Errorf("after an erasure on nodes of the last release, the password is in %q", files)
	}
}

// An eraseTest is the state of TestErase.
type eraseTest struct {
	*Cluster
	ledger   *writeLedger
	certFile string
	start    string // a version from before the first password
	cursor   string // of /watch/app/, from then
}

func newEraseTest(t *testing.T) *eraseTest {
	dir, cert := t.TempDir(), newCertificate(t, "localhost")
	certFile, keyFile := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	key, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	if err = errors.Join(err,
		os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600),
		os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]}), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	// With four nodes, a transaction's decision can lie on one that doesn't have the key.
	c := newGuarded(t, "auto", Options{Nodes: 4, KeepsWayBack: true,
		GatewayEnv: []string{"RINGKV_TLS_CERT_FILE=" + certFile, "RINGKV_TLS_KEY_FILE=" + keyFile}})
	c.token = consultest.Root
	return &eraseTest{Cluster: c, certFile: certFile}
}

// command returns a run of ringkv that reaches the gateway by HTTPS.
func (e *eraseTest) command(t *testing.T, token string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), program("ringkv"), args...)
	cmd.Env = append(os.Environ(), "RINGKV_GATEWAY=https://localhost:"+port(t, e.Address(t, "g1")),
		"CONSUL_CACERT="+e.certFile, "CONSUL_HTTP_TOKEN="+token)
	return cmd
}

// expectExit runs a command. Its output must have all texts.
func (e *eraseTest) expectExit(t *testing.T, cmd *exec.Cmd, status int, texts ...string) {
	t.Helper()
	out, err := cmd.CombinedOutput()
	output := string(out)
	isMissing := func(text string) bool { return !strings.Contains(output, text) }
	if cmd.ProcessState.ExitCode() != status || slices.ContainsFunc(texts, isMissing) {
		t.Fatalf("ringkv %q = %v, want status %d and %q:\n%s", cmd.Args[1:], err, status, texts, output)
	}
}

// send makes one request with full rights.
func (e *eraseTest) send(t *testing.T, name, method, path, body string) load.Reply {
	return e.client.Do(t.Context(), method, e.Address(t, name), path, &body, "X-Consul-Token: "+e.token)
}

// must repeats a request to the gateway until it gets 200.
func (e *eraseTest) must(t *testing.T, method, path, body string) (r load.Reply) {
	t.Helper()
	load.Eventually(t, patience, method+" "+path, func() error {
		if r = e.send(t, "g1", method, path, body); r.Status != 200 {
			return errors.New(r.String())
		}
		return nil
	})
	return r
}

// storePasswords writes the password to two keys by PUT, apply and a transaction, each time beside another key. Then it
// deletes one of the two, and overwrites the other.
func (e *eraseTest) storePasswords(t *testing.T) {
	load.Eventually(t, patience, "the history covers new writes", func() error {
		e.start = record.At(time.Now()).String()
		if r := e.send(t, "g1", "GET", "/at/"+e.start+"/export", ""); r.Status != 200 {
			return errors.New(r.String())
		}
		return nil
	})
	e.ledger = newWriteLedger(e.Cluster)
	e.cursor = regexp.MustCompile(`"cursor":"([^"]+)"`).FindStringSubmatch(e.must(t, "GET", "/watch/app/?once", "").Text)[1]
	for _, way := range []string{"PUT", "apply", "transaction"} {
		keys := load.KeySet{deletedKey: leakedPassword + " by " + way, rotatedKey: way + " of " + leakedPassword, bystanderKey: way}
		dir := t.TempDir()
		var operations []string
		for key, value := range keys {
			if way == "PUT" {
				e.must(t, "PUT", "/kv/"+key, value)
			}
			if err := os.WriteFile(filepath.Join(dir, filepath.Base(key)), []byte(value), 0o600); err != nil {
				t.Fatal(err)
			}
			operations = append(operations, fmt.Sprintf(`{"KV":{"Verb":"set","Key":%q,"Value":%q}}`, key,
				base64.StdEncoding.EncodeToString([]byte(value))))
		}
		switch way {
		case "apply":
			e.expectExit(t, e.command(t, e.token, "apply", "-yes", dir, "app/"), 0)
		case "transaction":
			e.must(t, "PUT", "/v1/txn", "["+strings.Join(operations, ",")+"]")
		}
		e.ledger.recordPuts(keys)
		e.ledger.snapshot("after the " + way)
		e.must(t, "GET", "/v1/kv/app/?recurse&index=1&wait=1ms", "") // fills the folder cache
	}
	e.must(t, "DELETE", "/kv/"+deletedKey, "")
	e.ledger.recordDeletes(load.KeySet{deletedKey: ""})
	e.must(t, "PUT", "/kv/"+rotatedKey, "new")
	e.ledger.recordPuts(load.KeySet{rotatedKey: "new"})
	e.ledger.snapshot("after the rotation")
	e.ledger.expectHistory(t, "before the erasure")
}

// killHalfway runs an erasure of rotatedKey, in which a replica dies while it compacts. It starts that node again.
func (e *eraseTest) killHalfway(t *testing.T, erase *exec.Cmd) {
	nodes := e.Nodes()
	victim := nodes[slices.IndexFunc(nodes, func(id string) bool { return e.send(t, id, "GET", "/local/"+rotatedKey, "").Status == 200 })]
	e.Kill(t, victim)
	usual := e.programs[victim]
	faulty := usual
	faulty.Path = program("kvnode-faults")
	e.programs[victim] = faulty
	e.Start(t, victim, killAt("compact-linked", 1))
	e.WaitWhole(t)

	e.expectExit(t, erase, 1, victim+": it is down", "an old value may remain on "+victim+":")
	e.AwaitExit(t, victim)
	e.programs[victim] = usual
	e.Start(t, victim)
	e.WaitWhole(t)
}

// filesWithPassword returns the files of all nodes that have the password in any encoding, as NODE/FILE.
func (e *eraseTest) filesWithPassword(t *testing.T) (found []string) {
	t.Helper()
	for _, node := range e.Nodes() {
		if err := filepath.WalkDir(e.NodeData(node), func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() || strings.Contains(d.Name(), "reserve") { // a reserve is large, and empty
				return err
			}
			text, err := os.ReadFile(path)
			if hasText(text, leakedPassword) {
				found = append(found, node+"/"+d.Name())
			}
			if errors.Is(err, fs.ErrNotExist) { // compaction has removed it
				return nil
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
	return found
}

// responsesWithPassword returns the reads, of the gateway and of the nodes, whose responses have the password.
func (e *eraseTest) responsesWithPassword(t *testing.T) (found []string) {
	t.Helper()
	read := func(name, path string) {
		var r load.Reply
		load.Eventually(t, patience, "GET "+path+" at "+name, func() error {
			if r = e.send(t, name, "GET", path, ""); !slices.Contains([]int{200, 404, 410}, r.Status) {
				return errors.New(r.String())
			}
			return nil
		})
		if hasText([]byte(r.Text), leakedPassword) {
			found = append(found, name+" "+path)
		}
	}
	for _, path := range []string{"/list/app/?recursive&values", "/export", "/v1/kv/app/?recurse", "/v1/kv/app/?recurse&stale",
		"/v1/kv/app/?recurse&index=1&wait=1ms", "/as/m1/v1/kv/app/?recurse", "/watch/app/?once&snapshot",
		"/watch/app/?once&cursor=" + e.cursor, "/log/app/?values=9999", "/log/app/?values=9999&changed&since=" + e.start,
		"/log/app/?values=9999&changed&first-and-last&since=" + e.start} {
		read("g1", path)
	}
	for _, s := range e.ledger.snapshots {
		for _, path := range []string{"/kv/" + deletedKey, "/kv/" + rotatedKey, "/export", "/v1/kv/app/?recurse"} {
			read("g1", "/at/"+pointInTime(s.at)+path)
		}
	}
	for _, key := range []string{deletedKey, rotatedKey} {
		read("g1", "/kv/"+key+"?stale")
		for _, node := range e.Nodes() {
			read(node, "/local/"+key)
			read(node, "/past/?most=99&key="+key+strings.Replace(pastQuery, "{start}", e.start, 1))
		}
	}
	return found
}

// expectErased checks that the password is gone, and that all else is as the ledger has it.
func (e *eraseTest) expectErased(t *testing.T, when string) {
	t.Helper()
	if found := slices.Concat(e.filesWithPassword(t), e.responsesWithPassword(t)); len(found) > 0 {
		t.Errorf("%s, the password is in %q", when, found)
	}
	for _, s := range e.ledger.snapshots {
		at := pointInTime(s.at)
		for key, want := range s.keys {
			got, err := e.exportedKeys(t, "/at/"+at+"/export?key="+key)
			isErased := strings.Contains(want, leakedPassword)
			if isErased != errors.Is(err, errHistoryGone) || (!isErased && got[key] != want) {
				t.Errorf("%s, %s %s = %q, %v; it was %q", when, key, s.name, got[key], err, want)
			}
			if isErased {
				e.expectExit(t, e.command(t, e.token, "undo", "-yes", "-to", at, key), 1, "dropped")
			}
		}
	}
	e.ledger.expectCurrentKeys(t, when)

	// The log keeps its lines, without those values.
	var want []keyLine
	for _, key := range []string{deletedKey, rotatedKey, bystanderKey} {
		for _, line := range e.ledger.changes[key] {
			if strings.Contains(line.Value, leakedPassword) {
				line.Value = ""
			}
			want = append(want, line)
		}
	}
	text, err := e.download(t, "/log/app/?values=9999&since="+pointInTime(e.ledger.began))
	if got := parseKeyLines(t, text); err != nil || !slices.Equal(got, want) {
		t.Errorf("%s, the log is %v (%v), want %v", when, got, err, want)
	}
}
