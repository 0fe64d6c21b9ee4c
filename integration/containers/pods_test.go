//go:build integration

package containers

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	"github.com/testcontainers/testcontainers-go"
	networks "github.com/testcontainers/testcontainers-go/network"
	"golang.org/x/sync/errgroup"

	"ringkv/integration/load"
)

// podTimeout bounds each wait for a pod. Only a hang exceeds it, or a node that waits out its -stop-wait.
const podTimeout = 3 * time.Minute

// A namespace runs the pods of a manifest as containers. It leaves out resources, preStop hooks and minReadySeconds.
type namespace struct {
	*Cluster
	name    string
	secrets map[string]map[string]string // by the Secret's name, then by key
}

type pod struct {
	podSpec
	name, zone string
	owner      workload
}

func podsOf(w workload) (pods []pod) {
	for i := range max(w.Spec.Replicas, 1) {
		pods = append(pods, pod{
			podSpec: w.Spec.Template.Spec, owner: w,
			name: fmt.Sprint(w.Metadata.Name, "-", i), zone: fmt.Sprint("zone-", i),
		})
	}
	return pods
}

// create starts a new container for each pod.
func (n namespace) create(pods ...pod) {
	n.t.Helper()
	for _, p := range pods {
		spec := p.Containers[0]
		var ports, dnsNames []string
		for _, port := range spec.Ports {
			ports = append(ports, port.Number+"/tcp")
		}
		if spec.Name == "gateway" {
			dnsNames = []string{"ringkv"}
		}
		claims, binds := n.mounts(p)
		n.run(p.name, spec.Name,
			testcontainers.WithCmd(spec.Args...),
			testcontainers.WithEnv(n.environment(p)),
			testcontainers.WithExposedPorts(ports...),
			testcontainers.WithMounts(claims...),
			networks.WithNetwork(dnsNames, n.network),
			testcontainers.WithConfigModifier(func(config *container.Config) {
				config.Hostname, config.User, config.StopTimeout = p.name, p.Security.User, p.GraceSeconds
			}),
			testcontainers.WithHostConfigModifier(func(host *container.HostConfig) {
				host.PortBindings, host.Binds, host.GroupAdd = onLoopback(ports...), binds, []string{p.Security.Group}
				host.ReadonlyRootfs, host.CapDrop = spec.Security.ReadOnlyRoot, spec.Security.Capabilities.Drop
				host.SecurityOpt = []string{fmt.Sprint("no-new-privileges=", !spec.Security.MayEscalate)}
			}))
	}
}

func (n namespace) environment(p pod) map[string]string {
	fields := map[string]string{
		"metadata.name": p.name, "metadata.namespace": n.name, "metadata.labels['topology.kubernetes.io/zone']": p.zone,
	}
	env := map[string]string{}
	for _, v := range p.Containers[0].Env {
		for name, value := range env { // only variables that stand above are expanded
			v.Value = strings.ReplaceAll(v.Value, "$("+name+")", value)
		}
		if field := v.From.Field; field != nil {
			v.Value = fields[field.Path]
		} else if secret := v.From.Secret; secret != nil {
			v.Value = n.secrets[secret.Name][secret.Key]
		}
		env[v.Name] = v.Value
	}
	return env
}

// mounts returns a Docker volume for each claim of a StatefulSet's pod, which outlasts the pod's containers, and a
// new directory for each other volume.
func (n namespace) mounts(p pod) (claims []testcontainers.ContainerMount, binds []string) {
	paths := map[string]string{}
	for _, mount := range p.Containers[0].Mounts {
		paths[mount.Name] = mount.Path
	}
	for _, claim := range p.owner.Spec.Claims {
		name := claim.Metadata.Name
		claims = append(claims, testcontainers.VolumeMount(n.network.Name+"-"+name+"-"+p.name,
			testcontainers.ContainerMountTarget(paths[name])))
	}
	for _, volume := range p.Volumes {
		dir := n.t.TempDir()
		for _, item := range volume.Secret.Items {
			writeFile(n.t, filepath.Join(dir, item.Path), n.secrets[volume.Secret.Name][item.Key])
		}
		n.shareWithContainers(dir)
		binds = append(binds, dir+":"+paths[volume.Name])
	}
	return claims, binds
}

// shareWithContainers lets any user of a container read the files of a directory, and add files to it.
func (n namespace) shareWithContainers(dir string) {
	n.must("share a directory", os.Chmod(dir, 0o777))
	files, err := os.ReadDir(dir)
	n.must("list a directory", err)
	for _, file := range files {
		n.must("share a file", os.Chmod(filepath.Join(dir, file.Name()), 0o644))
	}
}

// awaitReady waits until the probes of the pods pass.
func (n namespace) awaitReady(pods ...pod) {
	n.t.Helper()
	for _, p := range pods {
		spec, addr := p.Containers[0], n.Address(n.t, p.name)
		for _, probe := range []*probeSpec{spec.Liveness, spec.Readiness} {
			if probe == nil {
				continue
			} else if probe.Get.Port != spec.Ports[0].Name {
				n.t.Fatalf("%s has no port %s for its probe", p.name, probe.Get.Port)
			}
			load.Eventually(n.t, podTimeout, p.name+" passes "+probe.Get.Path, func() error {
				if r := n.client.Do(n.t.Context(), "GET", addr, probe.Get.Path, nil); r.Status != 200 {
					return fmt.Errorf("got %v", r)
				}
				return nil
			})
		}
	}
}

// terminate sends SIGTERM to all pods at once. Each pod must exit with 0 within its grace period.
func (n namespace) terminate(pods ...pod) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), podTimeout)
	defer cancel()
	var stops errgroup.Group
	for _, p := range pods {
		id := n.id(p.name)
		stops.Go(func() error {
			_, err := n.docker.ContainerStop(ctx, id, client.ContainerStopOptions{})
			return err
		})
	}
	n.must("stop pods", stops.Wait())
	for _, p := range pods {
		n.awaitSuccess(p)
	}
}

// awaitSuccess waits until a pod has exited with 0, and returns its log. The program must know all of its variables.
func (n namespace) awaitSuccess(p pod) string {
	n.t.Helper()
	ctr := n.containers[p.name]
	load.Eventually(n.t, podTimeout, p.name+" exits", func() error {
		state, err := ctr.State(n.t.Context())
		n.must("inspect "+p.name, err)
		if state.Running {
			return fmt.Errorf("it is %s", state.Status)
		} else if state.ExitCode != 0 {
			n.t.Fatalf("%s has exited with %d", p.name, state.ExitCode)
		}
		return nil
	})
	logs, err := ctr.Logs(n.t.Context())
	n.must("open the log of "+p.name, err)
	defer logs.Close()
	text, err := io.ReadAll(logs)
	n.must("read the log of "+p.name, err)
	if strings.Contains(string(text), "has no effect") {
		n.t.Errorf("%s has an unknown variable:\n%s", p.name, text)
	}
	return string(text)
}
