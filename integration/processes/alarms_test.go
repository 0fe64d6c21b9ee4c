//go:build integration && linux

package processes

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// Prometheus, set up as the manual says, scrapes programs while they are killed. Alarms, the status
// and clients tell the same.
func TestAlarms(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	tier.Need(t, tier.Installed("prometheus", "prometheus"))
	c := NewCluster(t, Options{Nodes: 5, NodeArgs: []string{"-rebalance-after", "3s"}})
	p := startPrometheus(t, c)
	c.put(t, "k", "v")
	mirrors := map[string]string{"new/": "", "copy/": `,"time":"` + time.Now().Format(time.RFC3339) + `"`}
	versions := map[string]string{}
	for folder, fields := range mirrors {
		versions[folder] = c.awaitOK(t, "POST", "g1", "/mirrors/"+folder, firstStep(folder, fields)).Version
	}
	load.Eventually(t, patience, "all panels of the dashboard have data", func() error {
		c.holds(t, "k", "v")
		return p.fillsDashboard(t)
	})
	for folder, version := range versions {
		promotion := strings.Replace(firstStep(folder, `,"promoted":true`), `"value"`, `"version":"`+version+`","value"`, 1)
		c.awaitOK(t, "POST", "g1", "/mirrors/"+folder, promotion)
	}
	p.await(t)

	c.Kill(t, "n4", "n5")
	c.awaitStatus(t, diagnosis.Down, "n4", "n5")
	p.await(t, "RingkvKeysUnavailable", "RingkvNodeDown")

	c.Stop(t, "g1")
	p.await(t, "RingkvNoGateway", "RingkvNodeDown")
	c.Start(t, "g1") // it has never seen the two nodes
	c.awaitStatus(t, diagnosis.Down, "n4", "n5")
	p.await(t, "RingkvKeysUnavailable", "RingkvNodeDown")

	c.Start(t, "n4")
	c.awaitStatus(t, diagnosis.Well, "n5")
	p.await(t, "RingkvNodeDown")

	if out, err := c.Operate(t, "n1", "remove", "-yes", "n5"); err != nil {
		t.Fatalf("give up n5: %v: %s", err, out)
	}
	c.awaitStatus(t, diagnosis.Well)
	p.await(t)

	c.Kill(t, "g1")
	p.await(t, "RingkvNoGateway")
}

// awaitStatus waits until the status has a level, lists exactly these nodes as evicted, and agrees
// with reads on whether keys are served.
func (c *Cluster) awaitStatus(t *testing.T, level diagnosis.Level, evicted ...string) {
	t.Helper()
	gateway := c.Address(t, "g1")
	what := fmt.Sprintf("the status is %s, with %v evicted", level, evicted)
	load.Eventually(t, patience, what, func() error {
		var s diagnosis.Status
		if err := c.client.Ask(t, gateway, "/cluster", &s); err != nil {
			return err
		}
		var listed []string
		for _, n := range s.Nodes {
			if n.Evicted && n.State == "down" {
				listed = append(listed, n.ID)
			}
		}
		if s.State != level || !slices.Equal(listed, evicted) {
			return fmt.Errorf("it says:\n%s", s.Text())
		}
		failed := false
		for i := 0; i < 100 && !failed; i++ {
			failed = c.client.Get(t.Context(), gateway, fmt.Sprint("none", i)).Status != 404
		}
		if failed != (level == diagnosis.Down) {
			return fmt.Errorf("a read has failed: %v, and it says:\n%s", failed, s.Text())
		}
		return nil
	})
}

// A prometheus is a running Prometheus.
type prometheus struct{ addr string }

func readDeploy(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../deploy", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// startPrometheus starts one with the manual's configuration. A minute of the alarms and of the
// scrape interval takes a second.
func startPrometheus(t *testing.T, c *Cluster) *prometheus {
	t.Helper()
	var targets []string
	for _, name := range append(c.Nodes(), c.Gateways()...) {
		targets = append(targets, c.Address(t, name))
	}
	config := regexp.MustCompile(`(?s)    rule_files:.*?targets: `).
		FindString(readDeploy(t, "docs/monitoring.md"))
	config += "[" + strings.Join(targets, ", ") + "]\n" +
		"    global: {scrape_interval: 1s, evaluation_interval: 1s}\n"
	dir := t.TempDir()
	for name, text := range map[string]string{
		"prometheus.yml": config, "alerts.yaml": inSeconds(readDeploy(t, "alerts.yaml")),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	ports, err := subprocess.FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	addr := subprocess.Loopback(ports[0])
	p, err := subprocess.Start(subprocess.Command{Name: "prometheus", Path: "prometheus",
		Log: filepath.Join(dir, "log"),
		Args: []string{"--config.file", filepath.Join(dir, "prometheus.yml"),
			"--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", addr}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := p.Kill(); err != nil || t.Failed() {
			t.Errorf("Prometheus (%v) logged:\n%s", err, p.Tail(4<<10))
		}
	})
	return &prometheus{addr}
}

// inSeconds turns the minutes of ranges and of "for" into seconds.
func inSeconds(text string) string {
	return regexp.MustCompile(`((?:\[|for: )\d+)m\b`).ReplaceAllString(text, "${1}s")
}

// query returns the alertname of each series that an expression has now.
func (p *prometheus) query(expr string) (names []string, err error) {
	var answer struct {
		Data struct {
			Result []struct{ Metric struct{ Alertname string } }
		}
	}
	resp, err := http.Get("http://" + p.addr + "/api/v1/query?query=" + url.QueryEscape(expr))
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("query %s: %s", expr, resp.Status)
	}
	err = json.NewDecoder(resp.Body).Decode(&answer)
	for _, series := range answer.Data.Result {
		names = append(names, series.Metric.Alertname)
	}
	slices.Sort(names)
	return names, err
}

// await waits until exactly these alarms fire, apart from those that depend on the test's machine, and
// the one on backups, of which the cluster has none.
func (p *prometheus) await(t *testing.T, want ...string) {
	t.Helper()
	const firing = `ALERTS{alertstate="firing",` +
		`alertname!~"Ringkv(DiskNearlyFull|Slow|RebalanceStuck|BackupOld)"}`
	load.Eventually(t, patience, fmt.Sprint("the alarms are ", want), func() error {
		got, err := p.query(firing)
		if err == nil && !slices.Equal(got, want) {
			err = fmt.Errorf("they are %v", got)
		}
		return err
	})
	t.Log("alarms:", want)
}

// fillsDashboard returns an error if a query of the dashboard has no result, or has one of another cluster.
func (p *prometheus) fillsDashboard(t *testing.T) error {
	t.Helper()
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal([]byte(readDeploy(t, "dashboard.json")), &dashboard); err != nil {
		t.Fatal(err)
	}
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			for job, hasData := range map[string]bool{"ringkv": true, "another": false} {
				series, err := p.query(inSeconds(strings.ReplaceAll(target.Expr, "$job", job)))
				if err != nil || (len(series) > 0) != hasData {
					return fmt.Errorf("%q has %d series for the job %s (%v)", panel.Title, len(series), job, err)
				}
			}
		}
	}
	return nil
}
