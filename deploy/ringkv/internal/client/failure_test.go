package client

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"testing"

	"ringkv/hashring/base/keyname"
)

// A cannedResponse is the response to every request.
type cannedResponse struct {
	status int
	header http.Header
	body   string
}

func (c cannedResponse) RoundTrip(r *http.Request) (*http.Response, error) {
	header := http.Header{"Content-Type": {"text/plain"}}
	maps.Copy(header, c.header)
	return &http.Response{StatusCode: c.status, Request: r, Header: header, Body: io.NopCloser(strings.NewReader(c.body))}, nil
}

func (c cannedResponse) failure(t *testing.T, client *Client, path string) *Failure {
	t.Helper()
	client.HTTP.Transport = c
	_, err := client.Fetch(t.Context(), Request{Path: path})
	f, ok := errors.AsType[*Failure](err)
	if !ok {
		t.Fatalf("%+v gives %v, want a Failure", c, err)
	}
	return f
}

func TestTheWordsOfAnErrorDecideNoRetry(t *testing.T) {
	for _, tt := range []struct {
		name                string
		status              int
		outcome, retryable  string
		transient, noEffect bool
	}{
		{"overloaded", 500, "none", "true", true, true},
		{"outcome_unknown", 500, "unknown", "true", true, false},
		{"folder_stopped", 500, "none", "false", false, true},
		{"Consul's own", 500, "", "", false, false},
	} {
		for _, words := range []string{"other words", "send less (overloaded)", "it is full (folder_stopped)"} {
			c, err := New(silent, "gw", "")
			if err != nil {
				t.Fatal(err)
			}
			header := http.Header{outcomeHeader: {tt.outcome}, retryableHeader: {tt.retryable}}
			f := cannedResponse{tt.status, header, words}.failure(t, c, ConsulKV+"k")
			if f.Transient != tt.transient || f.NoEffect != tt.noEffect {
				t.Errorf("%s as %q: Transient is %t, and NoEffect %t", tt.name, words, f.Transient, f.NoEffect)
			}
		}
	}
}

func TestErrorsOfASourceNameItsSettings(t *testing.T) {
	const forbidden = `{"error":"forbidden","outcome":"none","detail":%q,"needs":%q}`
	for want, response := range map[string]cannedResponse{
		"name a gateway with -from": {status: 404},
		"Set RINGKV_FROM_TOKEN to":  {status: 403, body: "Permission denied"},
		// The name of a key is no setting.
		"key:read on CONSUL_HTTP_X":       {status: 403, body: fmt.Sprintf(forbidden, "lacks key:read on CONSUL_HTTP_X", "")},
		"token with key:read on this key": {status: 403, body: fmt.Sprintf(forbidden, "any words", "key:read on this key")},
	} {
		c, err := NewSource(silent, "gw")
		if err != nil {
			t.Fatal(err)
		}
		if got := response.failure(t, c, ConsulKV+"k").Detail; !strings.Contains(got, want) {
			t.Errorf("%+v gives %q, want %q in it", response, got, want)
		}
	}
	for address, want := range map[string]string{
		"ftp://CONSUL_A": `-from: "ftp://CONSUL_A" is no address`,
		"u:%@gw:1":       "or set RINGKV_FROM_AUTH",
		"https://gw":     "set both RINGKV_FROM_CLIENT_CERT and RINGKV_FROM_CLIENT_KEY",
	} {
		t.Setenv("RINGKV_FROM_CLIENT_CERT", "cert.pem")
		if _, err := NewSource(silent, address); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("NewSource(%q) = %v, want %q in it", address, err, want)
		}
	}
}

func TestWarningsAreMutedByNameAndNotByWords(t *testing.T) {
	for name, wantPrinted := range map[string]int{keyname.WarningOfName: 0, "other": 2, "": 2} {
		w := warnings{noNames: true}
		for _, words := range []string{"other words", "a leading slash"} {
			w.print(silent, &http.Response{Header: http.Header{keyname.WarningHeader: {words}, keyname.WarningNameHeader: {name}}})
		}
		if len(w.printed) != wantPrinted {
			t.Errorf("of two warnings named %q, it prints %q", name, w.printed)
		}
	}
}
