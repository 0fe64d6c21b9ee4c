package lint

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/labels"
)

// This file checks the chart's mirrors. Their values are in ../helm/values/mirrors.yaml and ../helm/parent/values.yaml.

func TestMirrorsAreOffByDefault(t *testing.T) {
	for _, file := range []string{hostAgentsFile, defaultsFile, securedFile, reusedFile} {
		wantEqual(t, "number of mirrors in "+file, len(readManifest(t, file).mirrors), 0)
	}
}

func TestEachMirrorHasItsOwnDeployment(t *testing.T) {
	m := readManifest(t, mirrorsFile)
	wantEqual(t, "mirrors", slices.Sorted(maps.Keys(m.mirrors)), []string{"ringkv-mirror-app", "ringkv-mirror-global"})
	wantEqual(t, "arguments", m.mirrors["ringkv-mirror-global"].Spec.Template.Spec.Containers[0].Args,
		strings.Fields("mirror -from https://gw.dc1:8001 -max-delete=20 -exclude private/ global/ default/"))
	for name, mirror := range m.mirrors {
		checkImage(t, "cli", mirror.Spec.Template.Spec.Containers[0].Image)
		var selected []string
		for _, pod := range m.templates() {
			if labels.SelectorFromSet(mirror.Spec.Selector.MatchLabels).Matches(labels.Set(pod.Labels)) {
				selected = append(selected, "ringkv-mirror-"+pod.Labels["ringkv-mirror"])
			}
		}
		wantEqual(t, "pods that "+name+" selects", selected, []string{name})
	}
}

func TestAMirrorGetsTheTokenAndTheCAOfEachCluster(t *testing.T) {
	pod := readManifest(t, mirrorsFile).pods()["ringkv-mirror"]
	env := environmentOf(pod)
	wantEqual(t, "gateway", env["RINGKV_GATEWAY"], "https://ringkv:8001")
	wantEqual(t, "files", secretFiles(pod), map[string]string{
		env["CONSUL_HTTP_TOKEN_FILE"]: "ringkv-consul/mirror-token",
		env["CONSUL_CACERT"]:          "ringkv-tls/ca.crt",
		env["RINGKV_FROM_TOKEN_FILE"]: "ringkv-mirror/token",
		env["RINGKV_FROM_CACERT"]:     "ringkv-mirror/ca.crt",
	})
}

// A variable that names a missing file would stop the mirror.
func TestAMirrorNeedsNoSecret(t *testing.T) {
	pod := readManifest(t, dependencyFile).pods()["ringkv-mirror"]
	env := environmentOf(pod)
	wantEqual(t, "files", secretFiles(pod), map[string]string{})
	for _, name := range []string{"CONSUL_HTTP_TOKEN_FILE", "CONSUL_CACERT", "RINGKV_FROM_TOKEN_FILE", "RINGKV_FROM_CACERT"} {
		wantEqual(t, name, env[name], "")
	}
	wantEqual(t, "name in the certificate", env["CONSUL_TLS_SERVER_NAME"], "kv.example.com")
}

func TestMirrorsCanBeAddedWithReusedValues(t *testing.T) {
	wantEqual(t, "mirrors", readManifest(t, reusedMirrorsFile).mirrors, readManifest(t, mirrorsFile).mirrors)
}
