package httpapi

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// A web page can make the browser that shows it send requests to any address, such as this
// machine's loopback, which only trusted programs reach otherwise. Two kinds of requests give such
// a page away:
//
//   - One that changes something and comes from another site. The browser names that site in
//     Sec-Fetch-Site or Origin.
//   - One to this machine by a name of the page's own. The owner of evil.example can have that name
//     point to 127.0.0.1. Then the browser takes this program for a part of the page ("DNS
//     rebinding"). Host still has the name.

// crossOrigin is the first kind: https://pkg.go.dev/net/http#CrossOriginProtection.
var crossOrigin http.CrossOriginProtection

// notFromPages refuses requests that a web page may have sent.
func (r *Router) notFromPages(_ http.ResponseWriter, req *http.Request) error {
	if err := crossOrigin.Check(req); err != nil && !fromOwnPage(req) {
		return newProblem(Forbidden, "a web page of another site sent this request, or a proxy in "+
			"between has changed Host: "+err.Error())
	}
	if overLoopback(req) && !r.knows(hostOf(req.Host)) {
		return newProblem(Forbidden, "this came over the loopback interface of the server's machine, "+
			"with an unknown Host, which a web page could have made up. If a proxy there handed it "+
			"on, start the server with -trust-loopback=false. On that machine itself, ask for localhost")
	}
	return nil
}

// fromOwnPage reports whether the gateway's own page sent a request. Behind a proxy that changes Host,
// Origin alone doesn't say so. Browsers let no page add a header to requests for another site, unless
// that site allows it, and none of ours does. Where the browser names the site, that counts.
func fromOwnPage(r *http.Request) bool {
	return r.Header.Get("Ringkv-Page") != "" && r.Header.Get("Sec-Fetch-Site") == ""
}

// knows reports whether nobody else can have a name point here: it is an address, a name that no
// public server resolves, or this program's own.
func (r *Router) knows(host string) bool {
	if _, err := netip.ParseAddr(host); err == nil || !strings.Contains(host, ".") {
		return true
	}
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	return strings.HasSuffix(host, ".consul") ||
		slices.ContainsFunc(r.Names,
			func(name string) bool { return strings.EqualFold(name, host) })
}

// mayBeBrowser reports whether a request could come from a browser. Those always send
// Accept-Language. A page can change it, but can't leave it out. Few other programs have it, and in
// private networks these use names that only their own servers resolve, such as ringkv.prod.
func mayBeBrowser(r *http.Request) bool { return r.Header["Accept-Language"] != nil }

// hostOf returns the host in a Host header, which may have a port.
func hostOf(header string) string {
	if host, _, err := net.SplitHostPort(header); err == nil {
		return host
	}
	return strings.Trim(header, "[]")
}

// FromLoopback reports whether a program on this machine sent a request. If a proxy on this machine
// handed it on, the client may be anywhere. Headers can only take trust away, and never give it.
func FromLoopback(r *http.Request) bool {
	for name := range r.Header {
		if name == "Via" || strings.Contains(name, "Forwarded") || strings.HasSuffix(name, "-Ip") {
			return false
		}
	}
	// nginx adds no header by itself, but speaks HTTP/1.0. Clients have given that up.
	return overLoopback(r) && r.ProtoAtLeast(1, 1)
}

func overLoopback(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && from.Addr().Unmap().IsLoopback()
}

// isOutside reports whether a request came from another machine, and from no proxy on this one.
func isOutside(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr) // see TrustLoopback
	return err == nil && !from.Addr().Unmap().IsLoopback()
}

// CommandIP is the address from which `kvnode leave` asks. Proxies connect from 127.0.0.1, and
// their clients can't choose another address. Linux has all of 127.0.0.0/8 on each machine.
var CommandIP = net.IPv4(127, 82, 75, 86)

// TrustLoopback returns h. If trusted is false, no request to it counts as one from this machine,
// except from CommandIP. That is for a program behind a proxy that can't be recognized, such as one
// for plain TCP.
func TrustLoopback(h http.Handler, trusted bool) http.Handler {
	if trusted {
		return h
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host, _, _ := net.SplitHostPort(r.RemoteAddr)
		if overLoopback(r) && host != CommandIP.String() {
			r = r.WithContext(r.Context()) // a copy
			r.RemoteAddr = "proxy or " + r.RemoteAddr
		}
		h.ServeHTTP(w, r)
	})
}

// TypedByHand reports whether a GET comes from a tool such as curl on this machine, and not from a
// browser. It is for the one route that changes something by GET.
func TypedByHand(r *http.Request) bool {
	for _, header := range []string{"Sec-Fetch-Site", "Origin", "Referer"} {
		if r.Header.Get(header) != "" {
			return false
		}
	}
	host := hostOf(r.Host)
	ip, err := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || err == nil && ip.Unmap().IsLoopback()
}
