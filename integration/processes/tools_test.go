//go:build integration && linux

package processes

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/load"
)

var tools = flag.String("tools", "", "`directory` of what ../clients/build.sh has built; see `make tools`")

// needTools skips a test that is only for `make tools`.
func needTools(t *testing.T) {
	t.Helper()
	if *tools == "" {
		t.Skip("run it with `make tools`")
	}
}

// The tests of Terraform's backend pass, but for two whose subjects TestToolTerraform covers.
// TestConsul_largeState expects states to be split exactly at Consul's size limit. TestConsul_destroyLock
// expects a blocking query to have returned three requests after a change, where a gateway may take
// 50 ms, and its second case fails with Consul 1.22 as well.
func TestToolTerraformBackend(t *testing.T) {
	needTools(t)
	t.Setenv("TF_CONSUL_TEST", "1")
	c := NewCluster(t, Options{})
	runTheirTests(t, c, filepath.Join(*tools, "terraform.test"), 10,
		"-test.skip=TestConsul_(largeState|destroyLock)")
	c.expectNoKeysInConsul(t)
}

// terraformConfig has an apply that lasts as long as the file "running" exists, and a state of 1 MB.
const terraformConfig = `
terraform {
  backend "consul" { path = "terraform/state" }
}
resource "terraform_data" "slow" {
  provisioner "local-exec" { command = "touch running; while [ -e running ]; do sleep 0.05; done" }
}
output "id" { value = terraform_data.slow.id }
output "large" {
  value     = join("", [for i in range(1000) : format("%1000d", i)])
  sensitive = true
}
`

// A second `terraform apply` is refused while the first holds the lock. The state survives when all
// nodes are killed, and force-unlock frees the lock of an apply that was killed.
func TestToolTerraform(t *testing.T) {
	needTools(t)
	t.Setenv("RINGKV_MAX_VALUE", "512KiB")
	c := NewCluster(t, Options{Gateways: 2})
	first, second := newTerraform(t, c, "g1"), newTerraform(t, c, "g2")
	apply := first.startApply(t)
	c.expectInRingkv(t, "terraform/state/.lock")
	second.expectLocked(t)
	c.Kill(t, "n1")
	second.expectLocked(t)
	if err := os.Remove(filepath.Join(first.dir, "running")); err != nil {
		t.Fatal(err)
	}
	if status := awaitExit(t, apply); status != 0 {
		t.Fatalf("the first apply ends with status %d: %s", status, apply.Tail(4<<10))
	}

	c.Kill(t, "n2", "n3")
	for _, id := range c.Nodes() {
		c.Start(t, id)
	}
	c.WaitWhole(t)
	id, err := second.run(t, "output", "-raw", "id")
	if err != nil || id == "" || !strings.Contains(apply.Tail(4<<10), `id = "`+id+`"`) {
		t.Fatalf("the state has the id %q (%v), but the first apply printed %s", id, err, apply.Tail(4<<10))
	}

	if err := first.startApply(t, "-replace=terraform_data.slow").Kill(); err != nil {
		t.Fatal(err)
	}
	if out, err := second.run(t, "force-unlock", "-force", second.expectLocked(t)); err != nil {
		t.Fatalf("terraform force-unlock: %v: %s", err, out)
	}
	load.Eventually(t, patience, "an apply succeeds after the lock delay", func() error {
		if out, err := second.run(t, "apply", "-auto-approve", "-refresh-only"); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	r := c.client.Get(t.Context(), c.Address(t, "g1"), "terraform/state")
	if !strings.Contains(r.Value, "chunks") {
		t.Errorf("GET /kv/terraform/state = %.200v, want a state that is split into chunks", r)
	}
	c.expectNoKeysInConsul(t)
}

// A terraform is an initialized working directory whose backend is a gateway.
type terraform struct{ dir, gateway string }

func newTerraform(t *testing.T, c *Cluster, gateway string) terraform {
	tf := terraform{t.TempDir(), c.Address(t, gateway)}
	if err := os.WriteFile(filepath.Join(tf.dir, "main.tf"), []byte(terraformConfig), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := tf.run(t, "init"); err != nil {
		t.Fatalf("terraform init: %v: %s", err, out)
	}
	return tf
}

// startApply returns when the apply holds the lock, and has created the file "running".
func (tf terraform) startApply(t *testing.T, args ...string) *subprocess.Process {
	apply, err := subprocess.Start(tf.command(append([]string{"apply", "-auto-approve"}, args...)...))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = apply.Kill() })
	load.Eventually(t, patience, "an apply runs", func() error {
		if _, err := os.Stat(filepath.Join(tf.dir, "running")); err != nil {
			return fmt.Errorf("%w: %s", err, apply.Tail(2<<10))
		}
		return nil
	})
	return apply
}

// expectLocked checks that an apply is refused, and returns the ID of the lock that it names.
func (tf terraform) expectLocked(t *testing.T) string {
	t.Helper()
	out, err := tf.run(t, "apply", "-auto-approve")
	id := regexp.MustCompile(`(?s)Error acquiring the state lock.*? ID: +(\S+)`).FindStringSubmatch(out)
	if err == nil || id == nil {
		t.Fatalf("a second apply prints %s (%v), want a refusal that names the lock", out, err)
	}
	return id[1]
}

func (tf terraform) command(args ...string) subprocess.Command {
	return subprocess.Command{
		Name: "terraform", Path: filepath.Join(*tools, "terraform"), Log: filepath.Join(tf.dir, "log"),
		Args: append([]string{"-chdir=" + tf.dir}, args...),
		// Without CHECKPOINT_DISABLE, it asks HashiCorp for a newer version.
		Env: []string{"CONSUL_HTTP_ADDR=" + tf.gateway, "CHECKPOINT_DISABLE=1", "HOME=" + tf.dir,
			"TF_CLI_ARGS=-no-color", "TF_CLI_CONFIG_FILE=" + os.DevNull},
	}
}

func (tf terraform) run(t *testing.T, args ...string) (string, error) {
	command := tf.command(args...)
	cmd := exec.CommandContext(t.Context(), command.Path, command.Args...)
	cmd.Env = append(os.Environ(), command.Env...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}
