package main

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/inprocess"
)

// Under -consul-keys, /kv/ stores another key than Consul's. That one can be undone and restored, too.
func TestShadowedKeys(t *testing.T) {
	withCluster(t, inprocess.Options{GatewayArgs: []string{"RINGKV_CONSUL_KEYS=locks/"}}, undoAndRestoreShadowed)
}

func undoAndRestoreShadowed(t *testing.T, c testCluster) {
	c.outwaitSkew()
	kv := c.gatewayKeys()
	place, gateway, large := t.TempDir(), c.Address(t, "g1"), strings.Repeat("ringkv's ", 900) // no line of /log/ has it
	const shadowed = "another key of that name, in ringkv"
	expectSaved := func() {
		t.Helper()
		kv.expect("locks/a", "Consul's")
		kv.expect("app/a", "saved")
		if r := c.Client.Do(t.Context(), "GET", gateway, "/kv/locks/a?raw", nil); r.Text != large {
			t.Errorf("/kv/locks/a is %.100v", r)
		}
		if r := c.Client.Get(t.Context(), gateway, "locks/new"); r.Status != http.StatusNotFound {
			t.Errorf("/kv/locks/new is %v", r)
		}
	}
	if r := c.Client.Get(t.Context(), gateway, record.FoldersKey); !strings.Contains(r.Value, "locks/") {
		t.Fatalf("the gateway hasn't stored its -consul-keys, where a backup reads them: %v", r)
	}
	c.sendToGateway("PUT", "/v1/kv/locks/a", "Consul's")
	c.sendToGateway("PUT", "/kv/locks/a", large)
	c.sendToGateway("PUT", "/kv/app/a", "saved")
	c.expectTexts("backup "+place, 0, "2 keys", "locks/a. Those values may be old")

	before := timeArgument()
	for _, how := range []string{"", " -key-by-key"} {
		c.sendToGateway("DELETE", "/kv/locks/a", "")
		c.sendToGateway("PUT", "/kv/locks/new", "1")
		c.sendToGateway("PUT", "/kv/app/a", "changed")
		c.expectTexts("undo -yes -to "+before+" locks/a", 1, "no history")
		c.expectTexts("diff -since "+before, 0, `the key "locks/a" to Consul`) // it reads that value at /at/
		c.expectTexts("undo -yes -all -to "+before+how, 0, "3 of 3 keys changed", shadowed,
			"not Consul's values: 2 keys")
		expectSaved()
	}

	c.killAndStartEmpty()
	time.Sleep(2 * time.Second) // a node's view of -consul-keys may be a second old
	c.expectTexts("restore "+place, 0, "2 keys stored", shadowed)
	expectSaved()

	// No file but a backup says that a key was shadowed.
	file := filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(file, []byte(`{"key":"locks/b","value":"imported"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	c.expectTexts("import "+file, 1, "0 keys stored", "-include-shadowed")
	c.expectTexts("import -include-shadowed "+file, 0, "1 keys stored", shadowed)
	c.expectTexts("import -replace -gateway "+c.Address(t, "n1")+" "+file, 0, "1 keys stored", shadowed)
	kv.expect("locks/b", "")

	c.sendToGateway("PUT", "/v1/txn", `[{"KV":{"Verb":"set","Key":"locks//odd","Value":"b2RkIHZhbHVl"}}]`)
	c.expectTexts("get locks//odd", 0, "odd value")
	c.expectTexts("rm locks//odd", 0, "deleted")
	c.expectTexts("rm locks//odd", 1, "no key")
	c.expectTexts("get locks//odd", 1, "no key")
	now := timeArgument()
	if r := c.Client.Do(t.Context(), "GET", gateway, "/at/"+now+"/v1/kv/?keys", nil); !strings.Contains(r.Text, "narrower prefix") {
		t.Errorf("the list of a time under the flag is %v", r)
	}

	leaveTheFlag(t, c, place, large)
}

// leaveTheFlag takes locks/ out of -consul-keys. locks/a and locks/b are shadowed, and the backup in place has the
// former, with the value old.
func leaveTheFlag(t *testing.T, c testCluster, place, old string) {
	export := filepath.Join(t.TempDir(), "export")
	if err := os.WriteFile(export, []byte(c.sendToGateway("GET", "/export?prefix=locks/", "")), 0o600); err != nil {
		t.Fatal(err)
	}
	before := timeArgument()
	c.Stop(t, "g1")
	c.Start(t, "g1", "RINGKV_CONSUL_KEYS=")
	c.WaitWhole(t)
	kv, gateway := c.gatewayKeys(), c.Address(t, "g1")
	kv.put("locks/a", "live")
	kv.put("locks/new", "live")
	kv.put("app/a", "changed")
	readFromUnderTheFlag(t, c, before)

	c.expectTexts("undo -yes -to "+before+" locks/a", 1, "Consul may have had it", "-include-shadowed")
	c.expectTexts("undo -yes -key-by-key -to "+before+" locks/", 1, "locks/new\tleave alone")
	c.expectTexts("undo -yes -all -to "+before, 1, "1 of 1 key changed")
	kv.expect("app/a", "saved")
	body := `{"keys":[{"key":"locks/new"}]}`
	if r := c.Client.Do(t.Context(), "POST", gateway, "/undo/locks/?to="+before, &body); r.Status != 501 {
		t.Errorf("POST /undo/ = %v", r)
	}
	files, _ := filepath.Glob(filepath.Join(place, "*"))
	c.expectTexts("restore "+place, 1, "0 keys stored, 2 left alone")
	c.expectTexts("restore -replace "+place, 1, "1 keys stored, 0 left alone", "not stored: locks/a", "-include-shadowed")
	c.expectTexts("import -replace "+files[0], 1, "1 keys stored, 0 left alone", "not stored: locks/a")
	for _, program := range []string{"g1", "n1"} { // locks/b has the value of the file
		c.expectTexts("import -replace -gateway "+c.Address(t, program)+" "+export, 1, "0 keys stored, 1 left alone", "not stored: locks/a")
	}
	kv.expect("locks/a", "live")
	kv.expect("locks/new", "live")

	// A backup knows that locks/b is no old copy any more, though it has the same version. An export doesn't.
	later := t.TempDir()
	c.expectTexts("backup "+later, 0, "4 keys")
	kv.put("locks/b", "changed")
	c.expectTexts("restore -replace "+later, 0, "4 keys stored")
	c.expectTexts("rm locks/a", 0)
	c.expectTexts("restore "+place, 1, "not stored: locks/a")
	c.expectTexts("import "+files[0], 1, "not stored: locks/a")
	kv.expect("locks/a", "")
	c.expectTexts("import "+export, 0, "1 keys stored", `"locks/a" is stored, and clients see it`)

	for _, line := range []string{"restore -replace -include-shadowed " + place, "import -replace -include-shadowed " + export,
		"undo -yes -include-shadowed -to " + before + " locks/", "undo -yes -include-shadowed -to " + before + " locks/a"} {
		kv.put("locks/a", "live")
		c.expectTexts(line, 0)
		kv.expect("locks/a", old)
	}

	// The entry comes back for a while, as by a gateway with an old configuration.
	kv.put("locks/a", "live")
	c.Stop(t, "g1")
	c.Start(t, "g1", "RINGKV_CONSUL_KEYS=locks/")
	c.WaitWhole(t)
	c.expectTexts("restore -replace "+place, 1, "not stored: locks/a")
	c.expectTexts("undo -yes -all -to "+before, 1, "Consul may have had it")
	if r := c.Client.Do(t.Context(), "GET", c.Address(t, "g1"), "/kv/locks/a?raw", nil); r.Text != "live" {
		t.Errorf("/kv/locks/a is %.100v", r)
	}
}

// readFromUnderTheFlag reads the history of a time when locks/ was in -consul-keys.
func readFromUnderTheFlag(t *testing.T, c testCluster, at string) {
	client := http.Client{Transport: &http.Transport{DialContext: c.DialContext}}
	for path, want := range map[string]struct {
		status int
		warns  bool
		text   string
	}{
		at + "/kv/locks/b?raw":                {200, true, "imported"},
		at + "/v1/kv/locks/b?raw":             {501, true, "no history"},
		at + "/v1/kv/locks/?keys":             {501, true, "no history"},
		at + "/v1/kv/?keys":                   {501, true, "narrower prefix"},
		at + "/v1/kv/app/?keys":               {200, false, `["app/a"]`},
		at + "/v1/kv/app/a?raw":               {200, false, "saved"},
		timeArgument() + "/v1/kv/locks/a?raw": {200, false, "live"},
	} {
		resp, err := client.Get("http://" + c.Address(t, "g1") + "/at/" + path)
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

// expectTexts runs a command line whose arguments have no spaces, and wants an exit status and texts in its output.
func (c testCluster) expectTexts(line string, status int, texts ...string) {
	c.t.Helper()
	got, out, errs := c.ringkv(strings.Fields(line)...)
	if got != status || slices.ContainsFunc(texts, func(s string) bool { return !strings.Contains(out+errs, s) }) {
		c.t.Fatalf("ringkv %s: status %d, want %d and %q:\n%s%s", line, got, status, texts, out, errs)
	}
}

// killAndStartEmpty replaces the cluster by an empty one, as the manual describes it.
func (c testCluster) killAndStartEmpty() {
	c.t.Helper()
	names := slices.Concat(c.Nodes(), c.Gateways())
	c.Kill(c.t, names...)
	for _, id := range c.Nodes() {
		c.Wipe(c.t, id)
	}
	if _, err := c.ConsulClient(c.t, inprocess.ConsulAddress).KV().Delete("ringkv/ringkv-node/placement", nil); err != nil {
		c.t.Fatal(err)
	}
	for _, name := range names {
		c.Start(c.t, name)
	}
	c.WaitWhole(c.t)
}
