//go:build integration && linux

package processes

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
)

const (
	oldSecret = "oldSecret"
	newSecret = "newSecret"

	readerRules = `key_prefix "app/" { policy = "read" } `
)

// An oldValueRoute is a request that can return an old value of app/pw, or that reads history on the way.
type oldValueRoute struct {
	at      string // g1 or n1
	request string // as in a routeEntry, with {then} for the old value's version
	// reader is the status for a token that may only read, and shows is in its response.
	reader int
	shows  string
	// isCurrent says that nobody gets the old value.
	isCurrent bool
}

const pastOfThen = "&most=9&after_version=0000000000000000-0000000000000000&from={then}&to={then}&largest=0&placement=0" +
	"&ceiling=0000000000000000-0000000000000000"

var oldValueRoutes = []oldValueRoute{
	{at: "g1", request: "GET /at/{then}/kv/app/pw", reader: 403, shows: "key:write"},
	{at: "g1", request: "GET /at/{then}/kv/?key=app/pw&raw", reader: 403},
	{at: "g1", request: "GET /at/{then}/v1/kv/app/pw", reader: 403, shows: "key:write"},
	{at: "g1", request: "GET /at/{then}/v1/kv/app/pw?raw&stale&index=1&wait=1ms", reader: 403},
	{at: "g1", request: "GET /at/{then}/v1/kv/app/?recurse", reader: 403},
	{at: "g1", request: "GET /at/{then}/v1/kv/?recurse", reader: 403},
	{at: "g1", request: "GET /at/{then}/v1/kv/app/?recurse&per_page=1", reader: 403},
	{at: "g1", request: "GET /at/{then}/v1/kv/app/?keys", reader: 403, isCurrent: true},
	{at: "g1", request: "GET /at/{then}/v1/kv/app/none/?keys", reader: 403, isCurrent: true},
	{at: "g1", request: "GET /at/{then}/export?prefix=app/", reader: 403},
	{at: "g1", request: "GET /at/{then}/export?key=app/pw", reader: 403},
	{at: "g1", request: "GET /log/app/pw?values=99", reader: 200, shows: `"withheld":true`},
	{at: "g1", request: "GET /log/app/?values=99", reader: 200, shows: `"withheld":true`},
	{at: "g1", request: "GET /log/app/?values=99&changed&first-and-last&snapshot&since={then}", reader: 200, shows: `"size":9`},
	{at: "n1", request: "GET /past/?values=true&key=app/pw" + pastOfThen, reader: 403},
	{at: "n1", request: "GET /past/?values=true&prefix=app/" + pastOfThen, reader: 403},
	{at: "n1", request: "GET /past/?values=false&prefix=app/" + pastOfThen, reader: 200, shows: "app/pw", isCurrent: true},
	{at: "n1", request: "GET /local/app/pw", reader: 403, isCurrent: true}, // a replica that is behind has the old value

	{at: "g1", request: "GET /log/app/pw", reader: 200, shows: `"by":`, isCurrent: true},
	{at: "g1", request: "GET /watch/app/?once&cursor={cursor}", reader: 200, shows: newSecret, isCurrent: true},
	{at: "g1", request: "GET /watch/app/?once&paged&cursor={paged}", reader: 200, shows: newSecret, isCurrent: true},
	{at: "g1", request: "GET /watch/app/pw?once&single&cursor={cursor}", reader: 200, shows: newSecret, isCurrent: true},
	{at: "g1", request: "GET /v1/kv/app/pw?stale&index=1&wait=1ms", reader: 200, isCurrent: true},
	{at: "n1", request: "GET /kv/app/pw?stale", reader: 200, shows: newSecret, isCurrent: true},
}

