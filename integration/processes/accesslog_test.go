//go:build integration && linux

package processes

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/load"
)

const (
	auditedKey   = "app/db/password"
	auditedValue = "canaryPassword"
)

// routesWithoutKeys return no value, change no key, and are about no key that a request names. All other routes need an
// entry in loggedRequests.
var routesWithoutKeys = strings.Fields(`/ /cluster /debug/pprof /destroy /ended-rollouts /folders/consul-keys
	/health-check /history-capacity /history-room /history-shortage /in-sync
	/leave /livez /lost /members /metrics /move /open /openapi.json /page /placement /readyz /ring
	/room /sessions/seen /status /stop-now /top /traffic /at/TIME/v1 consul none page`)

// listsWithoutKeys are like routesWithoutKeys, but another method of their path has keys.
var listsWithoutKeys = []string{"GET /folders", "GET /rollouts", "GET /v1/txn", "DELETE /v1/txn"}

// loggedRequests has requests in the form of routeEntry.request, and a part of the line of each.
var loggedRequests = []struct{ request, want string }{
	{"GET /kv/{key}", `"key":"{key}"`},
	{"PUT /kv/{key} | | {value}", `"key":"{key}"`},
	{"DELETE /kv/{key}", `"key":"{key}"`},
	{"GET /local/{key}", `"key":"{key}"`},
	{"GET /list/app?values&recursive", `"prefix":"app/"`},
	{"GET /v1/kv/{key}", `"key":"{key}"`},
	{"GET /v1/kv/{key}?recurse", `"prefix":"{key}"`},
	{"PUT /v1/kv/{key} | | {value}", `"key":"{key}"`},
	{"DELETE /v1/kv/{key}?recurse", `"prefix":"{key}"`},
	{`PUT /v1/txn | | [{"KV":{"Verb":"get","Key":"{key}"}},{"KV":{"Verb":"get-tree","Key":"app/a"}},` +
		`{"KV":{"Verb":"set","Key":"app/b","Value":"{base64}"}},{"KV":{"Verb":"delete-tree","Key":"app/c"}}]`,
		`"read_keys":["{key}"],"read_prefixes":["app/a"],"write_keys":["app/b"],"write_prefixes":["app/c"]`},
	{"GET /export?prefix=app/", `"prefix":"app/"`},
	{"GET /export?key={key}", `"key":"{key}"`},
	{`POST /import | | {"key":"{key}","value":"{value}"}`, `"action":"write","write_keys":["{key}"]`},
	{`POST /import/dry-run | | {"key":"{key}","value":"{value}"}`, `"action":"dry-run","write_keys":["{key}"]`},
	{`POST /apply/ | | {"keys":[{"key":"{key}","value":"{value}"},{"key":"app/a","check":true}]}`,
		`"action":"write","read_keys":["app/a"],"write_keys":["{key}"]`},
	{`POST /apply/app/?recurse&dry-run | | {}`, `"prefix":"app/"`},
	{`POST /undo/?to={time} | | {"keys":[{"key":"{key}"}]}`, `"write_keys":["{key}"]`},
	{"POST /undo/{key}?to={time} | If-Match: *", `"key":"{key}"`},
	{"GET /mirrors/app/?range=.&expires-after=0&max-bytes=9", `"prefix":"app/"`},
	{"POST /mirrors/app/?dry-run | | " + `{"keys":[{"key":"{key}","value":"{value}"}]}`, `"write_keys":["{key}"]`},
	{"POST /rollouts/app/?dry-run | | " + rolloutPlan(auditedKey), `"action":"dry-run","write_keys":["{key}"]`},
	{"PUT /rollouts/app/?id=1 | | {}", `"prefix":"app/"`},
	{"DELETE /rollouts/app/?id=1", `"prefix":"app/"`},
	{"GET /watch/app/?once", `"prefix":"app/"`},
	{"GET /log/{key}?values=99", `"key":"{key}"`},
	{"GET /past/?most=9&key={key}" + pastQuery, `"key":"{key}"`},
	{"POST /past/?most=9&prefix=app/" + pastQuery + ` | | ["a"]`, `"prefix":"app/"`},
	{"GET /at/{time}/kv/{key}", `"key":"{key}"`},
	{"GET /at/{time}/kv/{key}", `"at":"20`},
	{"GET /at/{time}/export?prefix=app/", `"prefix":"app/"`},
	{"GET /at/{time}/v1/kv/{key}", `"key":"{key}"`},
	{"PUT /at/{time}/v1/kv/{key} | | {value}", `"key":"{key}"`},
	{"DELETE /at/{time}/v1/kv/{key}", `"key":"{key}"`},
	{"POST /erase/{key}", `"key":"{key}"`},
	{`POST /erase-values | | {"key":"{key}"}`, `"action":"write"`},
	{`POST /syntax/{key} | | {"value":"{value}"}`, `"key":"{key}"`},
	{"GET /du?prefix=app/", `"prefix":"app/"`},
	{"GET /usage?generation=0&prefix=app/", `"prefix":"app/"`},
	{"GET /locks?prefix=app/", `"prefix":"app/"`},
	{"GET /cut", `"prefix":""`},
	{"GET /readers?key={key}", `"key":"{key}"`},
	{"GET /ring/owners?key={key}", `"key":"{key}"`},
	{"POST /folders?plan&to=ringkv&folder=app/", `"prefix":"app/"`},
	{"POST /folders/finish?plan&folder=app/", `"prefix":"app/"`},
	{"PUT /folders/restored | | {}", `"key":".ringkv/folders"`},
}

