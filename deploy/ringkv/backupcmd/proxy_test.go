package backupcmd

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/changecmd"
	"ringkv/deploy/ringkv/internal/clitest"
)

// A proxy's own error is named as that. A write behind it is never repeated, and has failed for certain only after 413.
func TestErrorsOfAProxy(t *testing.T) {
	for status, says := range map[int]string{502: "can't reach a gateway", 503: "can't reach a gateway",
		504: "proxy_read_timeout", 413: "client_max_body_size"} {
		writes := 0
		_, _, err := clitest.Play(t, changecmd.Put, []string{"a", "1"}, func(r *http.Request, _ string) (int, io.Reader) {
			if r.Method == http.MethodHead {
				return http.StatusOK, strings.NewReader("")
			}
			if r.Method != http.MethodGet {
				writes++
			}
			return status, clitest.HTMLPage{Reader: strings.NewReader("<html>")}
		})
		if err == nil || writes != 1 || !strings.Contains(err.Error(), "the proxy at gw:8001") ||
			!strings.Contains(err.Error(), says) || strings.Contains(err.Error(), "outcome is unknown") == (status == 413) {
			t.Errorf("after %d: %d writes, %v", status, writes, err)
		}
	}
}

func TestExportOutlastsARestartBehindAProxy(t *testing.T) {
	requests := 0
	out, _, err := clitest.Play(t, Export, nil, func(r *http.Request, _ string) (int, io.Reader) {
		if r.URL.Path != "/export" {
			return http.StatusNotFound, strings.NewReader("")
		}
		switch requests++; requests {
		case 1:
			return http.StatusOK, clitest.BreakOff(clitest.ExportLine(1))
		case 2:
			return http.StatusBadGateway, clitest.HTMLPage{Reader: strings.NewReader("<html>")}
		}
		return http.StatusOK, strings.NewReader(clitest.ExportLine(2))
	})
	if err != nil || out != clitest.ExportLine(1)+clitest.ExportLine(2) {
		t.Errorf("got %q, %v, want both keys", out, err)
	}
}

func TestAProxyWithHTTP10DropsTheEndMarker(t *testing.T) {
	_, _, err := clitest.Play(t, Export, nil, func(*http.Request, string) (int, io.Reader) {
		return http.StatusHTTPVersionNotSupported, strings.NewReader(`{"error":"not_supported","detail":"speak HTTP/1.1"}`)
	})
	for _, want := range []string{"drops the header", "proxy_http_version 1.1", "X-Forwarded-For", "-trust-loopback=false"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q in it", err, want)
		}
	}
}
