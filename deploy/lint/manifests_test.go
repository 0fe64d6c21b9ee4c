// Package lint checks what Kubernetes, Nomad and Grafana get, since nothing here runs it. The types are
// those of their own programs.
package lint

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"text/template"
	"time"

	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	nomad "github.com/hashicorp/nomad/api"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/convert"
	"github.com/zclconf/go-cty/cty/gocty"
)

// checkImage checks that an image has the name that `make images` replaces. No registry has it.
func checkImage(t *testing.T, program, image string) {
	t.Helper()
	if want := "registry.example/ringkv/" + program + ":VERSION"; image != want {
		t.Errorf("image %s, want %s", image, want)
	}
}

// parseJob parses a file of Nomad, and checks it against Nomad's types.
func parseJob(t *testing.T, name string) (*hclsyntax.Body, *hcl.EvalContext) {
	text, err := os.ReadFile("../" + name)
	if err != nil {
		t.Fatal(err)
	}
	file, problems := hclsyntax.ParseConfig(text, name, hcl.InitialPos)
	if problems.HasErrors() {
		t.Fatal(problems)
	}
	type root struct {
		Job struct {
			ID string `hcl:",label"`
			nomad.Job
		} `hcl:"job,block"`
		Locals    map[string]string `hcl:"locals,block"`
		Variables []struct {
			Default string `hcl:"default"`
		} `hcl:"variable,block"`
	}
	body := file.Body.(*hclsyntax.Body)
	locals, variables := map[string]cty.Value{}, map[string]cty.Value{}
	for _, block := range body.Blocks {
		if block.Type == "variable" {
			variables[block.Labels[0]] = cty.StringVal("the value of " + block.Labels[0])
		}
		for name, attribute := range block.Body.Attributes {
			if block.Type != "locals" {
				break
			} else if locals[name], problems = attribute.Expr.Value(nil); problems.HasErrors() {
				t.Fatal(problems)
			}
		}
	}
	scope := &hcl.EvalContext{Variables: map[string]cty.Value{
		"local": cty.ObjectVal(locals), "var": cty.ObjectVal(variables)}}
	for _, problem := range check(body, reflect.TypeFor[root](), scope) {
		t.Error(problem)
	}
	return body, scope
}

func TestNomadBackup(t *testing.T) {
	for _, job := range []string{"backup", "backup-changes"} {
		t.Run(job, func(t *testing.T) { checkNomadBackup(t, "nomad-"+job+".hcl", "ringkv-"+job) })
	}
}

func checkNomadBackup(t *testing.T, file, job string) {
	body, scope := parseJob(t, file)
	findBlock(t, body, job+"/periodic")
	image, _ := findBlock(t, body, job+"/group/task/config").Attributes["image"].Expr.Value(scope)
	checkImage(t, "cli", image.AsString())

	// With -s3-role, there is no variable.
	text, _ := findBlock(t, body, job+"/group/task/template").Attributes["data"].Expr.Value(scope)
	parsed, err := template.New("").Funcs(template.FuncMap{
		"nomadVarExists": func(string) bool { return false },
		"nomadVar":       func(string) (string, error) { return "", errors.New("it waits for ever") },
		"toJSON":         strconv.Quote,
	}).Parse(text.AsString())
	if err == nil {
		err = parsed.Execute(io.Discard, nil)
	}
	if err != nil {
		t.Error(err)
	}
}

// settingsOf parses a file of Nomad, and returns a function that looks up an attribute of its job as text.
// The path of a block is relative to the job.
func settingsOf(t *testing.T, file string) func(path, name string) string {
	body, scope := parseJob(t, file)
	return func(path, name string) string {
		t.Helper()
		attribute := findBlock(t, body, strings.TrimSuffix("job/"+path, "/")).Attributes[name]
		if attribute == nil {
			t.Fatalf("%s: %s has no %s", file, path, name)
		}
		value, _ := attribute.Expr.Value(scope) // check has reported errors
		text, err := convert.Convert(value, cty.String)
		if err != nil || !text.IsKnown() {
			t.Fatalf("%s: %s of %s is no text: %v", file, name, path, err)
		}
		return text.AsString()
	}
}

