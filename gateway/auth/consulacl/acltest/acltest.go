// Package acltest helps to test authorization: it has a fake of Consul's ACLs, and a check that
// no route of a program lacks access control. It is not for tests against a real Consul: see
// package consultest.
//
// Start reading at Start and RefusesStrangers.
package acltest

import (
	"context"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var routeForm = regexp.MustCompile(
	`http_request_duration_seconds_count\{method="(\w+)",route="(/[^"]*)"\}`)

// RefusesStrangers sends the program at addr an unauthenticated request for each route that its
// metrics list. All routes but the open ones must refuse it.
func RefusesStrangers(t *testing.T, addr string, open ...string) {
	t.Helper()
	_, metrics := send(t, addr, "GET", "/metrics", "")
	routes := routeForm.FindAllStringSubmatch(metrics, -1)
	if len(routes) < len(open) {
		t.Fatalf("/metrics names %d routes", len(routes))
	}
	for _, m := range routes {
		method, route := strings.Replace(m[1], "any", "PATCH", 1), m[2]
		body, refusal := `{"key":"a"}`, http.StatusForbidden
		if route == "/v1/txn" {
			body = `[{"KV":{"Verb":"set","Key":"a"}}]`
		}
		path := route
		if route == "/apply" || (route == "/mirrors" && method == http.MethodPost) {
			path, body = route+"/", `{"keys":[{"key":"a","value":""}]}`
		}
		status, text := send(t, addr, method, path, body)
		// The route may need a key in its path.
		if status == http.StatusNotFound || status == http.StatusTemporaryRedirect {
			status, text = send(t, addr, method, route+"/a", body)
		}
		isOpen := slices.Contains(open, route)
		if status != refusal && !isOpen && status != http.StatusMethodNotAllowed {
			t.Errorf("%s %s serves an unauthenticated client: %d %s", method, route, status, text)
		}
		if status == refusal && isOpen {
			t.Errorf("%s %s is open, and answers %d %s", method, route, status, text)
		}
	}
}

func send(t *testing.T, addr, method, path, body string) (int, string) {
	t.Helper()
	if path != "/apply/" && path != "/mirrors/" { // these refuse unknown parameters
		path += "?key=a" // some routes take the key from the query
	}
	req, err := http.NewRequestWithContext(context.Background(), method, "http://"+addr+path,
		strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		t.Fatalf("%s %s: %v", method, path, err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatalf("%s %s: %v", method, path, err)
	}
	return resp.StatusCode, string(text)
}
