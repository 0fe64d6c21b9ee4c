package webui

import (
	"cmp"
	"crypto/tls"
	"net/http/httptest"
	"strings"
	"testing"

	"ringkv/gateway/auth/consulacl/acltest"
)

func TestPageIsNotServedWhereTokensWouldBePlain(t *testing.T) {
	const secure, marked = "Sec-Fetch-Mode: navigate", "X-Forwarded-For: 10.9.9.9"
	for name, tt := range map[string]struct {
		trust, from, host, header string
		overTLS, noCertificate    bool
		code                      int
		location                  string
	}{
		"remote":                  {code: 307, location: "https://machine-2:8001/?key=a%2Fb"},
		"IPv6":                    {host: "[fd00::2]:8001", code: 307, location: "https://[fd00::2]:8001/?key=a%2Fb"},
		"port 80":                 {host: "kv.example", code: 307, location: "https://kv.example:80/?key=a%2Fb"},
		"published port":          {host: "localhost:1", header: secure, code: 307, location: "https://localhost:1/?key=a%2Fb"},
		"network that ACLs end":   {trust: "auto,10.0.0.0/8", code: 307, location: "https://machine-2:8001/?key=a%2Fb"},
		"HTTPS":                   {overTLS: true, code: 200},
		"no certificate":          {noCertificate: true, code: 200},
		"no authentication":       {trust: "any", code: 200},
		"trusted network":         {trust: "10.0.0.0/8", code: 200},
		"loopback":                {from: "127.0.0.1:1", code: 200},
		"local proxy":             {from: "127.0.0.1:1", header: marked, code: 200},
		"proxy with HTTPS":        {header: marked, overTLS: true, code: 200},
		"proxy, no certificate":   {header: marked, noCertificate: true, code: 200},
		"plain proxy":             {header: marked, code: 403},
		"plain proxy, no headers": {header: secure, code: 403},
		"user in Host":            {host: "a@b.example", code: 403},
		"path in Host":            {host: "b.example/x", code: 403},
		"bad port":                {host: "b.example:x", code: 403},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRouter(t, Options{})
			r.Access = acltest.Start(t, cmp.Or(tt.trust, "auto"), acltest.NewConsul(nil))
			r.HTTPS = !tt.noCertificate
			req := httptest.NewRequest("GET", "/?key=a%2Fb", nil)
			req.RemoteAddr, req.Host = cmp.Or(tt.from, "10.0.0.7:1"), cmp.Or(tt.host, "machine-2:8001")
			req.Header.Set("Accept", "text/html")
			if name, value, ok := strings.Cut(tt.header, ": "); ok {
				req.Header.Set(name, value)
			}
			if tt.overTLS {
				req.TLS = new(tls.ConnectionState)
			}
			w := httptest.NewRecorder()
			r.ServeHTTP(w, req)
			if got := w.Header().Get("Location"); w.Code != tt.code || got != tt.location {
				t.Errorf("%d to %q, want %d to %q", w.Code, got, tt.code, tt.location)
			}
			_, err := r.Client(req)
			if rejected := err != nil && strings.Contains(err.Error(), "ask with https"); rejected == (w.Code == 200) {
				t.Errorf("the page has status %d, but a request for a key gets the error %v", w.Code, err)
			}
		})
	}
}
