package settings

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"syscall"

	"github.com/hashicorp/consul/api"
)

// A serverName is the serverNetwork of the operating system.
type serverName struct {
	host, port string
	leaderURL  url.URL
	auth       *api.HttpBasicAuth // may be nil
	// transport has one connection to each server that is asked for its leader.
	transport *http.Transport
}

// newServerName takes a configuration that api.NewClient has completed. It returns nil if there is no choice of servers:
// for an IP address, localhost, a Unix socket, and behind an HTTP proxy.
func newServerName(config *api.Config) *serverName {
	leaderURL := url.URL{Scheme: config.Scheme, Host: config.Address, Path: config.PathPrefix + "/v1/status/leader"}
	host := leaderURL.Hostname()
	_, notAnIP := netip.ParseAddr(host)
	isSocket := config.HttpClient.Transport != config.Transport
	if notAnIP == nil || host == "" || strings.EqualFold(host, "localhost") || isSocket {
		return nil
	}
	if proxy, err := config.Transport.Proxy(&http.Request{URL: &leaderURL}); proxy != nil || err != nil {
		return nil
	}
	transport := config.Transport.Clone()
	transport.Proxy = nil // NO_PROXY may have the name, but not its addresses
	transport.MaxConnsPerHost = 1
	transport.TLSClientConfig.ServerName = cmp.Or(transport.TLSClientConfig.ServerName, host)
	defaultPort := map[string]string{"http": "80", "https": "443"}[config.Scheme]
	return &serverName{host: host, port: cmp.Or(leaderURL.Port(), defaultPort), leaderURL: leaderURL,
		auth: config.HttpAuth, transport: transport}
}

func (n *serverName) lookUp(ctx context.Context) ([]netip.Addr, error) {
	addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", n.host)
	for i, addr := range addrs {
		addrs[i] = addr.Unmap()
	}
	return addrs, err
}

var errSkipped = errors.New("this Consul server has no leader")

func (n *serverName) dial(ctx context.Context, skip []netip.Addr) (net.Conn, netip.Addr, error) {
	dialer := newDialer()
	// The dialer calls Control before it connects to an address, and turns to the next address after an error.
	dialer.Control = func(network, address string, conn syscall.RawConn) error {
		if server, err := netip.ParseAddrPort(address); err == nil && slices.Contains(skip, server.Addr()) {
			return errSkipped
		}
		return limitRetransmissions(network, address, conn)
	}
	conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(n.host, n.port))
	if err != nil {
		return nil, netip.Addr{}, err
	}
	return conn, conn.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap(), nil
}

// askForLeader needs no token. A server answers from its own state, without a request to the leader.
func (n *serverName) askForLeader(ctx context.Context, server netip.Addr) leaderState {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, n.leaderURL.String(), nil)
	if err != nil {
		return noAnswer
	}
	req.URL.Host = net.JoinHostPort(server.String(), n.port) // the Host header keeps the name
	if n.auth != nil {
		req.SetBasicAuth(n.auth.Username, n.auth.Password)
	}
	resp, err := n.transport.RoundTrip(req)
	if err != nil {
		return noAnswer
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
	var leader string
	switch {
	case err != nil || resp.StatusCode != http.StatusOK || json.Unmarshal(body, &leader) != nil:
		return noAnswer
	case leader == "":
		return noLeader
	}
	return hasLeader
}
