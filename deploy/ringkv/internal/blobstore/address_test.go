package blobstore

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// Whatever host a request names, its connection leads to the test's own server.
func TestTheAddressOfABucket(t *testing.T) {
	requests := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Host == "cos.test" {
			w.WriteHeader(http.StatusForbidden)
			io.WriteString(w, "<Error><Code>PathStyleDomainForbidden</Code></Error>")
			return
		}
		requests <- r.Host + r.URL.Path
		w.WriteHeader(http.StatusNoContent)
	}))
	defer server.Close()
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
	}

	const regional, dualStack = "s3.eu-west-1.amazonaws.com", "s3.dualstack.eu-west-1.amazonaws.com"
	for _, tt := range []struct{ endpoint, variable, want string }{
		{"s3.amazonaws.com", "", "backups." + regional + "/a"},
		{regional, "", "backups." + regional + "/a"},
		{regional, "AWS_USE_DUALSTACK_ENDPOINT=false", "backups." + regional + "/a"},
		{regional, "AWS_USE_DUALSTACK_ENDPOINT=True", "backups." + dualStack + "/a"},
		{dualStack, "", "backups." + dualStack + "/a"},
		{regional, styleVariable + "=path", regional + "/backups/a"},
		{"store.test", "AWS_USE_DUALSTACK_ENDPOINT=true", "store.test/backups/a"},
		{"cos.test", "", "set " + styleVariable + "=virtual"},
		{"cos.test", styleVariable + "=virtual", "backups.cos.test/a"},
		{"cos.test", styleVariable + "=dns", styleVariable + ": want virtual, path or auto"},
	} {
		setAWS(t, "http://"+tt.endpoint)
		t.Setenv("AWS_REGION", "eu-west-1")
		if name, value, ok := strings.Cut(tt.variable, "="); ok {
			t.Setenv(name, value)
		}
		p, err := openBucket(silent, "backups", false, dial)
		if err == nil {
			err = p.Remove(t.Context(), "a")
		}
		got := fmt.Sprint(err)
		if err == nil {
			got = <-requests
		}
		if got != tt.want && (err == nil || !strings.HasSuffix(got, tt.want)) {
			t.Errorf("%s with %q: %s, want %s", tt.endpoint, tt.variable, got, tt.want)
		}
	}
}
