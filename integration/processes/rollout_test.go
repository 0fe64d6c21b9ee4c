//go:build integration && linux

package processes

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/process"
	"ringkv/hashring/membership/consultest"
	"ringkv/hashring/poll"
	"ringkv/integration/load"
	"ringkv/integration/tier"
)

// startMachine runs consul-template for a node of the service web, whose check fails while its file has "bad". The
// result returns what the file has had at each reload.
func (c *Cluster) startMachine(t *testing.T, name, template string) (reloads func() string) {
	versions := renderAll(t, "http://"+c.Address(t, "g1")+"/as/"+name, template)
	reported := ""
	report := func(context.Context) {
		status := api.HealthPassing
		if strings.Contains(latest(versions()), "bad") {
			status = api.HealthCritical
		}
		if status == reported {
			return
		} else if _, err := c.Consul.Client.Catalog().Register(&api.CatalogRegistration{Node: name, Address: "127.0.0.1",
			Service: &api.AgentService{Service: "web"},
			Check:   &api.AgentCheck{Name: "file", ServiceID: "web", Status: status}}, nil); err != nil {
			t.Error(err)
		}
		reported = status
	}
	report(t.Context())
	var checking sync.WaitGroup
	t.Cleanup(checking.Wait)
	checking.Go(func() { poll.Every(t.Context(), 100*time.Millisecond, nil, report) })
	return func() string { return strings.Join(versions(), " ") }
}

// rollOut gives app/pool a value. The result has the exit status and the remarks, unless the command succeeds.
func (c *Cluster) rollOut(t *testing.T, value string, flags ...string) string {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "pool"), []byte(value), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := c.ringkv(t, "g1", append([]string{"apply", dir, "app/", "-yes", "-rollout=web", "-consul", c.Consul.Addr},
		flags...)...)
	return fmt.Sprint(err)
}

func awaitEqual(t *testing.T, what string, get func() string, want string) {
	t.Helper()
	load.Eventually(t, patience, what, func() error {
		if got := get(); got != want {
			return fmt.Errorf("it is %q, want %q", got, want)
		}
		return nil
	})
}

var takenBackInWaveOne = regexp.MustCompile(`(?s)exit status 3.*fails with the change.*taken back in wave 1, from 1 of`)

func TestRolloutToTemplates(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	c := NewCluster(t, Options{})
	c.store(t, "g1", load.KeySet{"app/pool": "old"})
	templates := []string{`{{key "app/pool"}}`, `{{range tree "app"}}{{.Value}}{{end}}{{range service "consul"}}{{end}}`}
	var machines []func() string
	for i := range 10 {
		machines = append(machines, c.startMachine(t, fmt.Sprint("web-", i), templates[i%2]))
	}
	if got := c.rollOut(t, "bad", "-grace=8s"); !takenBackInWaveOne.MatchString(got) {
		t.Fatalf("a bad value ends with %s", got)
	}
	load.Eventually(t, patience, "all machines pass again", func() error {
		if passing, _, err := c.Consul.Client.Health().Service("web", "", true, nil); len(passing) < len(machines) {
			return fmt.Errorf("%d do: %v", len(passing), err)
		}
		return nil
	})
	if got := c.rollOut(t, "new", "-hold=1s", "-waves=1,50%"); got != "<nil>" {
		t.Fatalf("a good value ends with %s", got)
	}
	c.store(t, "g1", load.KeySet{"app/pool": "last"}) // any reload for the commit comes before this one
	awaitEqual(t, "the first machine's file", machines[0], "old bad old new last")
	for _, reloads := range machines[1:] {
		awaitEqual(t, "another machine's file", reloads, "old new last")
	}
}

// runUntilCleanup runs a program, and stops it by a signal at the end of the test.
func runUntilCleanup(t *testing.T, command process.Command, stop syscall.Signal) *process.Process {
	command.Name, command.Log = filepath.Base(command.Path), filepath.Join(t.TempDir(), "log")
	p, err := process.Start(command)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = p.Signal(stop) // it may have ended already
		if status := awaitExit(t, p); t.Failed() {
			t.Logf("%s has ended with status %d:\n%s", p.Name, status, p.Tail(2<<10))
		}
	})
	return p
}

