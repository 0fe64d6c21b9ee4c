//go:build integration && linux

package processes

import (
	"encoding/json"
	"fmt"
	"math"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
)

// expectTop reads one key again and again at a second gateway, among others. The first gateway learns of that by
// mutual TLS, and tells the holder of reader, which is a token of appRules, only its part.
func (c *Cluster) expectTop(t *testing.T, reader string) {
	c.Start(t, "g2")
	c.WaitWhole(t)
	policies := c.Consul.Grant(appRules).Policies
	token, _, err := c.Consul.Client.ACL().TokenCreate(&api.ACLToken{Description: "flag-poller", Policies: policies}, nil)
	if err != nil {
		t.Fatal(err)
	}
	top := func(args ...string) (string, error) {
		args = append([]string{"top", "-gateway", c.Address(t, "g1")}, args...)
		out, err := exec.CommandContext(t.Context(), program("ringkv"), args...).CombinedOutput()
		return string(out), err
	}
	const reads = 100
	var sent time.Time
	load.Eventually(t, patience, "top names the key and its client", func() error {
		var report struct {
			Gateways int
			Keys     []struct {
				Key, Client string
				Reads       float64 `json:"reads_per_second"`
			}
		}
		out, err := top("-json")
		if err != nil || json.Unmarshal([]byte(out), &report) != nil || report.Gateways != 2 {
			return fmt.Errorf("top prints %s (%v), want two gateways", out, err)
		}
		if !strings.Contains(out, "poller/1.0") && time.Since(sent) > 10*time.Second { // also if they have left the window
			for i := range reads {
				c.ask(t, c.Away(t, "g2"), tokenHeader(token), "GET /v1/kv/app/flags | User-Agent: poller/1.0")
				c.ask(t, c.Address(t, "g2"), "", fmt.Sprint("GET /kv/app/secret/", i))
			}
			sent = time.Now()
		}
		for _, k := range report.Keys {
			if k.Key == "app/flags" && strings.HasSuffix(k.Client, " poller/1.0") && math.Abs(10*k.Reads-reads) <= reads/5 &&
				strings.Contains(out, `"token":"flag-poller"`) {
				return nil
			}
		}
		return fmt.Errorf("top prints %s, want %d reads of app/flags in ten seconds", out, reads)
	})
	r := c.ask(t, c.Away(t, "g1"), reader, "GET /top")
	if !strings.Contains(r.Text, `"app/flags"`) || regexp.MustCompile(`secret|flag-poller`).MatchString(r.Text) {
		t.Errorf("a token for app/ without app/secret gets %s", r.Text)
	}
	if r := c.ask(t, c.Away(t, "g2"), "", "GET /top?here"); r.Status != 200 || strings.Contains(r.Text, "app/") {
		t.Errorf("a client without a token gets %d %s", r.Status, r.Text)
	}
	if out, err := top(); err != nil || !strings.Contains(out, "flag-poller") || strings.Contains(out, token.SecretID) {
		t.Errorf("top prints %s (%v), want the token's description, and not its secret", out, err)
	}
	for _, name := range []string{"g1", "n1"} {
		c.expect(t, c.Address(t, name), question{"", "GET /debug/pprof/heap", 200})
		c.expect(t, c.Away(t, name), question{"X-Consul-Token: " + consultest.Root, "GET /debug/pprof/heap", 403})
	}
}