func TestNomadTasks(t *testing.T) {
	for program, file := range map[string]string{"node": "nomad.hcl", "gateway": "nomad-gateway.hcl"} {
		setting, task := settingsOf(t, file), program+"s/"+program
		checkImage(t, program, setting(task+"/config", "image"))
		for namespace, want := range map[string]string{
			"default": "RINGKV_SERVICE=ringkv-node", // as released: an upgrade keeps its cluster
			"staging": "RINGKV_SERVICE=ringkv-staging-node",
		} {
			if got := render(t, setting(task+"/template", "data"), namespace); got != want {
				t.Errorf("%s in the namespace %s gets %q, want %q", program, namespace, got, want)
			}
		}
		if trust := setting(task+"/env", "RINGKV_TRUST"); trust != "auto" {
			t.Errorf("%s trusts %q: with ACLs, every job must need a token, and without them it must be served", program, trust)
		}
		if token := setting(task+"/env", "CONSUL_HTTP_TOKEN"); token != "the value of "+program+"_token" {
			t.Errorf("the token of a %s is %q", program, token)
		}
		if mode := setting("group/restart", "mode"); mode != "delay" {
			t.Errorf("with the restart mode %s, Nomad gives up a %s that keeps failing", mode, program)
		}
	}
}

func TestNomadNodes(t *testing.T) {
	body, _ := parseJob(t, "nomad.hcl")
	findBlock(t, body, "ringkv/nodes") // as released: under other names, an upgrade would start empty nodes
	setting := settingsOf(t, "nomad.hcl")
	if path := setting("nodes/service/check", "path"); path != "/in-sync" {
		t.Errorf("updates wait for %s, which passes before a node has its data", path)
	}
	deadline := func(path, name string) time.Duration {
		d, _ := time.ParseDuration(setting("nodes/"+path, name)) // check has reported errors
		return d
	}
	update, drain := deadline("update", "healthy_deadline"), deadline("migrate", "healthy_deadline")
	if min(update, drain) < time.Hour {
		t.Errorf("updates wait %v and drains %v: too short to fill a node", update, drain)
	}
	if deadline("update", "progress_deadline") <= update {
		t.Error("Nomad refuses a progress_deadline that isn't above healthy_deadline")
	}
	if deadline("disconnect", "lost_after") < time.Hour || setting("nodes/disconnect", "replace") != "false" ||
		setting("nodes/disconnect", "reconcile") != nomad.ReconcileOptionKeepOriginal {
		t.Error("after a missed heartbeat, Nomad may replace a node that has the data with an empty one")
	}
}

func TestNomadGateways(t *testing.T) {
	setting := settingsOf(t, "nomad-gateway.hcl")
	if kind := setting("", "type"); kind != nomad.JobTypeSystem {
		t.Errorf("a job of type %s leaves machines without a gateway for their templates", kind)
	}
	backup := settingsOf(t, "nomad-backup.hcl")("group/task/env", "RINGKV_GATEWAY")
	if local := "127.0.0.1:" + setting("gateways/network/port", "static"); backup != local {
		t.Errorf("backups ask %s, but without ACLs only %s serves them", backup, local)
	}

	// Nomad may reach Consul only through the gateway that it is about to start.
	if provider := setting("gateways/service", "provider"); provider != "nomad" {
		t.Errorf("a gateway can't start before %s has its service", provider)
	}
	body, _ := parseJob(t, "nomad-gateway.hcl")
	for _, path := range []string{"job/gateways", "job/gateways/gateway"} {
		if slices.ContainsFunc(findBlock(t, body, path).Blocks, func(b *hclsyntax.Block) bool { return b.Type == "consul" }) {
			t.Errorf("%s can't start before it has logged in to Consul", path)
		}
	}
}