// Consul's agent and consul-template have the configurations of the guide.
func TestRolloutOfASyntaxErrorToNginx(t *testing.T) {
	tier.Long(t)
	tier.Need(t, tier.Installed("nginx", "nginx-light"))
	t.Parallel()
	dir := t.TempDir()
	guide := regexp.MustCompile("(?s)```hcl\n(.*?)```").
		FindAllStringSubmatch(string(read(t, "../../deploy/docs/rollouts.md")), -1)
	here := strings.NewReplacer(`"nginx`, `"`+dir+"/nginx", "/etc/nginx/conf.d", dir, "/etc/nginx", dir, "5s", "1s")
	const good = "worker_processes 1;"
	for name, text := range map[string]string{
		"nginx":        fmt.Sprintf("#!/bin/sh\nexec nginx -p %s -e stderr -c nginx.conf \"$@\"\n", dir),
		"nginx.conf":   "daemon off; pid pid; events {} include app.conf;",
		"app.conf":     good,
		"app.conf.tpl": `{{key "app/pool"}}`,
		"template.hcl": here.Replace(guide[1][1]),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	c := NewCluster(t, Options{Nodes: 1, Replicas: 1, Consul: consultest.StartWith(t, here.Replace(guide[0][1]))})
	c.store(t, "g1", load.KeySet{"app/pool": good})
	node, err := c.Consul.Client.Agent().NodeName()
	if err != nil {
		t.Fatal(err)
	}
	runUntilCleanup(t, process.Command{Path: dir + "/nginx"}, syscall.SIGTERM)
	runUntilCleanup(t, process.Command{Path: program("consul-template"), Args: []string{"-config", dir + "/template.hcl"},
		Env: []string{"CONSUL_HTTP_ADDR=http://" + c.Address(t, "g1") + "/as/" + node}}, syscall.SIGINT)
	second := c.startMachine(t, node+"-2", `{{key "app/pool"}}`)
	passing := func() string {
		entries, _, _ := c.Consul.Client.Health().Service("web", "", true, nil)
		return fmt.Sprint(len(entries))
	}
	awaitEqual(t, "the number of passing machines", passing, "2")
	if got := c.rollOut(t, "worker_proceses 2;", "-grace=8s"); !takenBackInWaveOne.MatchString(got) ||
		!strings.Contains(got, "unknown directive") {
		t.Fatalf("a syntax error ends with %s", got)
	}
	awaitEqual(t, "the number of passing machines", passing, "2")
	awaitEqual(t, "the second machine's file", second, good)
}

func TestRolloutOfTheReadme(t *testing.T) {
	tier.Long(t)
	tier.Need(t, tier.Installed("curl", "curl"))
	t.Parallel()
	_, section, _ := strings.Cut(string(read(t, "../../README.md")), "\n## A bad value stops itself\n")
	blocks := regexp.MustCompile(`(?m)(^    .+\n)+`).FindAllString(section, 2)
	c := NewCluster(t, Options{Nodes: 1, Replicas: 1})
	env := []string{"RINGKV_GATEWAY=" + c.Address(t, "g1"), "CONSUL_HTTP_ADDR=" + c.Consul.Addr}
	fleet := runUntilCleanup(t, process.Command{Path: "../../deploy/run/fleet.sh", Env: env}, syscall.SIGTERM)
	for i := range 5 {
		awaitOutput(t, fleet, fmt.Sprint("web-", i+1))
	}
	// A busy machine needs more time than a reader has patience.
	script := strings.NewReplacer("bin/ringkv", program("ringkv"), " 3s", " 8s").Replace(blocks[0])
	shell := exec.CommandContext(t.Context(), "sh", "-c", script)
	shell.Dir, shell.Env = t.TempDir(), append(os.Environ(), env...)
	out, _ := shell.CombinedOutput()
	for want := range strings.Lines(regexp.MustCompile(`(?m)^ *ringkv: [\d:]*`).ReplaceAllString(blocks[1], "")) {
		if shell.ProcessState.ExitCode() != 3 || !strings.Contains(string(out), want) {
			t.Fatalf("%v, want 3 and %q in:\n%s", shell.ProcessState, want, out)
		}
	}
}

// TestNoRouteLeaksDeniedKeys has a rollout in a denied folder. This one has readable and denied keys.
func TestRolloutWithTokens(t *testing.T) {
	t.Parallel()
	c := newGuarded(t, "none", Options{Nodes: 1, Replicas: 1})
	const deny = ` key_prefix "app/secret/" { policy = "deny" }`
	grant := func(rules string) string { return tokenHeader(c.Consul.Grant(rules)) }
	driver, writer := grant(`key_prefix "app/" { policy = "write" }`), grant(`key_prefix "app/" { policy = "write" }`+deny)
	reader, stranger := grant(`key "app/open" { policy = "read" }`), grant(`key_prefix "pub/" { policy = "write" }`)
	expect := func(token, method, path, body string, status int, has string) string {
		t.Helper()
		r := c.client.Do(t.Context(), method, c.Address(t, "g1"), path, &body, token)
		leaks := token != driver && body == "" && (hasText([]byte(r.Text), markerKey) || hasText([]byte(r.Text), markerValue))
		if r.Status != status || !hasText([]byte(r.Text), has) || leaks {
			t.Fatalf("%s %s = %v, want %d with %q, and nothing that is denied", method, path, r, status, has)
		}
		return r.Text
	}
	plan := rolloutPlan("app/open", deniedKey)
	expect(writer, "POST", "/rollouts/app/", plan, 403, "")
	id := strings.Split(expect(driver, "POST", "/rollouts/app/", plan, 200, `"id"`), `"`)[3]
	renew := "/rollouts/app/?id=" + id
	expect(driver, "PUT", renew, `{"reached":1}`, 200, "silent")
	expect(stranger, "GET", "/rollouts", "", 200, "[]")
	expect(stranger, "DELETE", "/rollouts/app/", "", 409, "no such rollout")
	expect(stranger, "GET", "/as/m1/v1/kv/app/?recurse", "", 404, "")
	expect(stranger, "GET", "/as/m1/v1/kv/app/open", "", 403, "")
	expect(driver, "PUT", renew, "{}", 200, "silent") // a machine with that token hasn't got the change
	for _, token := range []string{reader, writer} {
		expect(token, "GET", "/as/m1/v1/kv/app/?recurse&index=1", "", 200, markerOpen)
		if got := expect(driver, "PUT", renew, "{}", 200, ""); strings.Contains(got, "silent") {
			t.Errorf("after the machine's read, the rollout is %s", got)
		}
		expect(token, "GET", "/as/m1/v1/kv/app/?keys&separator=/", "", 200, `["app/open"]`)
		expect(token, "GET", "/rollouts", "", 200, id)
		expect(token, "PUT", renew, "", 403, "key:write")
		expect(token, "DELETE", "/rollouts/app/", "", 403, "key:write")
	}
	expect(driver, "GET", "/as/m1/v1/kv/"+deniedKey, "", 200, markerValue)
	expect(driver, "DELETE", "/rollouts/app/", "", 200, id)
}
