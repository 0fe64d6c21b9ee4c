//go:build integration

package containers

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/exec"
	networks "github.com/testcontainers/testcontainers-go/network"
	"golang.org/x/sync/errgroup"

	"ringkv/hashring/base/poll"
	"ringkv/integration/harness/load"
)

// podTimeout bounds each wait for a pod. Only a hang exceeds it, or a node that waits out its -stop-wait.
const podTimeout = 3 * time.Minute

// A namespace runs the pods of a manifest as containers. It leaves out resources, preStop hooks and minReadySeconds.
type namespace struct {
	*Cluster
	name    string
	secrets map[string]map[string]string // by the Secret's name, then by key

	// claimPrefix keeps the volumes of namespaces apart, even if the namespaces have the same name.
	claimPrefix string
	// ipv6Names are the DNS names that have only an IPv6 address. It is nil in an IPv4 network.
	ipv6Names map[string]netip.Addr
}

// newNamespace returns the namespace "staging" of a new Kubernetes cluster, which has no network yet.
func newNamespace(t *testing.T) namespace {
	t.Helper()
	return namespace{
		Cluster: connect(t), name: "staging", secrets: map[string]map[string]string{}, claimPrefix: rand.Text(),
	}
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

// setting returns a variable that the pod has. The pods of one workload share it.
func (p pod) setting(name string) *variableSpec {
	env := p.Containers[0].Env
	return &env[slices.IndexFunc(env, func(v variableSpec) bool { return v.Name == name })]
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
		hostname := p.name
		if p.owner.Kind != "StatefulSet" { // only a StatefulSet's pods return under their names
			hostname += "-" + strings.ToLower(rand.Text()[:5])
		}
		claims, binds := n.mounts(p)
		n.run(p.name, spec.Name,
			testcontainers.WithCmd(spec.Args...),
			testcontainers.WithEnv(n.environment(p, hostname)),
			testcontainers.WithExposedPorts(ports...),
			testcontainers.WithMounts(claims...),
			networks.WithNetwork(dnsNames, n.network),
			testcontainers.WithConfigModifier(func(config *container.Config) {
				config.Hostname, config.User, config.StopTimeout = hostname, p.Security.User, p.GraceSeconds
			}),
			testcontainers.WithHostConfigModifier(func(host *container.HostConfig) {
				host.PortBindings, host.Binds, host.GroupAdd = onLoopback(ports...), binds, []string{p.Security.Group}
				host.ReadonlyRootfs, host.CapDrop = spec.Security.ReadOnlyRoot, spec.Security.Capabilities.Drop
				host.SecurityOpt = []string{fmt.Sprint("no-new-privileges=", !spec.Security.MayEscalate)}
				for name, addr := range n.ipv6Names {
					host.ExtraHosts = append(host.ExtraHosts, name+":"+addr.String())
				}
			}))
	}
}

func (n namespace) environment(p pod, podName string) map[string]string {
	fields := map[string]string{
		"metadata.name": podName, "metadata.namespace": n.name, "metadata.labels['topology.kubernetes.io/zone']": p.zone,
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

// await calls try until it returns nil. It pauses between calls, since most of them keep Docker busy.
func (n namespace) await(what string, try func() error) {
	n.t.Helper()
	load.Eventually(n.t, podTimeout, what, func() error {
		err := try()
		if err != nil {
			poll.Pause(n.t.Context(), 250*time.Millisecond)
		}
		return err
	})
}

// awaitReady waits until the probes of the pods pass.
func (n namespace) awaitReady(pods ...pod) {
	n.t.Helper()
	for _, p := range pods {
		n.await(p.name+" is ready", func() error { return n.probe(p) })
	}
}

// probe returns nil if the pod's liveness and readiness probes pass.
func (n namespace) probe(p pod) error {
	n.t.Helper()
	spec := p.Containers[0]
	addr, err := n.containers[p.name].Endpoint(n.t.Context(), "")
	if err != nil { // the container has exited
		return err
	}
	for _, probe := range []*probeSpec{spec.Liveness, spec.Readiness} {
		if probe == nil {
			continue
		} else if probe.Get.Port != spec.Ports[0].Name {
			n.t.Fatalf("%s has no port %s for its probe", p.name, probe.Get.Port)
		}
		if r := n.client.Do(n.t.Context(), "GET", addr, probe.Get.Path, nil); r.Status != 200 {
			return fmt.Errorf("%s answers %v", probe.Get.Path, r)
		}
	}
	return nil
}

// awaitStatus runs the manual's `ringkv status` in a gateway's pod until it prints all phrases, and returns that text.
func (n namespace) awaitStatus(gateway pod, phrases ...string) (status string) {
	n.t.Helper()
	n.await("ringkv status", func() error {
		_, out, err := n.containers[gateway.name].Exec(n.t.Context(),
			strings.Fields("ringkv status -gateway localhost"), exec.Multiplexed())
		n.must("run ringkv status", err)
		text, err := io.ReadAll(out)
		status = string(text)
		for _, phrase := range phrases {
			if !strings.Contains(status, phrase) {
				return fmt.Errorf("%q is missing in:\n%s", phrase, status)
			}
		}
		return err
	})
	return status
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
	n.await(p.name+" exits", func() error {
		state, err := ctr.State(n.t.Context())
		n.must("inspect "+p.name, err)
		if state.Running {
			return fmt.Errorf("it is %s", state.Status)
		} else if state.ExitCode != 0 {
			n.t.Fatalf("%s has exited with %d", p.name, state.ExitCode)
		}
		return nil
	})
	text := n.log(p)
	if strings.Contains(text, "has no effect") {
		n.t.Errorf("%s has an unknown variable:\n%s", p.name, text)
	}
	return text
}

// log returns what `kubectl logs` would print.
func (n namespace) log(p pod) string {
	n.t.Helper()
	logs, err := n.containers[p.name].Logs(n.t.Context())
	n.must("open the log of "+p.name, err)
	defer logs.Close()
	text, err := io.ReadAll(logs)
	n.must("read the log of "+p.name, err)
	return string(text)
}
