//go:build integration && linux

package processes

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// Every mix of today's programs and those of the last release gives the same export of a time, and the same log.
func TestThePastIsTheSameAcrossReleases(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	c := NewCluster(t, Options{Gateways: 2, Programs: buildReleased(t)})
	c.waitForPast(t, func(since time.Time) bool { return time.Since(since) > asof.Skew })
	send := func(gateway, method, path string, body *string, headers ...string) string {
		t.Helper()
		r := c.client.Do(t.Context(), method, c.Address(t, gateway), path, body, headers...)
		if r.Status != http.StatusOK {
			t.Fatalf("%s %s at %s = %v", method, path, gateway, r)
		}
		return r.Text
	}
	send("g1", "PUT", "/kv/mix/typed?ttl=1h", new("\xff\x00"), "Content-Type: image/png")
	send("g1", "PUT", "/v1/kv/mix/flagged?flags=7", new("ü"))
	send("g1", "PUT", "/kv/mix/empty", new(""))
	send("g1", "PUT", "/v1/txn", new(`[{"KV":{"Verb":"set","Key":"mix/a","Value":"YQ=="}},`+
		`{"KV":{"Verb":"set","Key":"mix/b","Value":"Yg=="}}]`))
	wantExport := send("g1", "GET", "/export?prefix=mix/", nil)
	export := "/at/" + time.Now().UTC().Format(time.RFC3339Nano) + "/export?prefix=mix/"
	send("g1", "GET", export, nil) // returns once that time has passed
	send("g1", "DELETE", "/kv/mix/a", nil)
	c.put(t, "mix/b", "later")
	wantLog := send("g1", "GET", "/log/mix/", nil)
	if strings.Count(wantExport, "\n") != 5 || strings.Count(wantLog, "\n") < 7 {
		t.Fatalf("want five keys and seven changes:\n%s\n%s", wantExport, wantLog)
	}
	for _, name := range append([]string{"g2"}, c.Nodes()...) {
		c.replace(t, name, program(""))
		c.WaitWhole(t)
		for _, gateway := range c.Gateways() {
			for path, want := range map[string]string{export: wantExport, "/log/mix/": wantLog} {
				if got := send(gateway, "GET", path, nil); got != want {
					t.Errorf("after the upgrade of %s, %s answers %s with\n%swant\n%s", name, gateway, path, got, want)
				}
			}
		}
	}
}

// exportThePast gives `consul kv export` an address with a time, and imports what it prints.
func (c *Cluster) exportThePast(t *testing.T) {
	c.waitForPast(t, func(since time.Time) bool { return time.Since(since) > asof.Skew })
	gateway := "http://" + c.Address(t, "g1")
	s := shell{T: t, c: c}.with("CONSUL="+consulProgram(t), "CONSUL_HTTP_ADDR="+gateway)
	c.put(t, "past/k", "old")
	want := s.run(0, "past/k", `"$CONSUL" kv export past/`)
	then := gateway + "/at/" + time.Now().In(time.FixedZone("", 3600)).Format(time.RFC3339Nano)
	s.run(0, "", `"$CONSUL" kv delete -recurse past/`)
	s.run(0, "past/k", "CONSUL_HTTP_ADDR="+then+` "$CONSUL" kv export past/ | "$CONSUL" kv import -`)
	if got := s.run(0, "", `"$CONSUL" kv export past/`); got != want {
		t.Errorf("after an import of the past there is %s, want %s", got, want)
	}
}

// waitForPast waits until all nodes know the past since such a time.
func (c *Cluster) waitForPast(t testing.TB, enough func(since time.Time) bool) {
	t.Helper()
	load.Eventually(t, patience, "all nodes know the past", func() error {
		for _, id := range c.Nodes() {
			var status struct {
				Since time.Time `json:"history_since"`
			}
			r := c.client.Do(t.Context(), "GET", c.Address(t, id), "/status", nil)
			err := json.Unmarshal([]byte(r.Text), &status)
			if err != nil || status.Since.IsZero() || !enough(status.Since) {
				return fmt.Errorf("%s knows it since %v (%v)", id, status.Since, err)
			}
		}
		return nil
	})
}
