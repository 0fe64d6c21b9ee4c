//go:build integration && linux

package processes

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// What `make run` starts serves, does as it says, stops in order, and finds its data again.
func TestMakeRun(t *testing.T) {
	ports, err := subprocess.FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	dir, client, node := t.TempDir(), load.NewClient(t), ports[0]
	gateway := subprocess.Loopback(node + 10)
	for _, want := range []int{404, 200} {
		run, err := subprocess.Start(subprocess.Command{
			Name: "run", Path: program("run"), Log: filepath.Join(dir, fmt.Sprintf("run-%d.log",
				want)),
			Args: []string{"-data", filepath.Join(dir, "data"), "-node-port", fmt.Sprint(node),
				"-gateway-port", fmt.Sprint(node + 10), "-consul-port", fmt.Sprint(node + 500)},
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = run.Kill() }) // it has ended, if all went well
		awaitOutput(t, run, "curl -X PUT -d myvalue1 http://localhost:")
		if r := client.Get(t.Context(), gateway, "mykey1"); r.Status != want {
			t.Errorf("GET mykey1 = %v, want %d", r, want)
		}
		if r := client.Put(t.Context(), gateway, "mykey1", "myvalue1"); r.Status != 200 {
			t.Errorf("PUT mykey1 = %v, want 200", r)
		}
		load.Eventually(t, patience, "all is well", func() error {
			return begins(gateway, "All keys have three copies. One node may fail.")
		})
		last := regexp.MustCompile(`localhost:(\d+)/destroy`).FindStringSubmatch(run.Tail(4 << 10))
		client.Do(t.Context(), "POST", "127.0.0.1:"+last[1], "/destroy", nil)
		awaitOutput(t, run, "To start it again:")
		load.Eventually(t, patience, "the gateway reports the dead node", func() error {
			return begins(gateway, "All keys have only two copies. No other node may fail.")
		})
		if r := client.Get(t.Context(), gateway, "mykey1"); r.Value != "myvalue1" {
			t.Errorf("GET mykey1 with a dead node = %v, want its value", r)
		}
		if err := run.Signal(syscall.SIGINT); err != nil {
			t.Fatal(err)
		}
		if status := awaitExit(t, run); status != 0 {
			t.Errorf("exit status %d after Ctrl-C, want 0; it said:\n%s", status, run.Tail(4<<10))
		}
	}
}

// Every command that `make demo` prints works, although the user's variables name another cluster.
// Ctrl-C stops all nodes, including a restarted one, and the next run finds the data.
func TestMakeDemo(t *testing.T) {
	tier.Need(t, tier.Installed("curl", "curl"))
	ports, err := subprocess.FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	dir, node := filepath.Join(t.TempDir(), "it's here"), ports[0]
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(program(""), filepath.Join(dir, "bin")); err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	other := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("the user's own cluster got %s %s", r.Method, r.URL)
	}))
	defer other.Close()
	for name, value := range map[string]string{
		"CONSUL_HTTP_ADDR": other.URL, "RINGKV_GATEWAY": other.URL, "CONSUL_HTTP_SSL": "true",
		"CONSUL_HTTP_TOKEN": "secret", "RINGKV_HISTORY": "0", "RINGKV_DESTROY": "off",
	} {
		t.Setenv(name, value)
	}
	start := func(wait string) *subprocess.Process {
		t.Helper()
		demo, err := subprocess.Start(subprocess.Command{
			Name: "demo", Path: program("run"), Log: filepath.Join(t.TempDir(), "log"),
			Args: []string{"-demo", "-node-port", fmt.Sprint(node), "-gateway-port", fmt.Sprint(node + 10)},
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = demo.Kill() }) // it has exited, if all went well
		awaitOutput(t, demo, wait)
		return demo
	}
	stop := func(demo *subprocess.Process) {
		t.Helper()
		if err := demo.Signal(syscall.SIGINT); err != nil {
			t.Fatal(err)
		}
		if status := awaitExit(t, demo); status != 0 {
			t.Errorf("exit status %d after Ctrl-C, want 0; it said:\n%s", status, demo.Tail(8<<10))
		}
	}

	demo := start("Ctrl-C stops the demo")
	tour := readTour(t, demo)
	tour.run("ringkv put", "", "")
	tour.run("ringkv ls", "", "app/greeting")
	tour.run("/destroy", "", "success")
	awaitOutput(t, demo, "To start it again:")
	tour.run("ringkv get", "", "hello")
	tour.await("ringkv status", "All keys have only two copies.")
	tour.run("kill", "", "")
	tour.await("ringkv status", "All keys have three copies.")
	tour.run("ringkv rm", "", "")
	tour.run("ringkv log", "", "delete")
	tour.run("ringkv diff", "", "db1.internal")
	tour.run("ringkv undo", " -yes", "1 of 1 key changed") // there is no terminal to confirm at
	tour.run("ringkv watch", " | head -3", `app/greeting  "hello"`)
	if len(tour.untried) > 0 {
		t.Errorf("these commands weren't tried: %q", tour.untried)
	}
	if status := awaitExit(t, start("make demo ARGS='-gateway-port")); status != 1 {
		t.Errorf("exit status %d of a second demo on the same ports, want 1", status)
	}
	stop(demo)

	demo = start("Ctrl-C stops the demo") // which needs all ports to be free
	tour = readTour(t, demo)
	tour.run("ringkv get", "", "hello")
	tour.run("ringkv log", "", "delete")
	stop(demo)
	if found, _ := filepath.Glob("data/*"); !slices.Equal(found, []string{"data/demo"}) {
		t.Errorf("the demo has written %q, want only data/demo: the rest belongs to make run", found)
	}
}

