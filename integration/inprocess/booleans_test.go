package inprocess_test

import (
	"bytes"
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

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// sampleRequests has the path and query of a valid request, for the operations whose path alone isn't one.
var sampleRequests = map[string]string{
	"watch":        "/watch/app/?heartbeat=1m",
	"getLog":       "/log/app/?since={time}",
	"undo":         "/undo/app/?to={time}",
	"moveFolder":   "/folders?folder=old/&to=consul",
	"finishFolder": "/folders/finish?folder=old/",
	"getReaders":   "/readers?key=app/a",
	"export":       "/export?prefix=app/",
	"exportAt":     "/at/{time}/export?prefix=app/",
}

// For each boolean parameter of openapi.yaml, false is the same as leaving it out, true is the same as no value, and
// anything else is refused.
func TestBooleanParameters(t *testing.T) {
	tier.CI(t)
	doc, err := openapi3.NewLoader().LoadFromFile("../../gateway/handlers/openapi/openapi.yaml")
	if err != nil {
		t.Fatal(err)
	}
	options := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-from-consul=old/"}}
	inprocess.Test(t, options, func(t *testing.T, c *inprocess.Cluster) {
		time.Sleep(time.Minute) // until the history covers new writes
		session, _, err := c.ConsulClient(t, c.Address(t, "g1")).Session().CreateNoChecks(nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		r := c.Client.Do(t.Context(), "PUT", c.Address(t, "g1"), "/v1/kv/app/a?acquire="+session, new("1"))
		if r.Status != 200 {
			t.Fatal(r)
		}
		time.Sleep(10 * time.Second)
		fill := strings.NewReplacer("{key}", "app/a", "{folder}", "app/", "{name}", "app/",
			"{time}", fmt.Sprint(time.Now().Unix()-5))
		checked := 0
		for path, item := range doc.Paths.Map() {
			programs := []string{"g1"}
			if slices.Contains([]string{"kv", "list", "export", "import"}, strings.Split(path, "/")[1]) {
				programs = append(programs, "n1")
			}
			for method, operation := range item.Operations() {
				target, ok := sampleRequests[operation.OperationID]
				if !ok {
					target = path + "?"
				}
				for _, p := range slices.Concat(item.Parameters, operation.Parameters) {
					if !p.Value.Schema.Value.Type.Is("boolean") {
						continue
					}
					checked++
					for _, program := range programs {
						checkBoolean(t, c, method, "http://"+c.Address(t, program)+fill.Replace(target), p.Value.Name)
					}
				}
			}
		}
		if checked < 30 {
			t.Errorf("found only %d boolean parameters", checked)
		}
	})
}

func checkBoolean(t *testing.T, c *inprocess.Cluster, method, url, name string) {
	t.Helper()
	send := func(query string) string {
		return responseShape(t, c, method, url+strings.ReplaceAll(query, "NAME", name))
	}
	for plain, spellings := range map[string][]string{
		"":      {"&NAME=false", "&NAME=0", "&NAME=False"},
		"&NAME": {"&NAME=true", "&NAME=1", "&NAME="},
	} {
		want := send(plain)
		for _, query := range spellings {
			if got := send(query); got != want {
				t.Errorf("%s %s, parameter %s: %q gets\n%s\nbut %q gets\n%s",
					method, url, name, query, got, plain, want)
			}
		}
	}
	for _, query := range []string{"&NAME=maybe", "&NAME=false&NAME"} {
		got := send(query)
		if !strings.HasPrefix(got, "Bad Request") || (method != "HEAD" && !strings.Contains(got, name+" is ")) {
			t.Errorf("%s %s, parameter %s: %q gets\n%s", method, url, name, query, got)
		}
	}
}

// responseShape returns the status of a response, the names of its headers, and the first second of its body, without
// the numbers that differ between two requests.
func responseShape(t *testing.T, c *inprocess.Cluster, method, url string) string {
	t.Helper()
	body := ""
	if strings.Contains(url, "/import") {
		body = `{"key":"app/a","value":"another value"}`
	} else if method == "POST" {
		body = `{"keys":[{"key":"app/missing"}]}`
	}
	r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	client := http.Client{Timeout: time.Second,
		Transport: &http.Transport{DialContext: c.DialContext, DisableKeepAlives: true}}
	resp, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if r.URL.Path == "/top" { // it reports these very requests
		text, _, _ = bytes.Cut(text, []byte(`"requests_per_second"`))
	}
	return fmt.Sprintln(http.StatusText(resp.StatusCode), slices.Sorted(maps.Keys(resp.Header)), "ended:", err == nil,
		numbers.ReplaceAllString(string(text), "N"))
}

var numbers = regexp.MustCompile(`[0-9][-0-9a-f.]*`)
