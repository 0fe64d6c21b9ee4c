package httpapi

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// This file classifies where a request comes from: a local program, a reverse proxy on this
// machine, another machine, or a browser.
//
// A web page can make a browser send requests to any address, including this machine's loopback
// interface, which otherwise only trusted programs reach. Two attacks are refused:
//
//   - Cross-site request forgery (CSRF): a state-changing request from another site. The browser
//     reveals it in Sec-Fetch-Site or Origin.
//   - DNS rebinding: the owner of evil.example points that name to 127.0.0.1, so that the browser
//     treats this program as the page's own origin. The Host header still has the name.

// crossOrigin detects CSRF: https://pkg.go.dev/net/http#CrossOriginProtection.
var crossOrigin http.CrossOriginProtection

// checkOrigin is the middleware that refuses CSRF and DNS rebinding.
func (r *Router) checkOrigin(_ http.ResponseWriter, req *http.Request) error {
	if err := crossOrigin.Check(req); err != nil && !fromOwnPage(req) {
		return Forbidden.WithDetail("a web page of another site sent this request, or a proxy in " +
			"between has changed Host: " + err.Error())
	}
	if !overLoopback(req) || r.isSafeHost(hostOf(req.Host)) {
		return nil
	}
	// A proxy may pass its clients' Host on. If it has marked the request, and authentication is on, the client isn't
	// trusted. A web page could forge the mark, but can't hide that it is a web page.
	if _, direct := DirectSender(req); !direct && r.Access != nil && r.Access.Trust.On() && !r.mayBeRebinding(req) {
		return nil
	}
	return Forbidden.WithDetail("this came over the loopback interface of the server's machine, " +
		"with an unknown Host, which a web page could have made up. On that machine itself, ask for localhost. " +
		"Otherwise add the name to -host-names. A proxy there must also add X-Forwarded-For, or else the server " +
		"needs -trust-loopback=false")
}

// fromOwnPage reports whether the gateway's own web page sent a request. Behind a reverse proxy
// that rewrites Host, Origin alone can't show that, so the page adds a custom header. Browsers
// allow one on a cross-origin request only if the server permits it by CORS, which ringkv never
// does. If the browser sends Sec-Fetch-Site, that takes precedence.
func fromOwnPage(r *http.Request) bool {
	return r.Header.Get("Ringkv-Page") != "" && r.Header.Get("Sec-Fetch-Site") == ""
}

// isSafeHost reports whether a Host is immune to DNS rebinding: an IP address, a name that public
// DNS doesn't resolve (one without a dot, or below .consul), or one of this program's own names.
func (r *Router) isSafeHost(host string) bool {
	if _, err := netip.ParseAddr(host); err == nil || !strings.Contains(host, ".") {
		return true
	}
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	return strings.HasSuffix(host, ".consul") ||
		slices.ContainsFunc(r.Names,
			func(name string) bool { return strings.EqualFold(strings.TrimSuffix(name, "."), host) })
}

// mayBeRebinding reports whether a web page could have sent a request by DNS rebinding. Browsers always send
// Accept-Language: a page can change it, even to the * that Node.js sends, but can't remove it. Few other clients
// send it, and those that don't must stay free to use private DNS names such as ringkv.prod.
func (r *Router) mayBeRebinding(req *http.Request) bool {
	return req.Header["Accept-Language"] != nil && !r.isSafeHost(hostOf(req.Host))
}

// rebindingDoubt tells a client in a trusted network why it isn't trusted.
const rebindingDoubt = "Your network is in -trust, but this has Accept-Language, as from a web page or Node.js, " +
	"and an unknown name in Host: add that name to the server's -host-names, or ask for its address"

// hostOf returns the host in a Host header, which may have a port.
func hostOf(header string) string {
	if host, _, err := net.SplitHostPort(header); err == nil {
		return host
	}
	return strings.Trim(header, "[]")
}

// FromLoopback reports whether a request is local: sent over loopback by a program on this machine,
// and not forwarded by a reverse proxy there, whose client may be anywhere. Headers can be spoofed,
// so they can only take trust away, and never grant it.
func FromLoopback(r *http.Request) bool {
	from, direct := DirectSender(r)
	return direct && from.IsLoopback()
}

// DirectSender returns the source address of a request. direct is false if a reverse proxy may have forwarded it, so
// that the address isn't the client's. The reverse doesn't hold: a proxy that adds no header, as nginx and HAProxy
// by default, looks like a direct sender.
func DirectSender(r *http.Request) (addr netip.Addr, direct bool) {
	for name := range r.Header {
		if name == "Via" || strings.Contains(name, "Forwarded") || strings.HasSuffix(name, "-Ip") {
			return addr, false
		}
	}
	from, err := netip.ParseAddrPort(r.RemoteAddr) // fails for an address that TrustLoopback marked
	// Clients no longer speak HTTP/1.0, but nginx before 1.29.7 does by default.
	return from.Addr().Unmap(), err == nil && r.ProtoAtLeast(1, 1)
}

func overLoopback(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && from.Addr().Unmap().IsLoopback()
}

// isRemote reports whether a connection came from another machine. One from a reverse proxy on this
// machine did not.
func isRemote(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr) // fails for an address that TrustLoopback marked
	return err == nil && !from.Addr().Unmap().IsLoopback()
}

// CommandIP is the source address of kvnode's commands, such as `kvnode leave`. A reverse proxy connects
// from 127.0.0.1, and its clients can't choose another address. On Linux, all of 127.0.0.0/8 is
// loopback.
var CommandIP = net.IPv4(127, 82, 75, 86)

// UntrustedLoopback is what TrustLoopback puts before the RemoteAddr of a request that doesn't count as local.
const UntrustedLoopback = "proxy or "

// TrustLoopback implements -trust-loopback. If trusted is false, it wraps h so that no request
// counts as local, except from CommandIP. That is for a program behind a reverse proxy that adds
// no X-Forwarded-For, such as a TCP proxy.
func TrustLoopback(h http.Handler, trusted bool) http.Handler {
	if trusted {
		return h
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host, _, _ := net.SplitHostPort(r.RemoteAddr)
		if overLoopback(r) && host != CommandIP.String() {
			r = r.WithContext(r.Context()) // a shallow copy, whose RemoteAddr may be changed
			r.RemoteAddr = UntrustedLoopback + r.RemoteAddr
		}
		h.ServeHTTP(w, r)
	})
}

// TypedByHand reports whether a GET comes from a tool such as curl that addresses localhost, and
// not from a browser. It is the CSRF check of /destroy, the only route on which a GET changes
// state.
func TypedByHand(r *http.Request) bool {
	for _, header := range []string{"Sec-Fetch-Site", "Origin", "Referer"} {
		if r.Header.Get(header) != "" {
			return false
		}
	}
	host := hostOf(r.Host)
	ip, err := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || (err == nil && ip.Unmap().IsLoopback())
}