func awaitOutput(t *testing.T, p *subprocess.Process, text string) {
	t.Helper()
	load.Eventually(t, patience, p.Name+" prints "+text, func() error {
		if output := p.Tail(8 << 10); !strings.Contains(output, text) {
			return errors.New(output)
		}
		return nil
	})
}

// A tour is the commands that the demo has printed.
type tour struct {
	t        *testing.T
	setup    string // the cd and unset that precede all other commands
	commands []string
	untried  []string
}

func readTour(t *testing.T, demo *subprocess.Process) *tour {
	tour := &tour{t: t}
	for _, m := range regexp.MustCompile(`(?m)^    (.*)$`).FindAllStringSubmatch(demo.Tail(8<<10), -1) {
		if strings.HasPrefix(m[1], "cd ") || strings.HasPrefix(m[1], "unset ") {
			tour.setup += m[1] + "\n"
		} else {
			tour.commands = append(tour.commands, m[1])
		}
	}
	tour.untried = slices.Clone(tour.commands)
	return tour
}

// paste runs the command that contains name in a new shell, with extra appended.
func (tour *tour) paste(name, extra string) (string, error) {
	tour.t.Helper()
	matches := func(command string) bool { return strings.Contains(command, name) }
	i := slices.IndexFunc(tour.commands, matches)
	if i < 0 {
		tour.t.Fatalf("the demo prints no %s among %q", name, tour.commands)
	}
	tour.untried = slices.DeleteFunc(tour.untried, matches)
	shell := exec.CommandContext(tour.t.Context(), "sh", "-ec", tour.setup+tour.commands[i]+extra)
	shell.Dir = "/"
	out, err := shell.CombinedOutput()
	return string(out), err
}

// run requires a command to succeed at the first attempt, and to print want.
func (tour *tour) run(name, extra, want string) {
	tour.t.Helper()
	if out, err := tour.paste(name, extra); err != nil || !strings.Contains(out, want) {
		tour.t.Fatalf("%s: %v, want success and %q in:\n%s", name, err, want, out)
	}
}

// await repeats a command until it prints want, whatever its exit status.
func (tour *tour) await(name, want string) {
	tour.t.Helper()
	load.Eventually(tour.t, patience, name+" prints "+want, func() error {
		if out, _ := tour.paste(name, ""); !strings.Contains(out, want) {
			return errors.New(out)
		}
		return nil
	})
}

// begins returns an error unless what a gateway shows at / to curl begins with a sentence.
func begins(gateway, sentence string) error {
	resp, err := http.Get("http://" + gateway + "/")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && !strings.HasPrefix(string(text), sentence+"\n") {
		err = fmt.Errorf("it says: %s", text)
	}
	return err
}
