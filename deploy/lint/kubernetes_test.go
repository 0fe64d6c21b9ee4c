package lint

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	policy "k8s.io/api/policy/v1"
	"sigs.k8s.io/yaml"
)

// A manifest has the Kubernetes objects of one installation.
type manifest struct {
	nodes    apps.StatefulSet
	gateways apps.Deployment
	backup   batch.CronJob
	changes  batch.CronJob
	mirrors  map[string]apps.Deployment                // by name
	services map[string]core.Service                   // by name
	accounts map[string]core.ServiceAccount            // by name
	budgets  map[string]policy.PodDisruptionBudgetSpec // by name
}

// decodeManifest fails the test on unknown kinds, and on unknown or repeated fields.
func decodeManifest(t *testing.T, text []byte) manifest {
	t.Helper()
	m := manifest{
		mirrors:  map[string]apps.Deployment{},
		services: map[string]core.Service{},
		accounts: map[string]core.ServiceAccount{},
		budgets:  map[string]policy.PodDisruptionBudgetSpec{},
	}
	for object := range bytes.SplitSeq(text, []byte("\n---\n")) {
		var head struct{ APIVersion, Kind string }
		err := yaml.Unmarshal(object, &head)
		switch head.APIVersion + " " + head.Kind {
		case "apps/v1 StatefulSet":
			err = yaml.UnmarshalStrict(object, &m.nodes)
		case "apps/v1 Deployment":
			var deployment apps.Deployment
			err = yaml.UnmarshalStrict(object, &deployment)
			if strings.HasPrefix(deployment.Name, "ringkv-mirror-") {
				m.mirrors[deployment.Name] = deployment
			} else {
				m.gateways = deployment
			}
		case "batch/v1 CronJob":
			var job batch.CronJob
			err = yaml.UnmarshalStrict(object, &job)
			if job.Name == "ringkv-backup-changes" {
				m.changes = job
			} else {
				m.backup = job
			}
		case "v1 Service":
			var service core.Service
			err = yaml.UnmarshalStrict(object, &service)
			m.services[service.Name] = service
		case "v1 ServiceAccount":
			var account core.ServiceAccount
			err = yaml.UnmarshalStrict(object, &account)
			m.accounts[account.Name] = account
		case "policy/v1 PodDisruptionBudget":
			var budget policy.PodDisruptionBudget
			err = yaml.UnmarshalStrict(object, &budget)
			m.budgets[budget.Name] = budget.Spec
		default:
			t.Fatalf("unexpected kind %v (%v)", head, err)
		}
		if err != nil {
			t.Fatalf("%s: %v", head.Kind, err)
		}
	}
	return m
}

func readManifest(t *testing.T, path string) manifest {
	t.Helper()
	return decodeManifest(t, readFile(t, path))
}

// templates returns the pod templates of all workloads.
func (m manifest) templates() []core.PodTemplateSpec {
	all := []core.PodTemplateSpec{m.nodes.Spec.Template, m.gateways.Spec.Template, m.backup.Spec.JobTemplate.Spec.Template}
	for _, mirror := range m.mirrors {
		all = append(all, mirror.Spec.Template)
	}
	return all
}

// pods returns the pods of nodes, gateways, backups and any one mirror by their label app.
func (m manifest) pods() map[string]core.PodSpec {
	pods := map[string]core.PodSpec{}
	for _, pod := range m.templates() {
		pods[pod.Labels["app"]] = pod.Spec
	}
	return pods
}

// environmentOf returns the variables of a pod. What only Kubernetes knows is in angle brackets: <status.hostIP>.
func environmentOf(pod core.PodSpec) map[string]string {
	env := map[string]string{}
	for _, v := range pod.Containers[0].Env {
		switch from := v.ValueFrom; {
		case from == nil:
			for name, value := range env { // only variables that stand above are expanded
				v.Value = strings.ReplaceAll(v.Value, "$("+name+")", value)
			}
			env[v.Name] = v.Value
		case from.FieldRef != nil:
			env[v.Name] = "<" + from.FieldRef.FieldPath + ">"
		default:
			env[v.Name] = fmt.Sprintf("<%v>", from)
		}
	}
	return env
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return text
}
