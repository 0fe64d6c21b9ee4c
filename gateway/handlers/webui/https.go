package webui

import (
	"cmp"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"

	"ringkv/gateway/httpapi"
)

// hostAndPort matches a Host header that is safe in a URL: a name, an IPv4 address or an IPv6 address, and a port.
var hostAndPort = regexp.MustCompile(`^([\w.-]+|\[[0-9a-fA-F:.]+\])(?::(\d{1,5}))?$`)

// redirectToHTTPS sends the browser to the same host and port, which serves HTTPS, too. The redirect is temporary,
// since the gateway's settings may change.
func redirectToHTTPS(w http.ResponseWriter, r *http.Request) error {
	match := hostAndPort.FindStringSubmatch(r.Host)
	if match == nil {
		return httpapi.Forbidden.WithDetail("open this page with https://: over plain HTTP, others can read your token")
	}
	if isProxied(r) { // a redirect would come back over plain HTTP, again and again
		return httpapi.Forbidden.WithDetail("a proxy on another machine has forwarded this request over plain HTTP, " +
			"where others can read your token: have the proxy connect to the gateway with HTTPS")
	}
	// Without a port, HTTPS would go to 443, and not to the port that has led here.
	target := url.URL{Scheme: "https", Host: match[1] + ":" + cmp.Or(match[2], "80"), Path: "/", RawQuery: r.URL.RawQuery}
	w.Header().Set("Location", target.String())
	w.WriteHeader(http.StatusTemporaryRedirect)
	return nil
}

// isProxied reports whether a reverse proxy has forwarded a browser's plain request. One that terminates TLS shows even
// if it adds no header: browsers send Sec-Fetch-Mode only over HTTPS and to localhost.
func isProxied(r *http.Request) bool {
	if _, direct := httpapi.DirectSender(r); !direct {
		return true
	}
	host := (&url.URL{Host: r.Host}).Hostname()
	addr, err := netip.ParseAddr(host)
	isLocalhost := host == "localhost" || (err == nil && addr.IsLoopback()) // as for a container's published port
	return r.Header.Get("Sec-Fetch-Mode") != "" && !isLocalhost
}
