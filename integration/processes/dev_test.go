//go:build integration && linux

package processes

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/ringkvtest"
)

// startDev runs kvnode -dev until the test ends, and returns its address once it has printed its welcome.
func startDev(t *testing.T) string {
	ports, err := subprocess.FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	addr, dir, began := subprocess.Loopback(ports[0]), t.TempDir(), time.Now()
	p, err := subprocess.Start(subprocess.Command{Name: "dev", Path: program("kvnode"), Args: []string{"-dev", "-addr", addr},
		Env: []string{"TMPDIR=" + dir}, Log: filepath.Join(dir, "log")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Kill() })
	load.Eventually(t, tier.Limit(500*time.Millisecond, patience), "kvnode -dev starts", func() error {
		if text := p.Tail(4 << 10); !strings.Contains(text, "ringkv is ready") {
			return errors.New(text)
		}
		return nil
	})
	if text := p.Tail(4 << 10); !strings.HasPrefix(text, "ringkv is ready") {
		t.Errorf("kvnode -dev warns: %s", text)
	}
	t.Logf("kvnode -dev has started in %v", time.Since(began))
	return addr
}

// commandLine returns a function that runs a line of Bash with the ringkv command, and checks that its output has a text.
func commandLine(t *testing.T, gateways string) func(line, want string) {
	dir := t.TempDir()
	return func(line, want string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		cmd := exec.CommandContext(ctx, "bash", "-ec", line)
		cmd.Dir, cmd.Env = dir, []string{"PATH=" + program("") + ":" + os.Getenv("PATH"), "RINGKV_GATEWAY=" + gateways, "HOME=" + dir}
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: %v, want %q in:\n%s", line, err, want, out)
		}
	}
}

func TestEachCommandForKeysWorksOnADevelopmentCluster(t *testing.T) {
	tier.CI(t)
	for name, start := range map[string]func(*testing.T) string{
		"kvnode":     startDev,
		"ringkvtest": func(t *testing.T) string { return ringkvtest.Start(t).Address },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run := commandLine(t, start(t))
			run(`ringkv put -m why app/a one; date +%FT%T.%NZ -u >before; ringkv get app/a`, "one")
			run(`ringkv ls app/`, "app/a")
			run(`ringkv grep on app/`, "app/a:one")
			run(`ringkv du app/`, "app/")
			run(`ringkv watch app/ | head -n 2`, "app/a")
			run(`EDITOR='sed -i s/one/two/' ringkv edit app/a; ringkv get app/a`, "two")
			run(`ringkv cp -yes app/a app/b; ringkv mv -yes app/b app/c; ringkv get app/c`, "two")
			run(`mkdir dir; echo three >dir/d; ringkv apply -yes dir app/; ringkv get app/d`, "three")
			run(`ringkv rollouts`, "")
			run(`ringkv log app/a`, "why")
			run(`ringkv diff -since $(<before) app/`, "app/c")
			run(`ringkv get -at $(<before) app/a`, "one")
			run(`ringkv export app/ >keys; ringkv backup backups`, "")
			run(`ringkv rm -r -yes app/; ringkv undo -yes -to $(<before) app/; ringkv get app/a`, "one")
			run(`ringkv import -replace keys; ringkv get app/d`, "three")
			run(`ringkv rm app/c; ringkv restore -yes backups; ringkv get app/c`, "two")
			run(`ringkv rm app/a; ringkv erase -yes app/a`, "no old value is left")
			run(`ringkv where app/c; ringkv readers app/c; ringkv status`, "")
		})
	}
}

func TestTheCommandSkipsADeadOrHungGateway(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	hung, err := net.Listen("tcp", "127.0.0.1:0") // the kernel takes connections, as for a frozen process
	if err != nil {
		t.Fatal(err)
	}
	defer hung.Close()
	ports, err := subprocess.FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	dead, alive := subprocess.Loopback(ports[0]), startDev(t)
	for i, first := range []string{dead, hung.Addr().String()} {
		run, began := commandLine(t, first+","+alive), time.Now()
		run(fmt.Sprintf("ringkv put app/k%d v", i), "")
		took := time.Since(began)
		t.Logf("a put has taken %v", took)
		if took > tier.Limit(2*time.Second, 8*time.Second) {
			t.Error("that is too long")
		}
		run("ringkv watch app/ | head -n 2", "app/k0")
	}
	run := commandLine(t, dead+","+dead)
	run("! ringkv get k", "no gateway responds at "+dead+","+dead)
	run("ringkv rm -r -yes -gateway http://u:secret@"+dead+",http://u:secret@"+alive+" app/ >out 2>&1; ! grep secret out && cat out",
		"-gateway http://"+dead+",http://"+alive)
}
