//go:build unix

package clustercmd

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
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/integration/inprocess"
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
	clitest.SetGateway(t, gateway.URL)
	for level, want := range map[diagnosis.Level]int{diagnosis.Well: 0, diagnosis.Short: 1, diagnosis.Down: 2} {
		now = diagnosis.Status{State: level, Summary: "The sentence.",
			Nodes: []diagnosis.Node{{ID: "n1", State: "up", Zone: "z1"}}}
		status, out, errs := clitest.Run(t, "status")
		if status != want || errs != "" || !strings.HasPrefix(out, "The sentence.\n") ||
			!strings.Contains(out, "n1    up     z1") {
			t.Errorf("%s: exit status %d, want %d\n%s%s", level, status, want, out, errs)
		}
		status, out, _ = clitest.Run(t, "status", "-json")
		var got diagnosis.Status
		if err := json.Unmarshal([]byte(out), &got); err != nil || status != want || got.State != level {
			t.Errorf("%s as JSON: exit status %d, want %d, %v\n%s", level, status, want, err, out)
		}
	}
	if status, out, _ := clitest.Run(t, "where", "a b"); status != 0 || out != "n1  up    h:1\nn2  down  \n" {
		t.Errorf("where: %d\n%s", status, out)
	}
	if status, _, errs := clitest.Run(t, "where"); status != 2 || !strings.Contains(errs, "name a KEY") {
		t.Errorf("where without a key: %d %s", status, errs)
	}
	gateway.Close()
	if status, _, errs := clitest.Run(t, "status"); status != 3 || !strings.Contains(errs,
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
	clitest.SetGateway(t, gateway.URL)
	if status, _, errs := clitest.Run(t, "status"); status != 3 || !strings.Contains(errs, "CONSUL_CACERT") {
		t.Errorf("with an unknown certificate: exit status %d, %s, want what to set", status, errs)
	}
	ca := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE",
		Bytes: gateway.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("CONSUL_CACERT", ca)
	if status, _, errs := clitest.Run(t, "status"); status != 0 {
		t.Errorf("with CONSUL_CACERT: exit status %d, %s, want 0", status, errs)
	}
}

// With the default flags, a dead node is evicted after a minute, and misses no delete when it returns.
func TestStatusFollowsAnEviction(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Nodes: 4}, func(t *testing.T, c clitest.Cluster) {
		for key := range strings.FieldsSeq("a b c d e f g h") {
			c.Expect(0, "", "put", "app/"+key, "v")
		}
		c.Expect(0, "three copies", "status")
		c.Kill(t, "n4")
		c.WaitRing(t, "n1", "n2", "n3")
		time.Sleep(5 * time.Second)
		c.Expect(1, "n4", "status")
		c.Expect(0, "8 of 8", "rm", "-r", "-yes", "app/")
		time.Sleep(2 * time.Minute)
		c.Expect(0, "evicted", "status")
		c.Start(t, "n4")
		c.WaitWhole(t)
		time.Sleep(5 * time.Second)
		c.Expect(0, "three copies", "status")
		if out := c.Expect(0, "", "export", "-gateway", c.Address(t, "n4")); strings.Contains(out, "app/") {
			t.Errorf("deleted keys are back:\n%s", out)
		}
	})
}