// An auditTest is a cluster with ACLs, HTTPS and JSON access logs, in which loopback is trusted.
type auditTest struct {
	*Cluster
	t       *testing.T
	https   *http.Client
	fill    *strings.Replacer
	secrets []string
	sent    int
}

func newAuditTest(t *testing.T) *auditTest {
	cert, file := newCertificate(t, "kv.test"), filepath.Join(t.TempDir(), "tls.pem")
	key, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	if err == nil {
		err = os.WriteFile(file, append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]}),
			pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	c := newGuarded(t, "loopback", Options{
		NodeArgs: []string{"-access-log", "-log-format", "json", "-tls-cert-file", file, "-tls-key-file", file},
		GatewayEnv: []string{"RINGKV_ACCESS_LOG=true", "RINGKV_LOG_FORMAT=json", "RINGKV_TLS_CERT_FILE=" + file,
			"RINGKV_TLS_KEY_FILE=" + file}})
	roots := x509.NewCertPool()
	roots.AddCert(cert.Leaf)
	encoded := base64.StdEncoding.EncodeToString([]byte(auditedValue))
	a := &auditTest{Cluster: c, t: t, secrets: []string{auditedValue, encoded}, https: &http.Client{
		Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "kv.test"},
			ResponseHeaderTimeout: patience}}} // a timeout for the body would end a stream, which would then be logged
	t.Cleanup(a.https.CloseIdleConnections)
	var stored struct{ Version string }
	r := c.client.Do(t.Context(), "PUT", c.Address(t, "g1"), "/kv/"+auditedKey, new(auditedValue))
	if err := json.Unmarshal([]byte(r.Text), &stored); err != nil || stored.Version == "" {
		t.Fatalf("PUT = %v: %v", r, err)
	}
	a.fill = strings.NewReplacer("{key}", auditedKey, "{value}", auditedValue, "{base64}", encoded,
		"{time}", stored.Version, "{start}", stored.Version)
	return a
}

func (a *auditTest) grant(rules string) *api.ACLToken {
	token := a.Consul.Grant(rules)
	a.secrets = append(a.secrets, token.SecretID)
	return token
}

