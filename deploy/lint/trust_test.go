package lint

import (
	"os"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

// Where Consul asks for a token, a new installation does, too.
func TestManifestsTrustNobodyWhereConsulHasACLs(t *testing.T) {
	for file, parse := range map[string]func(*testing.T, []byte) []workload{
		hostAgentsFile:    kubernetesWorkloads,
		defaultsFile:      kubernetesWorkloads,
		securedFile:       kubernetesWorkloads,
		"../compose.yaml": composeWorkloads,
	} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		workloads := parse(t, text)
		for _, image := range []string{"ringkv/node:", "ringkv/gateway:"} {
			found := slices.DeleteFunc(slices.Clone(workloads), func(w workload) bool {
				return !strings.Contains(w.image, image)
			})
			if len(found) == 0 {
				t.Errorf("nothing in %s runs the image %s", file, image)
			}
			for _, w := range found {
				if first, _, _ := strings.Cut(w.trust, ","); first != "auto" {
					t.Errorf("RINGKV_TRUST of %s in %s is %q, want it to begin with auto", w.name, file, w.trust)
				}
			}
		}
	}
}

func TestTheDefaultsOfKubernetesTrustNoNetwork(t *testing.T) {
	for _, file := range []string{hostAgentsFile, securedFile} {
		for _, app := range []string{"ringkv-node", "ringkv-gateway"} {
			wantEqual(t, "RINGKV_TRUST of "+app+" in "+file, environmentOf(readManifest(t, file).pods()[app])["RINGKV_TRUST"], "auto")
		}
	}
}

// A workload is a container of Kubernetes or a service of Compose.
type workload struct {
	name, image string
	trust       string // the value of RINGKV_TRUST; empty if it isn't set
}

func kubernetesWorkloads(t *testing.T, text []byte) (all []workload) {
	t.Helper()
	for app, pod := range decodeManifest(t, text).pods() {
		all = append(all, workload{name: app, image: pod.Containers[0].Image, trust: environmentOf(pod)["RINGKV_TRUST"]})
	}
	return all
}

// composeWorkloads resolves the file's anchors and merge keys, through which the services get their variables.
func composeWorkloads(t *testing.T, text []byte) (all []workload) {
	t.Helper()
	var file struct {
		Services map[string]struct {
			Image       string
			Environment map[string]string
		}
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	for name, s := range file.Services {
		all = append(all, workload{name: name, image: s.Image, trust: s.Environment["RINGKV_TRUST"]})
	}
	return all
}
