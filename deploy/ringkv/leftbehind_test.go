//go:build unix

package main

import (
	"strings"
	"testing"
)

func TestAdoptSaysHowToFinish(t *testing.T) {
	said := hints(t)
	for _, tt := range []struct{ args, oldKeys, want string }{
		{"adopt", `{"consul_address":"https://agent:8501","folders":["a b/","-c/"]}`,
			"-recurse 'a b/'\nringkv:   consul kv delete -http-addr=https://agent:8501 -recurse -- -c/\n"},
		{"adopt", `{"consul_address":"127.0.0.1:8500"}`, "-http-addr=127.0.0.1:8500 -recurse FOLDER/\n"},
		{"adopt -json", "null", "-http-addr=CONSUL_AGENT -recurse FOLDER/\n"}, // an older gateway
		{"adopt -no-copy", "null", ""},
		{"release", "null", ""},
	} {
		scriptedFolders(t, `200 {"keys":1}`, `200 {"keys":1,"old_keys":`+tt.oldKeys+`}`)
		status, out, _ := ringkv(strings.Fields(tt.args + " -yes -all")...)
		if text := said(); status != 0 || !strings.HasSuffix(text, tt.want) || strings.Contains(out, "kv delete") ||
			strings.Contains(text, "kv delete") != (tt.want != "") {
			t.Errorf("%s ends with %d, prints %q, and says %q, want %q", tt.args, status, out, text, tt.want)
		}
	}
}

func TestAdoptAdvisesNoDeletionBeforeTheStepForReplication(t *testing.T) {
	const (
		found   = `200 {"keys":1,"consul_replicate":["dc2","dc3"]}`
		warning = "consul-replicate has copied keys of this folder in dc2, dc3"
		step    = "erase the copy in dc2, dc3. First stop consul-replicate"
	)
	said := hints(t)
	for _, tt := range []struct {
		args, plan string
		inOrder    []string
	}{
		{"adopt -dry-run", found, []string{warning}},
		{"adopt -yes", found, []string{warning, step, "kv delete"}},
		{"adopt -yes -json", found, []string{warning, step, "kv delete"}},
		{"adopt -yes -q", found, []string{warning, step, "kv delete"}},
		{"adopt -yes", `200 {"keys":1}`, []string{"if consul-replicate or another tool", "kv delete"}},
	} {
		scriptedFolders(t, tt.plan, `200 {"keys":1,"old_keys":{"consul_address":"agent:8500","folders":["app/"]}}`)
		status, _, _ := ringkv(strings.Fields(tt.args + " app/")...)
		text := said()
		rest := text
		for _, want := range tt.inOrder {
			before, after, found := strings.Cut(rest, want)
			if status != 0 || !found || strings.Contains(before, "kv delete") {
				t.Fatalf("%s ends with %d, and says %q, want %q in this order", tt.args, status, text, tt.inOrder)
			}
			rest = after
		}
	}
}