// As in Consul, a token that may read a key gets only its current value. Writers and backups get old ones, too.
func TestOldValuesNeedMoreThanRead(t *testing.T) {
	t.Parallel()
	c := newGuarded(t, "auto", Options{})
	const root = "X-Consul-Token: " + consultest.Root
	reader := c.Consul.Grant(readerRules)
	const writeAll, backupRule = `key_prefix "" { policy = "write" } `, `key ".ringkv/backup" { policy = "write" } `
	readers := map[string]string{
		"a reader":                   tokenHeader(reader),
		"a writer of all other keys": tokenHeader(c.Consul.Grant(readerRules + writeAll)),
	}
	privileged := map[string]string{
		"a management token": root,
		"a backup":           tokenHeader(c.Consul.Grant(string(read(t, "../../deploy/package/policies/ringkv-backup.hcl")))),
		"an auditor that writes other keys": tokenHeader(c.Consul.Grant(readerRules + writeAll + backupRule +
			`key_prefix ".ringkv/" { policy = "read" }`)),
		"a writer":   tokenHeader(c.Consul.Grant(`key_prefix "app/" { policy = "write" }`)),
		"an auditor": tokenHeader(c.Consul.Grant(readerRules + backupRule)),
	}
	g1 := c.Address(t, "g1")
	put := func(key, value string) (version string) {
		var stored struct{ Version string }
		load.Eventually(t, patience, "a write", func() error {
			r := c.client.Do(t.Context(), "PUT", g1, "/kv/"+key, &value, root)
			if r.Status != 200 {
				return fmt.Errorf("%v", r)
			}
			return json.Unmarshal([]byte(r.Text), &stored)
		})
		return stored.Version
	}
	var then string
	load.Eventually(t, patience, "history begins", func() error {
		then = put("app/pw", oldSecret)
		if r := c.ask(t, g1, root, "GET /at/"+then+"/export"); r.Status != 200 {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
	cursorOf := func(query string) string {
		_, rest, _ := strings.Cut(c.ask(t, g1, tokenHeader(reader), "GET /watch/app/?once"+query).Text, `"cursor":"`)
		cursor, _, _ := strings.Cut(rest, `"`)
		return cursor
	}
	fill := strings.NewReplacer("{then}", then, "{cursor}", cursorOf(""), "{paged}", cursorOf("&paged"))
	put("app/pw", newSecret)

	for _, route := range oldValueRoutes {
		addr, request := c.Address(t, route.at), fill.Replace(route.request)
		for name, token := range readers {
			r := c.ask(t, addr, token, request)
			if r.Status != route.reader || !strings.Contains(r.Text, route.shows) || hasText([]byte(r.Text), oldSecret) {
				t.Errorf("%s gives %s %v, want %d with %q", route.request, name, r, route.reader, route.shows)
			}
		}
		for name, token := range privileged {
			if r := c.ask(t, addr, token, request); hasText([]byte(r.Text), oldSecret) == route.isCurrent {
				t.Errorf("%s gives %s %v", route.request, name, r)
			}
		}
	}
	c.expect(t, g1, question{tokenHeader(reader), "POST /undo/app/pw?to=" + then + " | If-Match: *", 403})

	// In a folder with both kinds of keys, a log has the values of one kind, and a list fails rather than omit the other.
	put("app/own", "ownValue")
	mixed := tokenHeader(c.Consul.Grant(`key_prefix "app/" { policy = "write" } key "app/pw" { policy = "read" }`))
	if r := c.ask(t, g1, mixed, "GET /log/app/?values=99"); !strings.Contains(r.Text, "ownValue") || strings.Contains(r.Text, oldSecret) {
		t.Errorf("the log of a writer who may only read app/pw is %v", r)
	}
	c.expect(t, g1, question{mixed, "GET /at/" + then + "/v1/kv/app/?recurse", 403},
		question{mixed, "GET /at/" + then + "/export?prefix=app/", 403})

	for line, want := range map[string]struct {
		status int
		shows  string
	}{
		"log app/":                              {0, "(withheld)"},
		"log -p app/pw":                         {0, "Not shown"},
		"diff -since " + then + " app/":         {0, "(withheld)"},
		"diff -json -since " + then + " app/":   {1, ""},
		"get -at " + then + " app/pw":           {1, ""},
		"get -r -at " + then + " app/":          {1, ""},
		"undo -dry-run -to " + then + " app/pw": {1, ""},
	} {
		command := exec.CommandContext(t.Context(), program("ringkv"), strings.Fields(line)...)
		command.Env = append(os.Environ(), "RINGKV_GATEWAY="+g1, "CONSUL_HTTP_TOKEN="+reader.SecretID)
		out, _ := command.CombinedOutput() // the exit status is checked
		text := string(out)
		explains := strings.Contains(text, "key:read shows only the current value") && strings.Contains(text, want.shows)
		if status := command.ProcessState.ExitCode(); status != want.status || !explains || strings.Contains(text, oldSecret) {
			t.Errorf("ringkv %s of a reader exits with %d, want %d with %q and the reason:\n%s", line, status, want.status,
				want.shows, text)
		}
	}
}
