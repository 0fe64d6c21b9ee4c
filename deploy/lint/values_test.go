package lint

import (
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// This file checks what the chart's values do. They are in ../helm/values and ../helm/parent/values.yaml.

// podAnnotations is empty in hostAgentsFile, has its default in defaultsFile, and is set in dependencyFile.
func TestPodsStayOutOfMeshes(t *testing.T) {
	for _, file := range renderings {
		for _, pod := range readManifest(t, file).templates() {
			name := pod.Labels["app"] + " in " + filepath.Base(file)
			istio, linkerd := "false", "disabled"
			if file == dependencyFile && pod.Labels["app"] == "ringkv-backup" {
				istio, linkerd = "", "enabled" // its annotations ask for both meshes, and Istio's label would beat that
			}
			wantEqual(t, "Istio's sidecar for "+name, pod.Labels["sidecar.istio.io/inject"], istio)
			wantEqual(t, "Istio's ambient mode for "+name, pod.Labels["istio.io/dataplane-mode"], "none")
			wantEqual(t, "Linkerd for "+name, pod.Annotations["linkerd.io/inject"], linkerd)
			wantEqual(t, name+" stays out of Consul's mesh",
				pod.Annotations["consul.hashicorp.com/connect-inject"] == "false", file != hostAgentsFile)
		}
	}
}

// The sidecar of a client would take a port named http for plain HTTP. Traefik's HTTPRoute refuses a backend with tcp.
func TestPortsWithTLSDeclareTheirProtocol(t *testing.T) {
	want := map[string]string{"ringkv": "https", "ringkv-node": "tcp"}
	for name, service := range readManifest(t, httpsFile).services {
		if protocol := service.Spec.Ports[0].AppProtocol; protocol == nil || *protocol != want[name] {
			t.Errorf("the port of the Service %s lacks appProtocol: %s", name, want[name])
		}
	}
}

func TestHTTPSForClients(t *testing.T) {
	pods := readManifest(t, httpsFile).pods()
	gateway, backup := pods["ringkv-gateway"], pods["ringkv-backup"]
	env := environmentOf(gateway)
	wantEqual(t, "certificate", secretFiles(gateway)[env["RINGKV_TLS_CERT_FILE"]], "ringkv-tls/tls.crt")
	wantEqual(t, "private key", secretFiles(gateway)[env["RINGKV_TLS_KEY_FILE"]], "ringkv-tls/tls.key")

	env = environmentOf(backup)
	wantEqual(t, "gateway of the backup job", env["RINGKV_GATEWAY"], "https://ringkv:8001")
	wantEqual(t, "files of the backup job", secretFiles(backup), map[string]string{env["CONSUL_CACERT"]: "ringkv-tls/ca.crt"})

	backup = readManifest(t, dependencyFile).pods()["ringkv-backup"]
	env = environmentOf(backup)
	wantEqual(t, "name in the certificate", env["CONSUL_TLS_SERVER_NAME"], "kv.example.com")
	wantEqual(t, "CA file with publicCA", env["CONSUL_CACERT"], "")
	wantEqual(t, "files with publicCA", secretFiles(backup), map[string]string{})
}

// secretFiles returns SECRET/KEY for each file that a pod's container gets from a Secret, by the file's path.
func secretFiles(pod core.PodSpec) map[string]string {
	files := map[string]string{}
	for _, mount := range pod.Containers[0].VolumeMounts {
		secret := volumeAt(pod, mount.MountPath).Secret
		if secret == nil {
			continue
		}
		for _, item := range secret.Items {
			files[path.Join(mount.MountPath, item.Path)] = secret.SecretName + "/" + item.Key
		}
	}
	return files
}

// volumeAt returns the volume that a pod's container has in a directory, or the zero value.
func volumeAt(pod core.PodSpec, directory string) core.Volume {
	for _, mount := range pod.Containers[0].VolumeMounts {
		for _, volume := range pod.Volumes {
			if mount.MountPath == directory && mount.Name == volume.Name {
				return volume
			}
		}
	}
	return core.Volume{}
}

func TestUserCanBeChangedOrLeftOut(t *testing.T) {
	yes, id, onRootMismatch := true, int64(1000650000), core.FSGroupChangeOnRootMismatch
	for file, want := range map[string]core.PodSecurityContext{
		httpsFile:      {RunAsUser: &id, FSGroup: &id},
		dependencyFile: {FSGroupChangePolicy: &onRootMismatch},
	} {
		want.RunAsNonRoot = &yes
		want.SeccompProfile = &core.SeccompProfile{Type: core.SeccompProfileTypeRuntimeDefault}
		for app, pod := range readManifest(t, file).pods() {
			wantEqual(t, "security context of "+app+" in "+filepath.Base(file), pod.SecurityContext, &want)
		}
	}
}

func TestOneServiceMonitorSelectsBothServices(t *testing.T) {
	services := readManifest(t, dependencyFile).services
	for _, name := range []string{"ringkv", "ringkv-node"} {
		service := services[name]
		wantEqual(t, "chart's label of "+name, service.Labels["app.kubernetes.io/name"], "ringkv")
		wantEqual(t, "user's label of "+name, service.Labels["release"], "prometheus")
		wantEqual(t, "annotations of "+name, service.Annotations, map[string]string{"team": "storage"})
		wantEqual(t, "port of "+name, service.Spec.Ports[0].Name, "http")
	}
}

func TestGlobalPullSecrets(t *testing.T) {
	for app, pod := range readManifest(t, dependencyFile).pods() {
		want := []core.LocalObjectReference{{Name: "by-name"}, {Name: "as-object"}}
		if app == "ringkv-node" {
			want = slices.Insert(want, 0, core.LocalObjectReference{Name: "own"})
		}
		wantEqual(t, "pull secrets of "+app, pod.ImagePullSecrets, want)
	}
}

func TestSpreadOverZones(t *testing.T) {
	defaults, dependency := readManifest(t, defaultsFile), readManifest(t, dependencyFile)
	wantEqual(t, "spread of gateways", defaults.pods()["ringkv-gateway"].TopologySpreadConstraints,
		[]core.TopologySpreadConstraint{{
			MaxSkew: 1, TopologyKey: core.LabelTopologyZone, WhenUnsatisfiable: core.ScheduleAnyway,
			LabelSelector: defaults.gateways.Spec.Selector, MatchLabelKeys: []string{"pod-template-hash"},
		}})
	zones := int32(3)
	wantEqual(t, "spread with strictZones", dependency.pods()["ringkv-node"].TopologySpreadConstraints,
		[]core.TopologySpreadConstraint{{
			MaxSkew: 1, TopologyKey: core.LabelTopologyZone, WhenUnsatisfiable: core.DoNotSchedule,
			LabelSelector: dependency.nodes.Spec.Selector, MinDomains: &zones,
		}})
	wantEqual(t, "user's spread", dependency.pods()["ringkv-gateway"].TopologySpreadConstraints,
		[]core.TopologySpreadConstraint{{MaxSkew: 2, TopologyKey: "rack", WhenUnsatisfiable: core.DoNotSchedule}})
}

func TestAffinityAddsToTheCharts(t *testing.T) {
	defaults := readManifest(t, defaultsFile).pods()
	for app, pod := range readManifest(t, dependencyFile).pods() {
		var want core.PodAntiAffinity
		if own := defaults[app].Affinity; own != nil {
			want = *own.PodAntiAffinity
		}
		want.RequiredDuringSchedulingIgnoredDuringExecution = append(want.RequiredDuringSchedulingIgnoredDuringExecution,
			core.PodAffinityTerm{
				TopologyKey:   "rack",
				LabelSelector: &meta.LabelSelector{MatchLabels: map[string]string{"app": "consul"}},
			})
		wantEqual(t, "anti-affinity of "+app, pod.Affinity.PodAntiAffinity, &want)
		wantEqual(t, app+" has the node affinity", pod.Affinity.NodeAffinity != nil, true)
	}
}

func TestVariablesAddToTheChartsOrReplaceThem(t *testing.T) {
	for app, pod := range readManifest(t, dependencyFile).pods() {
		env := environmentOf(pod)
		wantEqual(t, "GOMAXPROCS of "+app, env["GOMAXPROCS"], "2")
		wantEqual(t, "number of distinct variables of "+app, len(env), len(pod.Containers[0].Env))
		if app == "ringkv-node" || app == "ringkv-gateway" {
			wantEqual(t, "Consul of "+app, env["CONSUL_HTTP_ADDR"], "[<status.hostIP>]:8500")
			wantEqual(t, "service of "+app, env["RINGKV_SERVICE"], "ringkv-<metadata.namespace>-node")
		}
	}
}

func TestImageDigest(t *testing.T) {
	for app, pod := range readManifest(t, dependencyFile).pods() {
		container := pod.Containers[0]
		image, digest, _ := strings.Cut(container.Image, "@")
		checkImage(t, container.Name, image)
		want := map[string]string{"cli": "sha256:" + strings.Repeat("0123456789abcdef", 4)}[container.Name]
		wantEqual(t, "digest of "+app, digest, want)
		wantEqual(t, "pull policy of "+app, container.ImagePullPolicy, core.PullAlways)
	}
}

func TestGatewaysCanWriteToTmp(t *testing.T) {
	for _, file := range renderings {
		pod := readManifest(t, file).gateways.Spec.Template
		tmp := volumeAt(pod.Spec, "/tmp")
		wantEqual(t, "/tmp is an emptyDir in "+file, tmp.EmptyDir != nil, true)
		wantEqual(t, "volumes that the autoscaler may drop in "+file,
			pod.Annotations["cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"], tmp.Name)
	}
}

func TestAllWorkloadsTakeTheCommonValues(t *testing.T) {
	m := readManifest(t, dependencyFile)
	for _, pod := range m.templates() {
		app := pod.Labels["app"]
		for _, entries := range []map[string]string{pod.Labels, pod.Annotations} {
			wantEqual(t, "shared entry of "+app, entries["team"], "storage")
			wantEqual(t, "own entry of "+app, "ringkv-"+entries["role"], app)
		}
		wantEqual(t, "extra volume of "+app, volumeAt(pod.Spec, "/extra").Name, "extra")
		wantEqual(t, "extra containers of "+app, pod.Spec.Containers[1:],
			[]core.Container{{Name: "extra", Image: "registry.example/extra"}})
		no := false
		wantEqual(t, "security context of "+app, pod.Spec.Containers[0].SecurityContext, &core.SecurityContext{
			ReadOnlyRootFilesystem: &no, AllowPrivilegeEscalation: &no,
			Capabilities: &core.Capabilities{Drop: []core.Capability{"ALL"}},
		})

		account := map[string]string{"ringkv-gateway": "named", "ringkv-backup": app, "ringkv-mirror": app}[app]
		wantEqual(t, "account of "+app, pod.Spec.ServiceAccountName, account)
		wantEqual(t, "account that is created for "+app, m.accounts[account].Name, account)
		_, hasBudget := m.budgets[app]
		wantEqual(t, app+" has a PodDisruptionBudget", hasBudget, app == "ringkv-node")
	}
	wantEqual(t, "annotations of an account", m.accounts["ringkv-backup"].Annotations, map[string]string{"role": "backup"})
	wantEqual(t, "number of accounts", len(m.accounts), 3)
}
