package released

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/testcert"
)

// servers are asked in this order: the second one's lists also show the keys that the first one has stored.
var servers = []string{"kvnode", "kvgateway"}

// requests are sent to each program, in this order.
var requests = []string{
	"PUT /kv/a value", "PUT /kv/bytes \xff", "GET /kv/a", "GET /kv/bytes", "GET /kv/a?raw",
	"GET /kv/a?stale", "GET /kv/nothing", "DELETE /kv/nothing", "PUT /kv/a?cas=1 value",
	"PUT /kv/a If-Match: * value", "PUT /kv/a If-None-Match: * value", "GET /kv/a If-None-Match: *",
	"PUT /kv/a Content-Range: bytes value", "PUT /kv/a Expect: more value",
	"PUT /kv/.. value", "POST /kv/a value", "GET /kv/" + strings.Repeat("k", 1025), "GET /nothing",
	"GET /livez", "GET /readyz", "GET /health-check", "GET /health-check?node=other", "GET /status",
	"GET /ring", "GET /ring/owners?key=a", "GET /ring/owners", "GET /metrics",
	"GET /local/a", "GET /local/nothing", "GET /placement", "GET /placement?node=other",
	"GET /move", "GET /move?node=other", "GET /wire", "GET /lost", "POST /lost?node=n1",
	"POST /leave",
	"PUT /v1/kv/a value", "PUT /v1/kv/a?cas=1 value", "GET /v1/kv/a", "GET /v1/kv/a?raw",
	"GET /v1/kv/?recurse", "GET /v1/kv/?keys&separator=/", "GET /v1/kv/nothing",
	`PUT /v1/txn [{"KV":{"Verb":"get","Key":"a"}}]`, `PUT /v1/txn [{"KV":{"Verb":"get","Key":"b"}}]`,
	"DELETE /v1/kv/a", "GET /ui/",
	"PUT /kv/dir/ttl?ttl=1h Content-Type: text/html value", "PUT /v1/kv/dir/flags?flags=7 value",
	"GET /kv/dir/ttl", "HEAD /kv/dir/ttl", "GET /kv/dir/flags", "PUT /kv/a?ttl=1s value",
	"GET /v1/kv/dir/?keys&index=1&wait=1s", "GET /v1/kv/dir/?keys&separator=/&per_page=1",
	"GET /export", "GET /export?prefix=dir/&after=dir/flags", "GET /du?prefix=",
	`POST /import {"key":"dir/new","value":"v"}`, `POST /import?replace {"key":"dir/new","value":"w"}`,
	"POST /import nonsense",
	"GET /log/a", "GET /log/dir/?values=1000", "GET /log/dir/?since=NOW",
	"GET /at/NOW/kv/dir/flags", "GET /at/NOW/kv/nothing", "GET /at/NOW/v1/kv/dir/?recurse",
	"GET /at/2001-01-01T00:00:00Z/kv/a", "PUT /at/NOW/kv/a value",
	"POST /undo/dir/flags?to=NOW If-Match: *", "POST /undo/dir/flags?to=NOW", "GET /past/",
	"DELETE /v1/kv/dir/?recurse",
	"GET /", "GET /cluster", "GET /readers?key=a",
	"PUT /kv/watched/a value", "GET /kv/?key=watched/a", "GET /watch/watched/?once&heartbeat=1s",
	"GET /watch/watched/?once&snapshot&cursor=1-0-0000000000000001", "GET /watch/watched", "GET /cut",
	"PUT /kv/listed/a?ttl=1h Content-Type: text/html value", "PUT /v1/kv/listed/b?flags=7 \xff",
	"PUT /kv/listed/c/d value", "GET /list/listed/", "GET /list/listed/?limit=1",
	"GET /list/listed/?recursive&values&after=listed/a", "GET /list/listed/?nothing",
	"GET /watch/watched/a?single&once", "GET /export?key=listed/a", "PUT /kv/a?dry-run value",
	"PUT /kv/a?nothing value", `POST /import/dry-run {"key":"listed/new","value":"v"}`,
	`POST /import?compare {"key":"listed/a","value":"other"}`,
	"GET /members", "GET /sessions/seen?session=a", "GET /debug/pprof/heap",
	"GET /du?prefix=listed/ Ringkv-End-Marker: true",
	"GET /log/listed/a?since=2001-01-01T00:00:00Z&or-founding",
	"GET /log/listed/a?first-and-last", "POST /stop-now?node=other",
	"PUT /kv/listed/reason Ringkv-Reason: ticket value", "GET /watch/listed/?once&paged&compare&unpaced&exclude=c/",
}

