//go:build integration

// Package containers runs ringkv as those do who have Docker: Consul, nodes and gateways are
// containers on a network of their own. Each test starts a Cluster, breaks something, and asks
// clients what they saw.
package containers

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moby/moby/client"
	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/log"

	"ringkv/integration/harness/tier"
)

// sessionEnv names a run. All that testcontainers creates has this name in a label.
const sessionEnv = "TESTCONTAINERS_SESSION_ID"

// background is for what goes on after a test, or is shared by several.
var background = context.Background()

// TestMain starts this program again, which then runs the tests, and removes what they leave. So
// nothing stays if they panic, time out or are interrupted.
func TestMain(m *testing.M) {
	flag.Parse()
	if tier.NeedsOnlyGo() { // each test needs Docker or built programs
		return
	}
	log.SetDefault(log.NewNoopLogger())
	if strings.HasPrefix(os.Getenv(sessionEnv), "ringkv-") {
		os.Exit(m.Run())
	}
	session := fmt.Sprintf("ringkv-%d-%d", os.Getpid(), time.Now().Unix())
	ctx, stop := signal.NotifyContext(background, os.Interrupt, syscall.SIGTERM,
		syscall.SIGQUIT)
	defer stop()
	tests := exec.CommandContext(ctx, os.Args[0], os.Args[1:]...)
	tests.Stdout, tests.Stderr = os.Stdout, os.Stderr
	// Of two values for one name the last counts. So the user may want it otherwise.
	tests.Env = append([]string{
		"TESTCONTAINERS_HOST_OVERRIDE=localhost",
		// Ryuk also removes what tests leave, but its image can't be pulled everywhere.
		"TESTCONTAINERS_RYUK_DISABLED=true",
	}, append(os.Environ(), sessionEnv+"="+session)...)
	if err := errors.Join(tests.Run(), sweep(session)); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// sweep removes the containers, networks, volumes and images of a run, and of Docker Compose in it.
func sweep(session string) error {
	ctx, cancel := context.WithTimeout(background, time.Minute)
	defer cancel()
	docker, err := testcontainers.NewDockerClientWithOpts(ctx)
	if err != nil {
		return nil // the tests had no Docker either, and said so
	}
	var problems []error
	for _, label := range []string{"org.testcontainers.sessionId", "com.docker.compose.project"} {
		ours := client.Filters{}.Add("label", label+"="+session)
		containers, err := docker.ContainerList(ctx,
			client.ContainerListOptions{All: true, Filters: ours})
		problems = append(problems, err)
		for _, c := range containers.Items {
			_, err := docker.ContainerRemove(ctx, c.ID,
				client.ContainerRemoveOptions{Force: true, RemoveVolumes: true})
			problems = append(problems, err)
		}
		networks, err := docker.NetworkList(ctx, client.NetworkListOptions{Filters: ours})
		problems = append(problems, err)
		for _, n := range networks.Items {
			_, err := docker.NetworkRemove(ctx, n.ID, client.NetworkRemoveOptions{})
			problems = append(problems, err)
		}
		volumes, err := docker.VolumeList(ctx, client.VolumeListOptions{Filters: ours})
		problems = append(problems, err)
		for _, v := range volumes.Items {
			_, err := docker.VolumeRemove(ctx, v.Name, client.VolumeRemoveOptions{})
			problems = append(problems, err)
		}
		images, err := docker.ImageList(ctx, client.ImageListOptions{Filters: ours})
		problems = append(problems, err)
		for _, i := range images.Items {
			_, err := docker.ImageRemove(ctx, i.ID,
				client.ImageRemoveOptions{Force: true, PruneChildren: true})
			problems = append(problems, err)
		}
	}
	return errors.Join(append(problems, docker.Close())...)
}
