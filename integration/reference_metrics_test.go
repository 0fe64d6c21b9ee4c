package integration

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/subprocess"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/integration/harness/testcert"
)

// An exportedMetric is what the scrapes have shown of one metric.
type exportedMetric struct {
	kind, help       string
	labels, programs map[string]bool
	withoutConsul    bool // a program with -nodes has it too
}

var (
	metricFamily = regexp.MustCompile(`# HELP (ringkv_\w+) ?(.*)\n# TYPE \w+ (\w+)\n((?:ringkv_.*\n)*)`)
	metricLabel  = regexp.MustCompile(`[{,](\w+)="`)
)

// scrapeAll runs a node and a gateway with Consul and without, and returns their metrics by name.
// Counters with labels appear only after their first event, so each run provokes these events, and
// waits for the counters.
func scrapeAll(t *testing.T) map[string]*exportedMetric {
	t.Helper()
	const (
		dials        = "ringkv_wire_client_dials_total"
		consulErrors = "ringkv_consul_errors_total"
		proposals    = "ringkv_controller_proposals_total"
	)
	ports, err := subprocess.FreePorts(4)
	if err != nil {
		t.Fatal(err)
	}
	consul := "CONSUL_HTTP_ADDR=" + serve(t, briefConsul())
	// The second node answers health checks, and fails handshakes.
	nodes := "RINGKV_NODES=" + subprocess.Loopback(ports[0]) + "," +
		serve(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	runs := []struct {
		program, env string
		await        []string
	}{
		{"kvnode", nodes, []string{dials}},
		{"kvgateway", nodes, []string{dials}},
		{"kvnode", consul, []string{consulErrors, proposals}},
		{"kvgateway", consul, []string{consulErrors}},
	}
	certificate := testcert.Write(t)
	var started []*subprocess.Process
	for i, run := range runs {
		addr, dir := subprocess.Loopback(ports[i]), t.TempDir()
		p, err := subprocess.Start(subprocess.Command{Name: run.program, Path: programPath(t, run.program),
			Args: []string{"-addr", addr, "-advertise", addr}, Log: filepath.Join(dir, "log"),
			Env: []string{run.env, "RINGKV_TLS_CERT_FILE=" + certificate, "RINGKV_TLS_KEY_FILE=" + certificate,
				"RINGKV_REPLICAS=2", "RINGKV_BOOTSTRAP_EXPECT=1", "RINGKV_DATA=" + filepath.Join(dir, "data")}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = p.Kill() }) // it may have ended
		started = append(started, p)
	}
	all := map[string]*exportedMetric{}
	for i, run := range runs {
		var text string
		err := subprocess.Await(t.Context(), run.program+" has its metrics", func(context.Context) error {
			text = scrape(subprocess.Loopback(ports[i]))
			for _, name := range run.await {
				if !strings.Contains(text, "# TYPE "+name) {
					return fmt.Errorf("with %s, it lacks %s", run.env, name)
				}
			}
			return nil
		}, started...)
		if err != nil {
			t.Fatalf("%v\n%s", err, started[i].Tail(2000))
		}
		if run.program == "kvgateway" && run.env == nodes {
			text += scrapeMirror(t)
		}
		for _, family := range metricFamily.FindAllStringSubmatch(text, -1) {
			m := all[family[1]]
			if m == nil {
				m = &exportedMetric{help: family[2], kind: family[3],
					labels: map[string]bool{}, programs: map[string]bool{}}
				all[family[1]] = m
			}
			m.programs[run.program] = true
			m.withoutConsul = m.withoutConsul || run.env == nodes
			for _, label := range metricLabel.FindAllStringSubmatch(family[4], -1) {
				m.labels[label[1]] = true
			}
			delete(m.labels, "le") // a histogram's buckets
		}
	}
	return all
}

// scrapeMirror returns the metric that a gateway has only while its cluster has a mirror.
func scrapeMirror(t *testing.T) (family string) {
	t.Helper()
	ports, err := subprocess.FreePorts(2)
	if err != nil {
		t.Fatal(err)
	}
	var started []*subprocess.Process
	for i, program := range []string{"kvnode", "kvgateway"} {
		addr, dir := subprocess.Loopback(ports[i]), t.TempDir()
		p, err := subprocess.Start(subprocess.Command{Name: program, Path: programPath(t, program),
			Args: []string{"-addr", addr, "-advertise", addr, "-nodes", subprocess.Loopback(ports[0]), "-replicas", "1"},
			Log:  filepath.Join(dir, "log"), Env: []string{"RINGKV_DATA=" + filepath.Join(dir, "data")}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = p.Kill() }) // it may have ended
		started = append(started, p)
	}
	gateway := subprocess.Loopback(ports[1])
	step := fmt.Sprintf(`{"keys":[{"key":%q,"value":%q}]}`, checkpoint.Key("app/"), `{"format":1,"folder":"app/"}`)
	if err := subprocess.Await(t.Context(), "the gateway has a mirror", func(context.Context) error {
		resp, err := http.Post("http://"+gateway+"/mirrors/app/", "application/json", strings.NewReader(step))
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		for _, found := range metricFamily.FindAllStringSubmatch(scrape(gateway), -1) {
			if strings.HasPrefix(found[1], "ringkv_mirror_") {
				family += found[0]
			}
		}
		if family != "" {
			return nil
		}
		return fmt.Errorf("it has no metric of mirrors, and a step gets %s", resp.Status)
	}, started...); err != nil {
		t.Fatal(err)
	}
	return family
}

// scrape returns a program's metrics, or nothing if it doesn't serve yet.
func scrape(addr string) string {
	resp, err := http.Get("http://" + addr + "/metrics")
	if err != nil {
		return ""
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return ""
	}
	return string(text)
}

func serve(t *testing.T, h http.Handler) (addr string) {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// briefConsul returns a fake Consul that works just long enough for a node to register and propose
// the first placement. From that proposal on, it fails every request.
func briefConsul() http.Handler {
	var node atomic.Pointer[api.AgentService]
	registered, broken := make(chan struct{}), make(chan struct{})
	register := sync.OnceFunc(func() { close(registered) })
	breakDown := sync.OnceFunc(func() { close(broken) })
	wait := func(r *http.Request, event <-chan struct{}) {
		select {
		case <-event:
		case <-r.Context().Done():
		}
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isKV := strings.HasPrefix(r.URL.Path, "/v1/kv/")
		switch index := r.URL.Query().Get("index"); {
		case isKV && r.Method == http.MethodPut:
			breakDown()
		case index == "1" && !isKV:
			wait(r, registered)
		case index != "":
			wait(r, broken)
		}
		select {
		case <-broken:
			w.WriteHeader(http.StatusInternalServerError)
			return
		default:
		}
		entries := []api.ServiceEntry{}
		if service := node.Load(); service != nil {
			entries = append(entries, api.ServiceEntry{Service: service})
		}
		w.Header().Set("X-Consul-Index", fmt.Sprint(1+len(entries)))
		w.Header().Set("X-Consul-LastContact", "0")
		w.Header().Set("X-Consul-KnownLeader", "true")
		var answer any = struct{}{}
		switch {
		case isKV:
			w.WriteHeader(http.StatusNotFound)
		case r.URL.Path == "/v1/health/service/ringkv-node":
			answer = entries
		case r.URL.Path == "/v1/health/service/ringkv-gateway":
			answer = []api.ServiceEntry{}
		case r.URL.Path == "/v1/agent/service/register":
			service := new(api.AgentService)
			if json.NewDecoder(r.Body).Decode(service) == nil && service.Meta["disk"] != "" {
				node.Store(service)
				register()
			}
		}
		_ = json.NewEncoder(w).Encode(answer) // the program may have ended
	})
}
