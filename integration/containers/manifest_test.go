//go:build integration

package containers

import (
	"bytes"
	"os"
	"testing"

	"go.yaml.in/yaml/v3"
)

// These types have the fields of a Kubernetes manifest that Docker can imitate. Kubernetes' own types would add its
// dependencies to ringkv's module, so only deploy/lint uses them.

// A workload is a StatefulSet, Deployment or CronJob.
type workload struct {
	Kind     string
	Metadata struct{ Name string }
	Spec     struct {
		Replicas int
		Template struct{ Spec podSpec }
		Job      *workload                                  `yaml:"jobTemplate"`
		Claims   []struct{ Metadata struct{ Name string } } `yaml:"volumeClaimTemplates"`
	}
}

type podSpec struct {
	GraceSeconds *int `yaml:"terminationGracePeriodSeconds"`
	Security     struct {
		User  string `yaml:"runAsUser"`
		Group string `yaml:"fsGroup"`
	} `yaml:"securityContext"`
	Containers [1]containerSpec
	Volumes    []volumeSpec
}

type containerSpec struct {
	Name  string // also the name of its image
	Args  []string
	Env   []variableSpec
	Ports []struct {
		Name   string
		Number string `yaml:"containerPort"`
	}
	Liveness  *probeSpec `yaml:"livenessProbe"`
	Readiness *probeSpec `yaml:"readinessProbe"`
	Security  struct {
		MayEscalate  bool `yaml:"allowPrivilegeEscalation"`
		ReadOnlyRoot bool `yaml:"readOnlyRootFilesystem"`
		Capabilities struct{ Drop []string }
	} `yaml:"securityContext"`
	Mounts []struct {
		Name string
		Path string `yaml:"mountPath"`
	} `yaml:"volumeMounts"`
}

type variableSpec struct {
	Name, Value string
	From        struct {
		Field *struct {
			Path string `yaml:"fieldPath"`
		} `yaml:"fieldRef"`
		Secret *struct{ Name, Key string } `yaml:"secretKeyRef"`
	} `yaml:"valueFrom"`
}

type probeSpec struct {
	Get struct{ Path, Port string } `yaml:"httpGet"`
}

type volumeSpec struct {
	Name  string
	Claim struct {
		Name string `yaml:"claimName"`
	} `yaml:"persistentVolumeClaim"`
	Secret struct {
		Name     string `yaml:"secretName"`
		Items    []struct{ Key, Path string }
		Optional bool
	}
}

// readPods returns the pods of a file in deploy/helm/rendered.
func readPods(t *testing.T, rendering string) (nodes, gateways []pod, backup pod) {
	t.Helper()
	chart := readWorkloads(t, root+"/deploy/helm/rendered/"+rendering)
	return podsOf(chart["StatefulSet"]), podsOf(chart["Deployment"]), podsOf(chart["CronJob"])[0]
}

// readWorkloads returns the objects of a manifest by their kind.
func readWorkloads(t *testing.T, path string) map[string]workload {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	workloads := map[string]workload{}
	for object := range bytes.SplitSeq(text, []byte("\n---\n")) {
		var w workload
		if err := yaml.Unmarshal(object, &w); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		if w.Spec.Job != nil {
			w.Spec = w.Spec.Job.Spec
		}
		if bytes.Contains(object, []byte("-changes-only")) { // it differs from the job of the backups only in that flag
			continue
		}
		workloads[w.Kind] = w
	}
	return workloads
}
