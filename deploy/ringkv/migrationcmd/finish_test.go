//go:build unix

package migrationcmd

import (
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
)

func TestFinish(t *testing.T) {
	const (
		plan       = `200 {"deletes":2,"stays":1}`
		ended      = `200 {"deletes":0,"ended_locks":["app/leader"],"ended_locks_count":1,"written_index":7}`
		written    = `200 {"deletes":2,"written_in_consul":["app/\u001b"],"written_in_consul_count":1,"written_index":7}`
		deleted    = `200 {"deletes":0,"deleted_in_consul":["app/gone"],"deleted_in_consul_count":1}`
		replicated = `200 {"deletes":1,"consul_replicate":["dc2"]}`
		held       = `200 {"deletes":3,"held_locks":["app/lock"],"held_locks_count":2,"outdated":["app/a"],"outdated_count":1}`
	)
	said := clitest.Hints(t)
	for _, tt := range []struct {
		args      string
		responses []string
		status    int
		out, hint string
	}{
		{"-yes app/", []string{plan, plan}, 0,
			"2 keys to delete in Consul.\n2 keys deleted in Consul.\n", "Consul keeps 1 key"},
		{"-yes -json -all", []string{plan, `200 {"deletes":3}`}, 0, `{"deletes":3}` + "\n", "2 keys to delete"},
		{"-dry-run -yes -json app/", []string{plan}, 0, plan[4:] + "\n", ""},
		{"-dry-run -q app/", []string{replicated}, 1, "1 key to delete in Consul.\n", "in dc2. If it still talks to a Consul agent"},
		{"-yes -q -include-locked app/", []string{replicated}, 1, "", "add -include-replicated"},
		{"-yes -q -include-replicated app/", []string{replicated, replicated}, 0, "", "in dc2"},
		{"-yes -q app/", []string{`200 {"deletes":0,"consul_replicate":["dc2"]}`}, 0, "", ""},
		{"-yes -q -include-written app/", []string{held}, 1, "", "add -include-locked"},
		{"-q app/", []string{held}, 1, "", "add -include-locked"},
		{"-dry-run app/", []string{`200 {"deletes":3,"outdated":["app/a"],"outdated_count":2}`}, 0,
			"3 keys to delete in Consul.\n", "will be gone:\nringkv:   app/a\nringkv:   … and 1 more"},
		{"-dry-run app/", []string{held}, 1, "3 keys to delete in Consul.\n",
			"a gateway's address:\nringkv:   app/lock\nringkv:   … and 1 more\nringkv: these keys have another value"},
		{"-yes -q -include-locked app/", []string{held, held}, 0, "", "a standby that still uses Consul takes them at once"},
		{"-dry-run -json app/", []string{held}, 1, held[4:] + "\n", "still held in Consul"},
		{"app/", []string{`200 {"deletes":0}`}, 0, "0 keys to delete in Consul.\n", ""},
		{"-q app/", []string{`200 {"deletes":0,"stays":2}`}, 0, "", "Consul keeps 2 keys"},
		{"-dry-run -include-written app/", []string{written}, 0, "3 keys to delete in Consul.\n", ""},
		{"app/", []string{`200 {"deletes":1}`}, 1, "1 key to delete in Consul.\n", "Add -yes"},
		{"-yes app/", []string{written}, 1, "", "add -include-written"},
		{"-yes app/", []string{deleted}, 1, "", "ringkv still has them:\nringkv:   app/gone"},
		{"-yes -q -include-written app/", []string{deleted, deleted}, 0, "", "app/gone"},
		{"-yes app/", []string{ended}, 1, "", "if the holders of those locks used a gateway"},
		{"-yes -q -include-written app/", []string{ended, plan}, 0, "", "app/leader"},
		{"-yes -q -include-written app/", []string{written, written}, 0, "", `app/\x1b`},
		{"-yes -q app/", []string{plan, ""}, 1, "", "run the command again"},
		{"-yes app/", []string{`404 {"error":"not_found"}`}, 1, "", "no older than this program"},
		{"-yes app", nil, 2, "", "name a folder with its slash"},
		{"-yes", nil, 2, "", "ringkv finish -all"},
	} {
		requests := clitest.ScriptedFolders(t, tt.responses...)
		status, out, errs := clitest.Run(t, strings.Fields("finish "+tt.args)...)
		if errs += said(); status != tt.status || out != tt.out || !strings.Contains(errs, tt.hint) {
			t.Errorf("finish %s ends with %d, prints %q, and says %q", tt.args, status, out, errs)
		}
		got := requests()
		if len(got) != len(tt.responses) {
			t.Errorf("finish %s sends %q", tt.args, got)
		}
		for i, request := range got {
			isPlan, includesWritten := strings.Contains(request, "plan="), strings.Contains(request, "include-written=7")
			if tt.responses[0] == deleted {
				includesWritten = strings.Contains(request, "include-deleted=1")
			}
			if isPlan != (i == 0) || includesWritten != (i == 1 && strings.Contains(tt.args, "-include-written")) {
				t.Errorf("request %d of finish %s is %s", i+1, tt.args, request)
			}
		}
	}
}
