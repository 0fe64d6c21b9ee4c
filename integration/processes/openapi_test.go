//go:build integration && linux

package processes

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"

	"ringkv/gateway/formats/checkpoint"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// The description in /openapi.json has every route of a gateway, and every field of their responses.
func TestResponsesMatchOpenAPI(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	c := NewCluster(t, Options{Nodes: 1, Replicas: 1,
		GatewayEnv: []string{"RINGKV_FROM_CONSUL=old/", "RINGKV_MAX_VALUE=1MiB"}})
	d := newDescribedGateway(t, c.Address(t, "g1"))
	c.awaitOK(t, "PUT", "g1", "/v1/kv/old/a", "in Consul")
	t.Run("the guide's commands print what it says", func(t *testing.T) { followAPIGuide(t, d.addr) })
	c.awaitOK(t, "PUT", "g1", "/v1/kv/app/flags?flags=7", "v")
	session, _, err := c.consulClient(t, "g1").Session().Create(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	c.awaitOK(t, "PUT", "g1", "/v1/kv/app/leader?acquire="+session, "me")
	var version string
	load.Eventually(t, patience, "the history covers new writes", func() error {
		version = c.awaitOK(t, "PUT", "g1", "/kv/app/a", "1").Version
		if r := c.client.Do(t.Context(), "GET", d.addr, "/at/"+version+"/kv/app/a", nil); r.Status != http.StatusOK {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
	rollout := strings.Split(c.awaitOK(t, "POST", "g1", "/rollouts/app/", rolloutPlan("app/b")).Text, `"`)[3]
	fill := strings.NewReplacer("VERSION", version, "LONG", strings.Repeat("k", 1025),
		"LARGE", strings.Repeat("v", 1<<20+1), "EXPIRES", fmt.Sprint(time.Now().Add(time.Hour).Unix()))
	for _, line := range []string{
		"200 PUT /rollouts/app/?id=" + rollout + ` | | {"reached":1}`, "200 GET /rollouts", "200 GET /rollouts?machines",
		"409 DELETE /rollouts/app/?abort=another", "200 DELETE /rollouts/app/",
		"200 GET /ended-rollouts",
		"409 DELETE /rollouts/app/", "200 POST /rollouts/app/?dry-run | | " + rolloutPlan("app/b"),
		"200 POST /mirrors/copy/ | | " + firstStep("copy/", `,"exclude":["a"],"time":"2027-01-01T12:00:00Z",`+
			`"undo":"VERSION","cursor":"c"`),
		"412 POST /mirrors/copy/ | | " + firstStep("copy/", ""), "200 POST /mirrors/?dry-run | | " + firstStep("", ""),
		"200 GET /mirrors/copy/?stem=a&name=b&name=c",
		"200 GET /mirrors", "200 GET /mirrors/copy/?range=.&exclude=a&expires-after=0&max-bytes=99",

		"200 PUT /kv/app/db/ttl?ttl=1h | Content-Type: text/csv | a,b",
		"200 PUT /kv/app/bytes | If-None-Match: * | \xff",
		"200 PUT /kv/?key=app/%01 | | v",
		"412 PUT /kv/app/a | If-None-Match: * | v",
		"400 PUT /kv/app/a?version=VERSION | | v",
		"501 PUT /kv/old/a | | v",
		"413 PUT /kv/app/a | Expect: 100-continue | LARGE",
		"403 PUT /kv/.ringkv/folders | | v",
		"200 GET /kv/app/a", "200 GET /kv/app/bytes?stale", "200 GET /kv/app/db/ttl?raw", "200 HEAD /kv/app/flags",
		`304 GET /kv/app/a | If-None-Match: "VERSION"`, "404 GET /kv/app/", "414 GET /kv/LONG",
		"200 DELETE /kv/app/nothing", "412 DELETE /kv/app/nothing | If-Match: *",

		"200 GET /list/", "200 GET /list/app/?limit=2", "200 GET /list/app/?recursive&values&after=a",
		"400 GET /list/?recurse",

		`200 POST /apply/app/?dry-run | | {"keys":[{"key":"app/new","value":"v"}]}`,
		`200 POST /apply/app/ | | {"keys":[{"key":"app/a","version":"VERSION","check":true},` +
			`{"key":"app/new","value_base64":"/w==","type":"image/png","flags":1,"expires":EXPIRES}]}`,
		`200 POST /syntax/app/a | | {"old":"[]","value":"["}`, `200 POST /syntax/app/a | | {"value":"["}`,
		`200 POST /apply/app/?recurse&dry-run | | {"keys":[],"up_to":"VERSION"}`,
		`200 POST /apply/none/?recurse | | {"keys":[],"up_to":"VERSION","versions":["VERSION"],"keep":["none/a"],"include_locked":true}`,
		`412 POST /apply/app/ | | {"keys":[{"key":"app/a","value":"1"}]}`,
		"200 GET /watch/app/?once&paged",
		"200 GET /watch/app/?once&snapshot&heartbeat=1s", "200 GET /watch/app/a?once&single", "400 GET /watch/?cursor=x",

		"200 GET /at/VERSION/kv/app/a", "404 GET /at/VERSION/kv/app/new", "410 GET /at/2001-01-01T00:00:00Z/export",
		"200 GET /at/VERSION/export?prefix=app/&locks",
		"200 POST /undo/app/new?to=VERSION | If-Match: *", "200 POST /undo/app/flags?to=VERSION | If-Match: *",
		`200 POST /undo/app/?to=VERSION | | {"keys":[{"key":"app/a","version":"VERSION"}]}`,
		"400 POST /undo/app/a?to=VERSION",
		"200 GET /log/app/?values=100", "200 GET /log/app/new?since=VERSION&changed", "400 GET /log/app/a?since=x",
		"200 POST /erase/app/new", "400 POST /erase/app/new?dry-run", "403 POST /erase/?key=.ringkv/folders",

		"200 GET /export?prefix=app/&locks", "200 GET /export?key=app/leader", "200 GET /du?prefix=app/", "200 GET /cut",
		`200 POST /import?replace&skip-consul | | {"key":"app/leader","value":"a b"}` + "\n" + `{"key":"old/b","value":""}`,
		`200 POST /import/dry-run | | {"key":"app/imported","value":"a b"}`, "400 POST /import | | nonsense",
		`200 POST /import/dry-run?need | | {"key":"app/imported","value":"a b"}`,
		`200 POST /room | | {"17":{"memory":240,"disk":300}}`, `400 POST /room | | {"-1":{}}`,
		`200 POST /history-room | | {"17":{"replaced":300,"written":200}}`, `400 POST /history-room?since=now | | {}`,
		`200 POST /history-room?since=000cdd2617b9a1c3-5f2e11c09ab3d477 | | {"17":{"replaced":1000000000000000,"read":1}}`,
		"200 GET /locks?prefix=app/", "200 GET /sessions/seen?session=a,b",

		"200 POST /folders?folder=old/&to=ringkv&plan&obstacles", "409 POST /folders?folder=app/&to=consul",
		"409 POST /folders/finish?folder=old/", "200 POST /folders?folder=old/done/&to=ringkv",
		"200 POST /folders/finish?folder=old/done/&plan",
		"200 GET /folders", "200 DELETE /folders/consul-keys", `200 PUT /folders/restored | | {"format":1,"folders":{}}`,

		"200 POST /open",
		"200 GET /", "200 GET / | Accept: text/html", "200 GET /page/main.js", "404 GET /page/nothing",
		"200 GET /cluster", "200 GET /ring", "200 GET /ring/owners?key=a", "400 GET /ring/owners",
		"200 GET /readers?key=app/a&here=true", "200 GET /top", "200 GET /traffic", "200 GET /status",
		"200 GET /livez", "200 GET /readyz", "200 GET /health-check", "503 GET /health-check?node=other",
		"200 GET /metrics", "200 GET /debug/pprof/heap", "200 GET /openapi.json",
	} {
		d.check(t, fill.Replace(line))
	}

	t.Run("the document has exactly the gateway's routes", func(t *testing.T) {
		var described []string
		for path, item := range d.doc.Paths.Map() {
			for method, operation := range item.Operations() {
				if described = append(described, method+" "+routeLabel(path)); !d.succeeded[operation] {
					t.Errorf("no request of this test has succeeded at %s %s", method, path)
				}
			}
		}
		served := d.routes(t)
		for _, route := range served {
			if !slices.Contains(described, route) && !slices.Contains(described, strings.Replace(route, "HEAD", "GET", 1)) {
				t.Errorf("openapi.yaml lacks %s", route)
			}
		}
	})
	t.Run("a write refuses the parameters of other routes", func(t *testing.T) {
		accepted := []string{"raw", "stale", "consistent", "ttl",
			"id", "previous", "mark-dropped", "paged", "batch", "abort", "machines", // released versions ignore these
			"exclude", "resend", "bookmark", "unpaced", "range", "expires-after", "max-bytes", "name", "owners-since",
			"past-owners", "sample", "sampled-bytes", "stem", "unless-mirrored"}
		for _, name := range d.queryParameters() {
			r := c.client.Do(t.Context(), "PUT", d.addr, "/kv/a?"+name+"=30s", new("v"))
			if (r.Status == http.StatusOK) != slices.Contains(accepted, name) {
				t.Errorf("PUT /kv/a?%s = %v: see foreignParameters in package httpapi", name, r)
			}
		}
	})

	c.Kill(t, "n1")
	for _, line := range []string{"503 GET /kv/app/a", "503 GET /list/app/", "200 GET /cluster", "200 GET /ring"} {
		d.check(t, line)
	}
}

// firstStep returns the body of a request that creates a folder's checkpoint, which has some further fields.
func firstStep(folder, fields string) string {
	value := fmt.Sprintf(`{"format":1,"folder":%q%s}`, folder, fields)
	return fmt.Sprintf(`{"keys":[{"key":%q,"value":%q}]}`, checkpoint.Key(folder), value)
}

// A describedGateway is a gateway with the document that it serves.
type describedGateway struct {
	addr      string
	doc       *openapi3.T
	succeeded map[*openapi3.Operation]bool
}

func newDescribedGateway(t *testing.T, addr string) *describedGateway {
	t.Helper()
	text := load.NewClient(t).Do(t.Context(), "GET", addr, "/openapi.json", nil).Text
	// The document allows further fields, since later releases may add some. This release must have none.
	var tree any
	if err := json.Unmarshal([]byte(text), &tree); err != nil {
		t.Fatal(err)
	}
	forbidFurtherFields(tree)
	strict, err := json.Marshal(tree)
	if err != nil {
		t.Fatal(err)
	}
	doc, err := openapi3.NewLoader().LoadFromData(strict)
	if err == nil {
		err = doc.Validate(t.Context())
	}
	if err != nil {
		t.Fatalf("/openapi.json is not valid: %v", err)
	}
	return &describedGateway{addr, doc, map[*openapi3.Operation]bool{}}
}

func forbidFurtherFields(tree any) {
	switch node := tree.(type) {
	case []any:
		for _, child := range node {
			forbidFurtherFields(child)
		}
	case map[string]any:
		if node["properties"] != nil && node["additionalProperties"] == nil {
			node["additionalProperties"] = false
		}
		forbidFurtherFields(slices.Collect(maps.Values(node)))
	}
}

var pathParameter = regexp.MustCompile(`\{\w+\}`)

// find returns the operation for a request. The library's routers know no parameters with slashes.
func (d *describedGateway) find(t *testing.T, r *http.Request) *routers.Route {
	t.Helper()
	for path, item := range d.doc.Paths.Map() {
		pattern := pathParameter.ReplaceAllString(strings.Replace(path, "{time}", "[^/]+", 1), ".*")
		if operation := item.GetOperation(r.Method); operation != nil &&
			regexp.MustCompile("^"+pattern+"$").MatchString(r.URL.Path) {
			return &routers.Route{Spec: d.doc, Path: path, PathItem: item, Method: r.Method, Operation: operation}
		}
	}
	t.Fatalf("openapi.yaml lacks %s %s", r.Method, r.URL.Path)
	return nil
}

// check sends a request such as "200 PUT /kv/a | If-Match: * | body", and validates the response.
func (d *describedGateway) check(t *testing.T, line string) {
	t.Helper()
	parts := append(strings.SplitN(line, "|", 3), "", "")
	words, body := strings.Fields(parts[0]), strings.TrimSpace(parts[2])
	r, err := http.NewRequestWithContext(t.Context(), words[1], "http://"+d.addr+words[2], strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if name, value, ok := strings.Cut(strings.TrimSpace(parts[1]), ": "); ok {
		r.Header.Set(name, value)
	}
	route := d.find(t, r)
	client := http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true, ExpectContinueTimeout: patience}}
	resp, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && fmt.Sprint(resp.StatusCode) != words[0] {
		err = fmt.Errorf("the status is %d", resp.StatusCode)
	}
	if err == nil && resp.StatusCode == http.StatusOK {
		d.succeeded[route.Operation] = true
		err = validateRequest(route, r, body)
	}
	if err == nil {
		err = validateResponse(route, resp, string(text))
	}
	if err != nil {
		t.Errorf("%.200s: %.600v\n%.2000s", line, err, text)
	}
}

// validateRequest checks that the document allows a request that has succeeded.
func validateRequest(route *routers.Route, r *http.Request, body string) error {
	parameters := slices.Concat(route.PathItem.Parameters, route.Operation.Parameters)
	for name := range r.URL.Query() {
		if parameters.GetByInAndName("query", name) == nil {
			return fmt.Errorf("openapi.yaml lacks the parameter %s", name)
		}
	}
	if body == "" {
		return nil
	} else if route.Operation.RequestBody == nil {
		return fmt.Errorf("openapi.yaml lacks the body")
	} else if media := route.Operation.RequestBody.Value.Content["application/json"]; media != nil {
		return validateJSON(media, body)
	}
	return nil
}

// validateResponse has the library check status and headers. It would take no JSON Lines as a body.
func validateResponse(route *routers.Route, resp *http.Response, body string) error {
	if err := openapi3filter.ValidateResponse(resp.Request.Context(), &openapi3filter.ResponseValidationInput{
		RequestValidationInput: &openapi3filter.RequestValidationInput{Request: resp.Request, Route: route},
		Status:                 resp.StatusCode, Header: resp.Header,
		Options: &openapi3filter.Options{IncludeResponseStatus: true, ExcludeResponseBody: true},
	}); err != nil || resp.Request.Method == http.MethodHead || resp.StatusCode == http.StatusNotModified {
		return err
	}
	described := route.Operation.Responses.Status(resp.StatusCode)
	if described == nil {
		described = route.Operation.Responses.Default()
	}
	mediaType := resp.Header.Get("Content-Type")
	switch media := described.Value.Content.Get(mediaType); {
	case media == nil:
		return fmt.Errorf("openapi.yaml lacks the type %s", mediaType)
	case mediaType == "application/x-ndjson":
		for line := range strings.SplitSeq(strings.TrimSpace(body), "\n") { // an empty body fails
			if err := validateJSON(media, line); err != nil {
				return err
			}
		}
	case strings.HasSuffix(mediaType, "json"):
		return validateJSON(media, body)
	}
	return nil
}

func validateJSON(media *openapi3.MediaType, text string) error {
	var value any
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		return err
	}
	return media.Schema.Value.VisitJSON(value, openapi3.EnableFormatValidation())
}

// routeLabel returns the label that a path of the document has in the metrics.
func routeLabel(path string) string {
	path, _, _ = strings.Cut(strings.Replace(path, "{time}", "TIME", 1), "/{")
	return path
}

// routes returns the gateway's own routes, such as "GET /kv". The router gives each of them metrics from the start.
func (d *describedGateway) routes(t *testing.T) (routes []string) {
	t.Helper()
	metrics := load.NewClient(t).Do(t.Context(), "GET", d.addr, "/metrics", nil).Text
	series := regexp.MustCompile(`ringkv_http_request_duration_seconds_count\{method="(\w+)",route="(/[^"]*)"\}`)
	for _, m := range series.FindAllStringSubmatch(metrics, -1) {
		if !strings.HasPrefix(strings.TrimPrefix(m[2], "/at/TIME"), "/v1") {
			routes = append(routes, strings.Replace(m[1], "any", "GET", 1)+" "+m[2])
		}
	}
	if len(routes) < d.doc.Paths.Len() {
		t.Fatalf("the metrics name only the routes %v", routes)
	}
	return routes
}

func (d *describedGateway) queryParameters() []string {
	names := map[string]bool{}
	for _, item := range d.doc.Paths.Map() {
		for _, operation := range item.Operations() {
			for _, p := range slices.Concat(item.Parameters, operation.Parameters) {
				if p.Value.In == "query" {
					names[p.Value.Name] = true
				}
			}
		}
	}
	return slices.Sorted(maps.Keys(names))
}
