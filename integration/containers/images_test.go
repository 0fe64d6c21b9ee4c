//go:build integration

package containers

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"

	"github.com/moby/moby/client"
	"github.com/testcontainers/testcontainers-go"

	"ringkv/deploy/subprocess"
)

// images returns the image of each program: node, gateway, cli and consul. The first test builds them as
// `make images` does, from deploy/Dockerfile.
var images = sync.OnceValues(func() (map[string]string, error) {
	dir, err := os.MkdirTemp("", "ringkv-images-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	consul, err := getConsul()
	err = errors.Join(err, os.Mkdir(filepath.Join(dir, "empty"), 0o755),
		copyFile(filepath.Join(dir, "Dockerfile"), root+"/deploy/Dockerfile"),
		buildProgram(dir, "kvnode", "./node"),
		buildProgram(dir, "kvgateway", "./gateway"),
		buildProgram(dir, "ringkv", "./deploy/ringkv"),
		copyFile(filepath.Join(dir, "LICENSE"), root+"/LICENSE"),
		os.WriteFile(filepath.Join(dir, "THIRD_PARTY_LICENSES"), nil, 0o644),
		os.WriteFile(filepath.Join(dir, "ca-certificates.crt"), nil, 0o644),
		// `go test` repeats its last answer unless a file has changed that the tests have seen.
		filepath.WalkDir(root, func(string, fs.DirEntry, error) error { return nil }))
	if err != nil {
		return nil, err
	}
	built := map[string]string{"consul": consul}
	for _, target := range []string{"node", "gateway", "cli"} {
		if built[target], err = buildImage(dir, target); err != nil {
			return nil, err
		}
	}
	if consul == "" {
		built["consul"], err = buildConsulImage(dir)
	}
	return built, err
})

const root = "../.."

// getConsul returns Consul's official image if Docker has it or can pull it. If not, it sees to it
// that there is the program, which may have to be built.
func getConsul() (image string, err error) {
	docker, err := testcontainers.NewDockerClientWithOpts(background)
	if err != nil {
		return "", err
	}
	defer docker.Close()
	image = cmp.Or(os.Getenv("CONSUL_IMAGE"), "hashicorp/consul:1.22.3")
	if _, err := docker.ImageInspect(background, image); err == nil {
		return image, nil
	}
	pull, err := docker.ImagePull(background, image, client.ImagePullOptions{})
	if err == nil {
		err = pull.Wait(background)
	}
	if err == nil || runtime.GOOS != "linux" { // the program wouldn't run in a container
		return image, err
	}
	// The tests need some of the ten minutes that `go test` gives them.
	out, err := exec.Command(root+"/deploy/consul/install.sh", root+"/bin", "400").CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("get Consul: %w: %s", err, out)
	}
	return "", nil
}

// buildConsulImage builds an image from this machine's Consul.
func buildConsulImage(dir string) (string, error) {
	path, err := subprocess.FindConsul()
	if err != nil {
		return "", err
	}
	if err := copyFile(filepath.Join(dir, "consul"), path); err != nil {
		return "", err
	}
	return buildImage(dir, "consul")
}

// buildProgram puts a program where the Dockerfile expects it.
func buildProgram(dir, name, pkg string) error {
	// These are the flags of `make build`, with which this shares the build cache.
	build := exec.Command("go", "build", "-trimpath", "-tags", "nomsgpack", "-ldflags", "-s -w",
		"-o", filepath.Join(dir, name), pkg)
	build.Dir, build.Env = root, append(os.Environ(), "CGO_ENABLED=0", "GOOS=linux")
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", build, err, out)
	}
	return nil
}

// buildImage builds a target of the Dockerfile in a directory, and all targets above it there.
func buildImage(dir, target string) (string, error) {
	provider, err := testcontainers.NewDockerProvider()
	if err != nil {
		return "", err
	}
	defer provider.Close()
	return provider.BuildImage(background, &testcontainers.ContainerRequest{
		Context: dir, Repo: "ringkv-test-" + target, Tag: testcontainers.SessionID(),
		BuildOptionsModifier: func(o *client.ImageBuildOptions) { o.Target = target },
	})
}

func copyFile(to, from string) error {
	content, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return os.WriteFile(to, content, 0o755)
}
