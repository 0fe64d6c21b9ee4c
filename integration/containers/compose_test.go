//go:build integration

package containers

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/client"
	"github.com/testcontainers/testcontainers-go"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// What `make up` starts serves. Each node has a Consul agent of its own there, and the restart of
// one takes out one node at most.
func TestMakeUp(t *testing.T) {
	tier.Verify(t)
	c := composed(t)
	l := load.Start(t, c, load.Steady, c.Gateways()...)
	l.Fault("restart agent1")
	c.Restart("agent1")
	l.Continue(t, 3*load.Rate)
	c.WaitWhole()
	// Nine containers are a lot for one machine.
	l.Judge(t, load.Promise{Errors: 0.01, Gap: 5 * time.Second})
}

var (
	publishedPort = regexp.MustCompile(`"127\.0\.0\.1:\d+:`)
	imageName     = regexp.MustCompile(`ringkv/(\w+):dev`)
)

// composed starts deploy/compose.yaml, with the images of this test and ports that Docker chooses.
func composed(t *testing.T) *Cluster {
	t.Helper()
	compose := []string{"docker-compose"}
	if _, err := exec.LookPath(compose[0]); err != nil {
		compose = []string{"docker", "compose"}
	}
	if err := exec.Command(compose[0], append(compose[1:], "version")...).Run(); err != nil {
		tier.Need(t, errors.New("there is no Docker Compose: apt-get install docker-compose"))
	}
	c := connect(t)
	text, err := os.ReadFile("../../deploy/compose.yaml")
	c.must("read the Compose file", err)
	text = publishedPort.ReplaceAll(text, []byte(`"127.0.0.1::`))
	text = imageName.ReplaceAllFunc(text, func(name []byte) []byte {
		return []byte(c.images[string(imageName.FindSubmatch(name)[1])])
	})
	file := filepath.Join(t.TempDir(), "compose.yaml")
	c.must("write a Compose file", os.WriteFile(file, text, 0o600))
	project := testcontainers.SessionID()
	compose = append(compose, "-p", project, "-f", file)
	run := func(args ...string) {
		cmd := exec.Command(compose[0], append(slices.Clone(compose[1:]), args...)...)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v: %v: %s", cmd, err, out)
		}
	}
	t.Cleanup(func() { run("down", "-v") })
	run("up", "-d")
	provider, err := testcontainers.NewDockerProvider()
	c.must("ask Docker", err)
	started, err := c.docker.ContainerList(t.Context(), client.ContainerListOptions{
		Filters: client.Filters{}.Add("label", "com.docker.compose.project="+project),
	})
	c.must("list containers", err)
	for _, s := range started.Items {
		ctr, err := provider.ContainerFromType(t.Context(), s)
		c.must("look at a container", err)
		c.add(s.Labels["com.docker.compose.service"], ctr)
	}
	c.WaitWhole()
	return c
}
