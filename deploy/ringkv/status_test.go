//go:build unix

package main

import (
	"encoding/json"
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/gateway/monitor/diagnosis"
)

func TestStatus(t *testing.T) {
	var now diagnosis.Status
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if r.URL.Path == "/ring/owners" && r.URL.Query().Get("key") == "a b" {
			_, _ = w.Write([]byte(`{"owners":[{"id":"n1","address":"h:1","passing":true},{"id":"n2"}]}`))
			return
		}
		_ = json.NewEncoder(w).Encode(now)
	}))
	defer gateway.Close()
	t.Setenv("RINGKV_GATEWAY", gateway.URL)
	for level, want := range map[diagnosis.Level]int{diagnosis.Well: 0, diagnosis.Short: 1, diagnosis.Down: 2} {
		now = diagnosis.Status{State: level, Summary: "The sentence.",
			Nodes: []diagnosis.Node{{ID: "n1", State: "up", Zone: "z1"}}}
		status, out, errs := ringkv("status")
		if status != want || errs != "" || !strings.HasPrefix(out, "The sentence.\n") ||
			!strings.Contains(out, "n1    up     z1") {
			t.Errorf("%s: exit status %d, want %d\n%s%s", level, status, want, out, errs)
		}
		status, out, _ = ringkv("status", "-json")
		var got diagnosis.Status
		if err := json.Unmarshal([]byte(out), &got); err != nil || status != want || got.State != level {
			t.Errorf("%s as JSON: exit status %d, want %d, %v\n%s", level, status, want, err, out)
		}
	}
	if status, out, _ := ringkv("where", "a b"); status != 0 || out != "n1  up    h:1\nn2  down  \n" {
		t.Errorf("where: %d\n%s", status, out)
	}
	if status, _, errs := ringkv("where"); status != 2 || !strings.Contains(errs, "name a KEY") {
		t.Errorf("where without a key: %d %s", status, errs)
	}
	gateway.Close()
	if status, _, errs := ringkv("status"); status != 3 || !strings.Contains(errs,
		strings.TrimPrefix(gateway.URL, "http://")) {
		t.Errorf("without a gateway: exit status %d, %s, want 3 and its address", status, errs)
	}
}

func TestHTTPS(t *testing.T) {
	gateway := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(diagnosis.Status{State: diagnosis.Well})
	}))
	defer gateway.Close()
	gateway.Config.ErrorLog = log.New(io.Discard, "", 0)
	t.Setenv("RINGKV_GATEWAY", gateway.URL)
	if status, _, errs := ringkv("status"); status != 3 || !strings.Contains(errs, "CONSUL_CACERT") {
		t.Errorf("with an unknown certificate: exit status %d, %s, want what to set", status, errs)
	}
	ca := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE",
		Bytes: gateway.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("CONSUL_CACERT", ca)
	if status, _, errs := ringkv("status"); status != 0 {
		t.Errorf("with CONSUL_CACERT: exit status %d, %s, want 0", status, errs)
	}
}
