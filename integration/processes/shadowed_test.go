//go:build integration && linux

package processes

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/record"
	"ringkv/hashring/membership/consultest"
	"ringkv/integration/load"
	"ringkv/integration/tier"
)

// Under -consul-keys, /kv/ stores another key than Consul's. That one can be undone and restored, too.
func TestShadowedKeys(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	m := migration{Cluster: NewCluster(t, Options{Gateways: 1, GatewayEnv: []string{"RINGKV_CONSUL_KEYS=locks/"}})}
	place, gateway, large := t.TempDir(), m.Address(t, "g1"), strings.Repeat("ringkv's ", 200) // no line of /log/ has it
	const shadowed = "another key of that name, in ringkv"
	write := func(method, path, value string) {
		t.Helper()
		if r := m.client.Do(t.Context(), method, gateway, path, &value); r.Status != 200 {
			t.Fatalf("%s %s: %v", method, path, r)
		}
	}
	expectSaved := func() {
		t.Helper()
		expectKey(t, m.keysAt(t, "g1"), "locks/a", "Consul's")
		expectKey(t, m.keysAt(t, "g1"), "app/a", "saved")
		if r := m.client.Do(t.Context(), "GET", gateway, "/kv/locks/a?raw", nil); r.Text != large {
			t.Errorf("/kv/locks/a is %.100v", r)
		}
		m.expect(t, gateway, question{"", "GET /kv/locks/new", 404})
	}
	consultest.Await(t, "the gateway has stored its -consul-keys, where a backup reads them", func() bool {
		return strings.Contains(m.client.Get(t.Context(), gateway, record.FoldersKey).Value, "locks/")
	})
	write("PUT", "/v1/kv/locks/a", "Consul's")
	write("PUT", "/kv/locks/a", large)
	write("PUT", "/kv/app/a", "saved")
	m.run(t, "backup "+place, 0, "2 keys", "locks/a. Those values may be old")

	before := time.Now().Format(time.RFC3339Nano)
	for _, how := range []string{"", " -key-by-key"} {
		write("DELETE", "/kv/locks/a", "")
		write("PUT", "/kv/locks/new", "1")
		write("PUT", "/kv/app/a", "changed")
		m.run(t, "undo -yes -to "+before+" locks/a", 1, "no history")
		m.run(t, "diff -since "+before, 0, `the key "locks/a" to Consul`) // it reads that value at /at/
		m.run(t, "undo -yes -all -to "+before+how, 0, "3 of 3 keys changed", shadowed,
			"not Consul's values: 2 keys")
		expectSaved()
	}

	m.loseAllNodes(t)
	gateway = m.Address(t, "g1")
	m.run(t, "restore "+place, 0, "2 keys stored", shadowed)
	expectSaved()

	// No file but a backup says that a key was shadowed.
	file := filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(file, []byte(`{"key":"locks/b","value":"imported"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	m.run(t, "import "+file, 1, "0 keys stored", "-include-shadowed")
	m.run(t, "import -include-shadowed "+file, 0, "1 keys stored", shadowed)
	m.run(t, "import -replace -gateway "+m.Address(t, "n1")+" "+file, 0, "1 keys stored", shadowed)
	expectKey(t, m.keysAt(t, "g1"), "locks/b", "")

	write("PUT", "/v1/txn", `[{"KV":{"Verb":"set","Key":"locks//odd","Value":"b2RkIHZhbHVl"}}]`)
	m.run(t, "get locks//odd", 0, "odd value")
	m.run(t, "rm locks//odd", 0, "deleted")
	m.run(t, "rm locks//odd", 1, "no key")
	m.run(t, "get locks//odd", 1, "no key")
	now := time.Now().Format(time.RFC3339Nano)
	if r := m.client.Do(t.Context(), "GET", gateway, "/at/"+now+"/v1/kv/?keys", nil); !strings.Contains(r.Text, "narrower prefix") {
		t.Errorf("the list of a time under the flag is %v", r)
	}

	m.leaveTheFlag(t, place, large)
}

// leaveTheFlag takes locks/ out of -consul-keys. locks/a and locks/b are shadowed, and the backup in place has the
// former, with the value old.
func (m migration) leaveTheFlag(t *testing.T, place, old string) {
	export := m.saveExport(t, m.Address(t, "g1"), "locks/")
	before := time.Now().Format(time.RFC3339Nano)
	m.Stop(t, "g1")
	m.Start(t, "g1", "RINGKV_CONSUL_KEYS=")
	m.WaitWhole(t)
	load.Eventually(t, patience, "the key has left the flag", func() error {
		_, err := m.keysAt(t, "g1").Put(&api.KVPair{Key: "locks/a", Value: []byte("live")}, nil)
		return err
	})
	kv, gateway := m.keysAt(t, "g1"), m.Address(t, "g1")
	putKey(t, kv, "locks/new", "live")
	putKey(t, kv, "app/a", "changed")
	m.readFromUnderTheFlag(t, before)

	m.run(t, "undo -yes -to "+before+" locks/a", 1, "Consul may have had it", "-include-shadowed")
	m.run(t, "undo -yes -key-by-key -to "+before+" locks/", 1, "locks/new\tleave alone")
	m.run(t, "undo -yes -all -to "+before, 1, "1 of 1 key changed")
	expectKey(t, kv, "app/a", "saved")
	body := `{"keys":[{"key":"locks/new"}]}`
	if r := m.client.Do(t.Context(), "POST", gateway, "/undo/locks/?to="+before, &body); r.Status != 501 {
		t.Errorf("POST /undo/ = %v", r)
	}
	files, _ := filepath.Glob(filepath.Join(place, "*"))
	m.run(t, "restore "+place, 0, "0 keys stored, 2 left alone")
	m.run(t, "restore -replace "+place, 1, "1 keys stored, 0 left alone", "not stored: locks/a", "-include-shadowed")
	m.run(t, "import -replace "+files[0], 1, "1 keys stored, 0 left alone", "not stored: locks/a")
	for _, program := range []string{"g1", "n1"} { // locks/b has the value of the file
		m.run(t, "import -replace -gateway "+m.Address(t, program)+" "+export, 1, "0 keys stored, 1 left alone", "not stored: locks/a")
	}
	expectKey(t, kv, "locks/a", "live")
	expectKey(t, kv, "locks/new", "live")

	// A backup knows that locks/b is no old copy any more, though it has the same version. An export doesn't.
	later := t.TempDir()
	m.run(t, "backup "+later, 0, "4 keys")
	putKey(t, kv, "locks/b", "changed")
	m.run(t, "restore -replace "+later, 0, "4 keys stored")
	m.run(t, "rm locks/a", 0)
	m.run(t, "restore "+place, 1, "not stored: locks/a")
	m.run(t, "import "+files[0], 1, "not stored: locks/a")
	expectKey(t, kv, "locks/a", "")
	m.run(t, "import "+export, 0, "1 keys stored", `"locks/a" is stored, and clients see it`)

	for _, line := range []string{"restore -replace -include-shadowed " + place, "import -replace -include-shadowed " + export,
		"undo -yes -include-shadowed -to " + before + " locks/", "undo -yes -include-shadowed -to " + before + " locks/a"} {
		putKey(t, kv, "locks/a", "live")
		m.run(t, line, 0)
		expectKey(t, kv, "locks/a", old)
	}

	// The entry comes back for a while, as by a gateway with an old configuration.
	putKey(t, kv, "locks/a", "live")
	m.Stop(t, "g1")
	m.Start(t, "g1", "RINGKV_CONSUL_KEYS=locks/")
	m.WaitWhole(t)
	m.run(t, "restore -replace "+place, 1, "not stored: locks/a")
	m.run(t, "undo -yes -all -to "+before, 1, "Consul may have had it")
	if r := m.client.Do(t.Context(), "GET", m.Address(t, "g1"), "/kv/locks/a?raw", nil); r.Text != "live" {
		t.Errorf("/kv/locks/a is %.100v", r)
	}
}

// readFromUnderTheFlag reads the history of a time when locks/ was in -consul-keys.
func (m migration) readFromUnderTheFlag(t *testing.T, at string) {
	for path, want := range map[string]struct {
		status int
		warns  bool
		text   string
	}{
		at + "/kv/locks/b?raw":    {200, true, "imported"},
		at + "/v1/kv/locks/b?raw": {501, true, "no history"},
		at + "/v1/kv/locks/?keys": {501, true, "no history"},
		at + "/v1/kv/?keys":       {501, true, "narrower prefix"},
		at + "/v1/kv/app/?keys":   {200, false, `["app/a"]`},
		at + "/v1/kv/app/a?raw":   {200, false, "saved"},
		time.Now().Format(time.RFC3339Nano) + "/v1/kv/locks/a?raw": {200, false, "live"},
	} {
		resp, err := http.Get("http://" + m.Address(t, "g1") + "/at/" + path)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		warning := resp.Header.Get("Ringkv-Warning")
		if err != nil || resp.StatusCode != want.status || !strings.Contains(string(text), want.text) ||
			strings.Contains(warning, "not the values that Consul's clients saw") != want.warns {
			t.Errorf("/at/%s = %s, %s (%v), with the warning %q", path, resp.Status, text, err, warning)
		}
	}
}

// saveExport returns the name of a file with the export of a folder.
func (m migration) saveExport(t *testing.T, gateway, folder string) (file string) {
	file = filepath.Join(t.TempDir(), "export")
	load.Eventually(t, patience, "the export of "+folder, func() error {
		r := m.client.Do(t.Context(), "GET", gateway, "/export?prefix="+folder, nil)
		if r.Status != 200 {
			return fmt.Errorf("%v", r)
		}
		return os.WriteFile(file, []byte(r.Text), 0o600)
	})
	return file
}
