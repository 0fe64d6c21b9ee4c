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