// The images in the files have names that no registry has, until `make images` replaces them.
func TestMakeImagesWritesAllJobs(t *testing.T) {
	makefile, err := os.ReadFile("../release.mk")
	files, _ := filepath.Glob("../nomad*.hcl")
	if err != nil || len(files) == 0 {
		t.Fatal(err, files)
	}
	for _, file := range files {
		if !bytes.Contains(makefile, []byte(" "+filepath.Base(file))) {
			t.Errorf("release.mk doesn't write %s to bin/", filepath.Base(file))
		}
	}
}

// findBlock returns the block at a path, whose steps are labels or types of blocks.
func findBlock(t *testing.T, body *hclsyntax.Body, path string) *hclsyntax.Body {
	t.Helper()
	for step := range strings.SplitSeq(path, "/") {
		i := slices.IndexFunc(body.Blocks, func(b *hclsyntax.Block) bool {
			return b.Type == step || slices.Contains(b.Labels, step)
		})
		if i < 0 {
			t.Fatalf("there is no block %s", path)
		}
		body = body.Blocks[i].Body
	}
	return body
}

// render returns what Nomad makes of a template in a namespace.
func render(t *testing.T, text, namespace string) string {
	t.Helper()
	env := func(name string) string { return map[string]string{"NOMAD_NAMESPACE": namespace}[name] }
	var out strings.Builder
	parsed, err := template.New("").Funcs(template.FuncMap{"env": env}).Parse(text)
	if err == nil {
		err = parsed.Execute(&out, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(out.String())
}

// check compares a block with the struct that it is meant for.
func check(body *hclsyntax.Body, of reflect.Type, scope *hcl.EvalContext) (problems []string) {
	fields := fieldsOf(of)
	for name, attribute := range body.Attributes {
		field, ok := fields[name]
		value, diagnostics := attribute.Expr.Value(scope)
		switch {
		case !ok:
			problems = append(problems, fmt.Sprintf("%s: there is no %s", attribute.SrcRange, name))
		case diagnostics.HasErrors():
			problems = append(problems, diagnostics.Error())
		case !fits(value, field):
			problems = append(problems, fmt.Sprintf("%s: %s wants %v", attribute.SrcRange, name, field))
		}
	}
	for _, block := range body.Blocks {
		field, ok := fields[block.Type]
		if !ok {
			problems = append(problems, fmt.Sprintf("%s: there is no %s", block.DefRange(), block.Type))
			continue
		}
		for slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, field.Kind()) {
			field = field.Elem()
		}
		if field.Kind() == reflect.Struct { // the rest is up to the user, or to Nomad's drivers
			problems = append(problems, check(block.Body, field, scope)...)
		}
	}
	return problems
}

// fieldsOf returns the types of a struct's fields by their names in HCL.
func fieldsOf(of reflect.Type) map[string]reflect.Type {
	fields := map[string]reflect.Type{}
	for _, field := range reflect.VisibleFields(of) {
		if name, _, _ := strings.Cut(field.Tag.Get("hcl"), ","); name != "" {
			fields[name] = field.Type
		}
	}
	return fields
}

// fits reports whether a value can be decoded into a type. Durations are text.
func fits(value cty.Value, of reflect.Type) bool {
	if of.Kind() == reflect.Pointer {
		of = of.Elem()
	}
	if of == reflect.TypeFor[time.Duration]() {
		var text string
		if err := gocty.FromCtyValue(value, &text); err != nil {
			return false
		}
		_, err := time.ParseDuration(text)
		return err == nil
	}
	if of.Kind() == reflect.Slice && value.Type().IsTupleType() { // HCL's [a, b]
		return !slices.ContainsFunc(value.AsValueSlice(), func(v cty.Value) bool { return !fits(v, of.Elem()) })
	}
	return gocty.FromCtyValue(value, reflect.New(of).Interface()) == nil
}

func TestGrafana(t *testing.T) {
	text, err := os.ReadFile("../dashboard.json")
	if err != nil {
		t.Fatal(err)
	}
	err = new(dashboard.Dashboard).UnmarshalJSONStrict(text)
	if err != nil && err.Error() != "" { // an empty list of errors isn't nil
		t.Error(err)
	}
}