// send sends a request to addr, and returns its status and its first line in the log of the program name. The response
// stays open until the test ends.
func (a *auditTest) send(name, addr string, token *api.ACLToken, request string) (status int, line string) {
	t := a.t
	t.Helper()
	parts := append(strings.SplitN(a.fill.Replace(request), "|", 3), "", "")
	method, target, _ := strings.Cut(strings.TrimSpace(parts[0]), " ")
	r, err := http.NewRequestWithContext(t.Context(), method, "https://"+addr+strings.ReplaceAll(target, "{token}", token.SecretID),
		strings.NewReader(strings.TrimSpace(parts[2])))
	if err != nil {
		t.Fatal(err)
	}
	if header, value, ok := strings.Cut(strings.TrimSpace(parts[1]), ": "); ok {
		r.Header.Set(header, value)
	}
	if !strings.Contains(target, "token={token}") {
		r.Header.Set("X-Consul-Token", token.SecretID)
	}
	a.sent++
	r.Header.Set("User-Agent", fmt.Sprint("request-", a.sent))
	resp, err := a.https.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = resp.Body.Close() })
	// A line without its end is still being written.
	own := regexp.MustCompile(fmt.Sprintf(`.*"level":"INFO".*"user_agent":"request-%d".*\n`, a.sent))
	load.Eventually(t, patience, name+" logs "+request, func() error {
		if line = string(own.Find(read(t, a.process(t, name).Log))); line == "" {
			return io.EOF
		}
		return nil
	})
	return resp.StatusCode, line
}

// logs returns the logs of all programs, and checks that they have no secret and no request of a peer.
func (a *auditTest) logs() (all []byte) {
	for _, name := range slices.Concat(a.Gateways(), a.Nodes()) {
		all = append(all, read(a.t, a.process(a.t, name).Log)...)
	}
	for line := range strings.Lines(string(all)) {
		if slices.ContainsFunc(a.secrets, func(secret string) bool { return strings.Contains(line, secret) }) {
			a.t.Errorf("a line has a secret: %s", line)
		}
		isOfPeer := strings.Contains(line, `"route":"/past"`) && !strings.Contains(line, `"user_agent":"request-`)
		if isOfPeer || strings.Contains(line, `"route":"/health-check","status":200`) {
			a.t.Errorf("a routine request is logged: %s", line)
		}
	}
	return all
}

func TestAccessLogNamesTheKeysOfEachRoute(t *testing.T) {
	t.Parallel()
	a := newAuditTest(t)
	allowed, denied := a.grant(`key_prefix "" { policy = "write" }`), a.grant(`key_prefix "doc/" { policy = "read" }`)
	for name, dir := range map[string]string{"g1": "../../gateway", "n1": "../../node"} {
		routes := a.routesOf(t, a.Address(t, name), dir)
		missing := maps.Clone(routes)
		for _, e := range loggedRequests {
			label := routeEntry{request: strings.Replace(e.request, "/app/?", "/?", 1)}.label()
			if !routes[label] {
				continue
			}
			delete(missing, label)
			for _, token := range []*api.ACLToken{allowed, denied} {
				_, line := a.send(name, a.Away(t, name), token, e.request)
				for _, want := range []string{a.fill.Replace(e.want), `"accessor":"` + token.AccessorID + `"`} {
					if !strings.Contains(line, want) {
						t.Errorf("%s logs %s as\n%s\nwant %s", name, e.request, line, want)
					}
				}
			}
		}
		for label := range missing {
			method, route, _ := strings.Cut(label, " ")
			hasOtherEntry := (method == "HEAD" || method == "any") && routes["GET "+route]
			hasNoKeys := slices.Contains(routesWithoutKeys, route) || slices.Contains(listsWithoutKeys, label)
			if !hasOtherEntry && !hasNoKeys && label != "GET /wire" { // only peers get past the handshake of /wire
				t.Errorf("%s has the route %s: add it to package accesslog and loggedRequests, or to routesWithoutKeys", name, label)
			}
		}
	}
	for _, request := range []string{"GET /v1/acl/token/{token}", "PUT /v1/session/renew/{token}", "GET /{token}",
		"GET /at/{token}/kv/a", "GET /log/a?since={token}", "POST /undo/a?to={token} | If-Match: *",
		"GET /kv/a?token={token}", `PUT /v1/txn | | {"{value}`} {
		a.send("g1", a.Address(t, "g1"), allowed, request)
	}
	for _, c := range []struct{ name, addr, request, want string }{
		{"g1", a.Away(t, "g1"), "GET /kv/{key}", `"status":403,"outcome":"forbidden"`},
		{"g1", a.Away(t, "g1"), `PUT /v1/txn | | [{"KV":{"Verb":"get","Key":"doc/a"}},{"KV":{"Verb":"set","Key":"{key}"}},` +
			`{"KV":{"Verb":"delete-tree","Key":"doc/"}}]`, `"denied_keys":["{key}"],"denied_prefixes":["doc/"]`},
		{"n1", a.Address(t, "n1"), `POST /erase-values | | {"key":"{key}","up_to":"{time}"}`, `"write_keys":["{key}"]`},
	} {
		if _, line := a.send(c.name, c.addr, denied, c.request); !strings.Contains(line, a.fill.Replace(c.want)) {
			t.Errorf("%s logs %s as\n%s\nwant %s", c.name, c.request, line, c.want)
		}
	}
	a.logs()
}

