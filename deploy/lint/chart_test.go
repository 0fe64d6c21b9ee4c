package lint

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	core "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// `make chart` renders these files.
const (
	hostAgentsFile = "../kubernetes.yaml"
	defaultsFile   = "../helm/rendered/defaults.yaml" // with a value of `trust`, which the chart needs without ACLs
	securedFile    = "../helm/rendered/secured.yaml"
	httpsFile      = "../helm/rendered/https.yaml"
	reusedFile     = "../helm/rendered/reused.yaml"     // secured.yaml with the values of 0.8 as its defaults
	dependencyFile = "../helm/rendered/dependency.yaml" // the chart in ../helm/parent

	mirrorsFile       = "../helm/rendered/mirrors.yaml"
	reusedMirrorsFile = "../helm/rendered/reused-mirrors.yaml" // mirrors.yaml with the values of 0.8 as its defaults
)

var renderings = []string{
	hostAgentsFile, defaultsFile, securedFile, httpsFile, reusedFile, dependencyFile, mirrorsFile, reusedMirrorsFile,
}

// The last line of a rendering has a hash of its sources and of its other lines: see ../helm/render.sh.
func TestRenderingsAreUpToDate(t *testing.T) {
	var paths []string
	for _, source := range []string{
		"../chart", "../helm/values", "../helm/parent", "../helm/header.txt", "../helm/render.sh",
	} {
		err := filepath.WalkDir(source, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && !entry.IsDir() && !strings.HasPrefix(entry.Name(), ".") {
				paths = append(paths, path)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	slices.Sort(paths)
	var sources []byte
	for _, path := range paths {
		sources = append(sources, readFile(t, path)...)
	}
	for _, file := range renderings {
		text, hash, _ := bytes.Cut(readFile(t, file), []byte("# Rendered from deploy/chart by `make chart`. Hash: "))
		if string(hash) != fmt.Sprintf("%.8x\n", sha256.Sum256(slices.Concat(sources, text))) {
			t.Errorf("%s was edited, or the chart has changed: edit only the chart, and run `make chart`", file)
		}
	}
}

func TestRenderings(t *testing.T) {
	for file, consul := range map[string]string{
		hostAgentsFile: "<status.hostIP>:8500",
		defaultsFile:   "consul-server.consul.svc:8500",
		securedFile:    "https://consul-server.consul.svc:8501",
		httpsFile:      "https://consul-server.consul.svc:443",
	} {
		t.Run(filepath.Base(file), func(t *testing.T) {
			m := readManifest(t, file)
			secured := file == securedFile || file == httpsFile
			for _, pod := range m.pods() {
				checkImage(t, pod.Containers[0].Name, pod.Containers[0].Image)
			}
			for _, app := range []string{"ringkv-node", "ringkv-gateway"} {
				pod := m.pods()[app]
				env := environmentOf(pod)
				wantEqual(t, "Consul of "+app, env["CONSUL_HTTP_ADDR"], consul)
				wantEqual(t, "service of "+app, env["RINGKV_SERVICE"], "ringkv-<metadata.namespace>-node")
				wantEqual(t, app+" starts without a Secret", *pod.Volumes[0].Secret.Optional, !secured)
			}
			wantEqual(t, "backups are suspended", *m.backup.Spec.Suspend, !secured)
			checkNodePod(t, m.nodes.Spec.Template.Spec)
		})
	}
}

// The two jobs must agree on the place, the encryption and the credentials, whatever the values.
func TestEachMinutesChangesAreSavedLikeTheBackups(t *testing.T) {
	for _, file := range renderings {
		m := readManifest(t, file)
		wantEqual(t, "schedule in "+file, m.changes.Spec.Schedule, "* * * * *")
		wantEqual(t, "suspension in "+file, m.changes.Spec.Suspend, m.backup.Spec.Suspend)
		pod, want := m.changes.Spec.JobTemplate.Spec.Template, m.backup.Spec.JobTemplate.Spec.Template
		want.Spec.Containers[0].Args = slices.Insert(want.Spec.Containers[0].Args, 3, "-changes-only")
		if want.Spec.Affinity == nil { // the job of the changes follows a running backup to its claim
			pod.Spec.Affinity = nil
		}
		wantEqual(t, "pod in "+file, &pod, &want)
	}
}

func checkNodePod(t *testing.T, pod core.PodSpec) {
	const shutdownTime = 15 * time.Second
	wait, err := time.ParseDuration(environmentOf(pod)["RINGKV_STOP_WAIT"])
	if grace := time.Duration(*pod.TerminationGracePeriodSeconds) * time.Second; wait == 0 || grace <= wait+shutdownTime {
		t.Errorf("a node waits for up to %v (%v), and is killed after %v", wait, err, grace)
	}
	if path := pod.Containers[0].ReadinessProbe.HTTPGet.Path; path != "/in-sync" {
		t.Errorf("rollouts wait for %s, which passes before a node has its data", path)
	}
	if !slices.ContainsFunc(pod.TopologySpreadConstraints, func(c core.TopologySpreadConstraint) bool {
		return c.TopologyKey == core.LabelTopologyZone && c.WhenUnsatisfiable == core.ScheduleAnyway
	}) {
		t.Error("nodes don't spread over zones, or can't be scheduled without zones")
	}
}

// Applying a rendering over the released one keeps the cluster, its data and its Consul, and trusts no network by default.
func TestManifestAppliesOverTheReleasedOne(t *testing.T) {
	for released, today := range map[string]string{
		"testdata/acfa3fe3.yaml":            hostAgentsFile,
		"testdata/3e82f80d/kubernetes.yaml": hostAgentsFile,
		"testdata/3e82f80d/defaults.yaml":   defaultsFile,
		"testdata/3e82f80d/secured.yaml":    securedFile,
	} {
		t.Run(released, func(t *testing.T) {
			old := readManifest(t, released)
			addChangesOf09(&old)
			checkUpgrade(t, old, readManifest(t, today))
		})
	}
	for _, today := range []string{hostAgentsFile, defaultsFile, securedFile, httpsFile, mirrorsFile} {
		released := "testdata/1d4ffb03/" + filepath.Base(today)
		t.Run(released, func(t *testing.T) {
			old := readManifest(t, released)
			if protocol := old.services["ringkv"].Spec.Ports[0].AppProtocol; protocol != nil {
				*protocol = "https" // Kubernetes lets this field change
			}
			checkUpgrade(t, old, readManifest(t, today))
		})
		for _, commit := range []string{"67988f56", "a0ec7cda", "1be70d35"} {
			released := "testdata/" + commit + "/" + filepath.Base(today)
			t.Run(released, func(t *testing.T) {
				checkUpgrade(t, readManifest(t, released), readManifest(t, today))
			})
		}
	}
}

// After an upgrade with --reuse-values, the new values are absent. They then act like their defaults, and no further
// network is trusted.
func TestUpgradeWithReusedValues(t *testing.T) {
	old := readManifest(t, "testdata/3e82f80d/secured.yaml")
	addChangesOf09(&old)
	checkUpgrade(t, old, readManifest(t, reusedFile))

	reused := readManifest(t, reusedFile)
	for _, app := range []string{"ringkv-node", "ringkv-gateway"} {
		env := reused.pods()[app].Containers[0].Env
		trust := &env[slices.IndexFunc(env, func(v core.EnvVar) bool { return v.Name == "RINGKV_TRUST" })].Value
		wantEqual(t, "RINGKV_TRUST of "+app, *trust,
			environmentOf(readManifest(t, "testdata/3e82f80d/secured.yaml").pods()[app])["RINGKV_TRUST"])
		*trust = "auto"
	}
	wantEqual(t, "objects", reused, readManifest(t, securedFile))
}

// An upgrade with --reset-then-reuse-values takes today's defaults for all values that the user hasn't set.
func TestReleasedValuesKeepTheirDefaults(t *testing.T) {
	today := flatValues(t, "../chart/values.yaml")
	for _, commit := range []string{"3e82f80d", "1d4ffb03", "67988f56", "a0ec7cda", "1be70d35"} {
		released := flatValues(t, "testdata/"+commit+"/values.yaml")
		released[".trust"] = `""` // the chart then rejects the upgrade, unless Consul has ACLs
		for name, want := range released {
			wantEqual(t, "default of "+name, today[name], want)
		}
	}
}

// flatValues returns the values of a chart as JSON, by their paths.
func flatValues(t *testing.T, file string) map[string]string {
	text, err := yaml.YAMLToJSON(readFile(t, file))
	if err != nil {
		t.Fatal(err)
	}
	flat := map[string]string{}
	var add func(path string, value json.RawMessage)
	add = func(path string, value json.RawMessage) {
		var members map[string]json.RawMessage
		if json.Unmarshal(value, &members) != nil || len(members) == 0 {
			flat[path] = string(value)
		}
		for name, member := range members {
			add(path+"."+name, member)
		}
	}
	add("", text)
	return flat
}

// addChangesOf09 adds to an earlier manifest what release 0.9 has changed on purpose, of all that checkUpgrade compares.
// Kubernetes lets each of these fields change.
func addChangesOf09(released *manifest) {
	gateway := &released.gateways.Spec.Template.Spec
	gateway.Volumes = append(gateway.Volumes,
		core.Volume{Name: "tmp", VolumeSource: core.VolumeSource{EmptyDir: &core.EmptyDirVolumeSource{}}})
	gateway.Containers[0].VolumeMounts = append(gateway.Containers[0].VolumeMounts,
		core.VolumeMount{Name: "tmp", MountPath: "/tmp"})
	gateway.Affinity = &core.Affinity{PodAntiAffinity: &core.PodAntiAffinity{
		PreferredDuringSchedulingIgnoredDuringExecution: []core.WeightedPodAffinityTerm{{
			Weight: 100,
			PodAffinityTerm: core.PodAffinityTerm{
				TopologyKey:   core.LabelHostname,
				LabelSelector: released.gateways.Spec.Selector,
			},
		}},
	}}

	tcp := "tcp"
	released.services["ringkv-node"].Spec.Ports[0].AppProtocol = &tcp
	for name, component := range map[string]string{"ringkv-node": "node", "ringkv": "gateway"} {
		service := released.services[name]
		service.Labels = map[string]string{"app.kubernetes.io/name": "ringkv", "app.kubernetes.io/component": component}
		released.services[name] = service
	}
}

// distinctPods is pods with each mirror under its Deployment's name, since all mirrors have the same label app.
func (m manifest) distinctPods() map[string]core.PodSpec {
	pods := m.pods()
	delete(pods, "ringkv-mirror")
	for name, mirror := range m.mirrors {
		pods[name] = mirror.Spec.Template.Spec
	}
	return pods
}

func checkUpgrade(t *testing.T, released, m manifest) {
	for app, old := range released.distinctPods() {
		pod, ok := m.distinctPods()[app]
		if !ok {
			t.Fatalf("no pod has the label app: %s", app)
		}
		env, oldEnv := environmentOf(pod), environmentOf(old)
		if oldEnv["RINGKV_STOP_WAIT"] == "" {
			delete(env, "RINGKV_STOP_WAIT") // new since 0.7
		}
		if app == "ringkv-node" && oldEnv["RINGKV_HISTORY_DISK_PERCENT"] == "" {
			oldEnv["RINGKV_HISTORY_DISK_PERCENT"] = "50" // new since 0.9
		}
		// Today's defaults name no network. Otherwise the value is that of ../helm/values/no-acls.yaml.
		if trust := env["RINGKV_TRUST"]; trust == "auto" || trust == oldEnv["RINGKV_TRUST"]+",fc00::/7" {
			oldEnv["RINGKV_TRUST"] = trust
		}
		wantEqual(t, "variables of "+app, env, oldEnv)
		wantEqual(t, "volumes of "+app, pod.Volumes, old.Volumes)
		wantEqual(t, "affinity of "+app, pod.Affinity, old.Affinity)
		wantEqual(t, "user of "+app, *pod.SecurityContext.RunAsUser, *old.SecurityContext.RunAsUser)
		wantEqual(t, "group of the volumes of "+app, *pod.SecurityContext.FSGroup, *old.SecurityContext.RunAsUser)
		wantEqual(t, app+" gets a token of Kubernetes", *pod.AutomountServiceAccountToken, false)
		pod.Containers[0].Env, old.Containers[0].Env = nil, nil
		wantEqual(t, "container of "+app, pod.Containers[0].String(), old.Containers[0].String())
	}

	// Names, selectors, claims and all immutable fields are outside the pods' templates.
	for _, each := range []*manifest{&m, &released} {
		each.nodes.Spec.Template = core.PodTemplateSpec{}
		each.gateways.Spec.Template = core.PodTemplateSpec{}
		each.backup.Spec.JobTemplate.Spec.Template = core.PodTemplateSpec{}
		for name, mirror := range each.mirrors {
			mirror.Spec.Template = core.PodTemplateSpec{}
			each.mirrors[name] = mirror
		}
	}
	wantEqual(t, "StatefulSet", &m.nodes, &released.nodes)
	wantEqual(t, "Deployment", &m.gateways, &released.gateways)
	wantEqual(t, "Deployments of mirrors", m.mirrors, released.mirrors)
	wantEqual(t, "CronJob", &m.backup, &released.backup)
	wantEqual(t, "Services", m.services, released.services)
	wantEqual(t, "PodDisruptionBudgets", m.budgets, released.budgets)
}

func wantEqual[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s:\n got %v\nwant %v", what, got, want)
	}
}