// cluster adds what a cluster of the programs in dir answers, while all is well and while not.
func (f facts) cluster(t *testing.T, dir, trust string) {
	t.Helper()
	agent := consultest.Start(t)
	c := f.newCluster(agent, dir, trust)
	c.startNode(t, "n1")
	c.start(t, "kvgateway")
	c.await(t, "kvgateway", "PUT /kv/large "+strings.Repeat("v", 100<<10), `"version"`)
	c.await(t, "kvnode", "GET /health-check", "status: ready")
	// Until the node has looked for history to backfill, some answers have further members.
	c.await(t, "kvnode", "GET /status", `"history_copying": false`)
	c.await(t, "kvgateway", "GET /log/large", `"by"`) // the author is stored in the background
	for _, name := range servers {
		c.askAll(t, name, requests)
	}
	c.await(t, "kvgateway", "GET /log/listed/reason", `"reason":"ticket"`)
	c.await(t, "kvgateway", "GET /traffic", `"p99"`) // once its first step has ended
	c.await(t, "kvgateway", "GET /top", `"folder"`)
	c.await(t, "kvgateway", "GET /top?here", `"folder"`)
	c.await(t, "kvgateway", "GET /openapi.json", `"paths"`)
	c.clientCommands(t)
	// -move-rate allows a burst of 1 MiB. About half of these 4 MiB move to n2, so the rebalance is
	// throttled and stays visible.
	for i := range 40 {
		url := fmt.Sprintf("http://%s/kv/moved/%d", c.addrs["kvgateway"], i)
		if err := subprocess.Await(t.Context(), url+" is stored", func(ctx context.Context) error {
			return subprocess.Ask(ctx, "PUT", url, strings.Repeat("v", 100<<10), nil)
		}); err != nil {
			t.Fatal(err)
		}
	}
	n2 := c.startNode(t, "n2")
	c.await(t, "kvgateway", "GET /ring", `"from": `) // it copies slowly
	if err := n2.Kill(); err != nil {
		t.Fatal(err)
	}
	c.await(t, "kvgateway", "GET /ring", `"since": `)
	c.await(t, "kvgateway", "GET /cluster", " down since ")
	c.await(t, "kvnode", "GET /lost?node=n2", `"loss": `)
	agent.Kill()
	for name := range c.addrs {
		c.await(t, name, "GET /metrics", `_errors_total{kind=`)
	}
	secured, file := f.newCluster(agent, dir, trust), testcert.Write(t)
	secured.start(t, "kvgateway", "-tls-cert-file", file, "-tls-key-file", file)
	secured.await(t, "kvgateway", "GET /metrics", "ringkv_certificate_expiring")
}

type cluster struct {
	facts
	dir     string
	env     []string
	addrs   map[string]string // of the first of each program
	session string            // replaces SESSION in requests
}

func (f facts) newCluster(agent *consultest.Agent, dir, trust string) *cluster {
	return &cluster{facts: f, dir: dir, addrs: map[string]string{},
		env: []string{"CONSUL_HTTP_ADDR=" + agent.Addr, "RINGKV_TRUST=" + trust}}
}

func (c *cluster) startNode(t *testing.T, id string) *subprocess.Process {
	t.Helper()
	return c.start(t, "kvnode", "-id", id, "-data", t.TempDir(), "-move-rate", "1")
}

func (c *cluster) start(t *testing.T, name string, args ...string) *subprocess.Process {
	t.Helper()
	ports, err := subprocess.FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	addr := subprocess.Loopback(ports[0])
	p, err := subprocess.Start(subprocess.Command{Name: name, Path: filepath.Join(c.dir, name),
		Args: append([]string{"-addr", addr, "-advertise", addr, "-replicas", "1"}, args...),
		Env:  c.env, Log: filepath.Join(t.TempDir(), "log")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Kill() }) // it may have ended
	c.addrs[name] = cmp.Or(c.addrs[name], addr)
	return p
}