func TestTheManualsCommandListsWhoReadAKey(t *testing.T) {
	t.Parallel()
	a := newAuditTest(t)
	const reader = `key_prefix "" { policy = "read" } key ".ringkv/backup" { policy = "write" }`
	want := map[string]string{}
	for _, c := range []struct {
		name, request, rules string
		trusted, reads       bool
	}{
		{name: "g1", request: "GET /kv/{key}", reads: true},
		{name: "g1", request: "GET /kv/{key}?token={token}", trusted: true, reads: true},
		{name: "g1", request: "GET /v1/kv/ap?recurse", reads: true},
		{name: "g1", request: "GET /as/m1/v1/kv/{key}", reads: true},
		{name: "g1", request: "GET /list/app/db/?values", reads: true},
		{name: "g1", request: "GET /watch/app/?snapshot", reads: true}, // it is still open when the command runs
		{name: "g1", request: "GET /export", reads: true},
		{name: "g1", request: "GET /log/app/?values=99", reads: true},
		{name: "g1", request: "GET /at/{time}/kv/{key}", reads: true},
		{name: "g1", request: "GET /at/{time}/export?prefix=app/", reads: true},
		{name: "g1", request: `PUT /v1/txn | | [{"KV":{"Verb":"get","Key":"{key}"}}]`, reads: true},
		{name: "g1", request: `PUT /v1/txn | | [{"KV":{"Verb":"get-tree","Key":"app/"}}]`, reads: true},
		{name: "n2", request: "GET /v1/kv/{key}", reads: true},
		{name: "n2", request: "GET /past/?most=9&prefix=app/" + pastQuery, reads: true},

		{name: "g1", request: "GET /kv/{key}", rules: `key_prefix "doc/" { policy = "read" }`},
		{name: "g1", request: `PUT /v1/txn | | [{"KV":{"Verb":"get","Key":"{key}"}}]`, rules: `key_prefix "doc/" { policy = "read" }`},
		{name: "g1", request: "GET /export?prefix=doc/"},
		{name: "g1", request: "GET /export?key=app/db/pass"},
		{name: "g1", request: "GET /du"},
		{name: "g1", request: "PUT /kv/{key} | | {value}", rules: appRules},
		{name: "g1", request: `PUT /v1/txn | | [{"KV":{"Verb":"set","Key":"{key}"}}]`, rules: appRules},
	} {
		token, addr := a.grant(cmp.Or(c.rules, reader)), a.Away(t, c.name)
		if c.trusted {
			addr = a.Address(t, c.name)
		}
		if status, line := a.send(c.name, addr, token, c.request); c.reads && status != http.StatusOK {
			t.Errorf("%s = %d: %s", c.request, status, line)
		} else if c.reads {
			want[token.AccessorID] = c.request
		}
	}

	command := regexp.MustCompile(`(?m)^    jq .*\n(    .*\n)*`).Find(read(t, "../../deploy/docs/security.md"))
	cmd := exec.CommandContext(t.Context(), "sh", "-c", string(command))
	cmd.Dir = t.TempDir()
	logs := append([]byte("kvgateway: a fatal error is no JSON\n"), a.logs()...)
	if err := os.WriteFile(filepath.Join(cmd.Dir, "all.log"), logs, 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", command, err, out)
	}
	for line := range bytes.Lines(out) {
		accessor, _, _ := strings.Cut(string(line), "\t")
		if want[accessor] == "" {
			t.Errorf("the command lists a token that hasn't read the key: %s", line)
		}
		delete(want, accessor)
	}
	for _, request := range want {
		t.Errorf("the command misses the token of %s", request)
	}
}