// askAll sends each request once, and adds the answers.
func (c *cluster) askAll(t *testing.T, name string, requests []string) {
	t.Helper()
	for _, request := range requests {
		a, err := c.ask(t.Context(), name, request)
		if err != nil {
			t.Fatal(err)
		}
		c.answer(name, request, a)
	}
}

// await asks until the answer has what is wanted, and adds that answer.
func (c *cluster) await(t *testing.T, name, request, want string) {
	t.Helper()
	err := subprocess.Await(t.Context(), name+" has "+want, func(ctx context.Context) error {
		a, err := c.ask(ctx, name, request)
		switch {
		case err != nil:
			return err
		case !strings.Contains(a.body, want):
			return errors.New(a.body)
		}
		c.answer(name, request, a)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

type answer struct {
	status int
	header http.Header
	body   string
}

// ask sends "METHOD /path", and maybe "Header: value" and a body. NOW is the current time.
func (c *cluster) ask(ctx context.Context, name, request string) (answer, error) {
	request = strings.ReplaceAll(request, "SESSION", c.session)
	request = strings.ReplaceAll(request, "NOW", time.Now().UTC().Format(time.RFC3339Nano))
	words := regexp.MustCompile(`^(\w+) (\S+) ?(?:([\w-]+): (\S+) ?)?((?s).*)$`).
		FindStringSubmatch(request)
	r, err := http.NewRequestWithContext(ctx, words[1], "http://"+c.addrs[name]+words[2],
		strings.NewReader(words[5]))
	if err != nil {
		return answer{}, err
	}
	if words[3] != "" {
		r.Header.Set(words[3], words[4])
	}
	resp, err := http.DefaultTransport.RoundTrip(r)
	if err != nil {
		return answer{}, err
	}
	body, err := io.ReadAll(resp.Body)
	return answer{resp.StatusCode, resp.Header, string(body)}, errors.Join(err, resp.Body.Close())
}

// answer adds what can be relied on in an answer.
func (f facts) answer(program, request string, a answer) {
	switch {
	case strings.HasSuffix(request, "/metrics"):
		f.metrics(program, a.body)
		return
	case strings.Contains(a.body, "there is nothing at this path"):
		return // there may be in a later version
	}
	name := fmt.Sprintf("%s %.60s", program, strings.ToValidUTF8(request, "?"))
	f.add(name, fmt.Sprint(a.status))
	for header := range a.header {
		if !slices.Contains([]string{"Date", "Content-Length", "Connection"}, header) {
			f.add(name, header)
		}
	}
	if !strings.HasSuffix(request, "/openapi.json") { // its members describe the routes, and may be rearranged
		f.documents(name, a.body)
	}
}

// documents adds the members of text, if it is JSON or JSON Lines.
func (f facts) documents(name, text string) {
	for in := json.NewDecoder(strings.NewReader(text)); ; {
		var document any
		if in.Decode(&document) != nil {
			return
		}
		f.members(name, "", document)
	}
}

// members adds the members of JSON, and the values of those that programs go by.
func (f facts) members(name, path string, value any) {
	switch v := value.(type) {
	case map[string]any:
		for key, member := range v {
			f.members(name, path+"."+key, member)
		}
	case []any:
		for _, item := range v {
			f.members(name, path, item)
		}
	default:
		f.add(name, cmp.Or(path, "JSON"))
		if path == ".error" || path == ".outcome" || path == ".success" {
			f.add(name, fmt.Sprint(path, "=", value))
		}
	}
}

var sample = regexp.MustCompile(`(?m)^(ringkv_\w+?)(?:_bucket|_sum|_count)?(?:{(.*)})? `)

// metrics adds the names, types and labels of metrics, and the names of capacity limits.
func (f facts) metrics(program, text string) {
	for _, kind := range regexp.MustCompile(`(?m)^# TYPE (ringkv_\w+) (\w+)$`).
		FindAllStringSubmatch(text, -1) {
		f.add(program+" "+kind[1], kind[2])
	}
	for _, s := range sample.FindAllStringSubmatch(text, -1) {
		f.add(program+" "+s[1], regexp.MustCompile(`\b\w+=`).FindAllString(s[2], -1)...)
		f.add(program+" "+s[1], regexp.MustCompile(`\blimit="\w+"`).FindAllString(s[2], -1)...)
	}
}
