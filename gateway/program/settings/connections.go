package settings

import (
	"net"
	"net/http"
	"time"
)

// This file closes connections to a Consul agent whose machine has failed, and so sends no reset. A request's timeout
// doesn't do that with HTTP/2, and blocking queries wait for minutes.

const (
	quietTime = 4 * time.Second // a connection is probed after this silence, and closed after twice as much
	// dialTimeout is shared by the addresses of a name, which may include those of dead servers.
	dialTimeout = 6 * time.Second
)

// detectDeadConnections sets the probes of TCP, and those of HTTP/2, which also pass a load balancer.
func detectDeadConnections(t *http.Transport) {
	t.DialContext = newDialer().DialContext
	t.HTTP2 = &http.HTTP2Config{SendPingTimeout: quietTime, PingTimeout: quietTime}
}

func newDialer() *net.Dialer {
	return &net.Dialer{Timeout: dialTimeout, Control: limitRetransmissions,
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: quietTime, Interval: quietTime / 4, Count: 4}}
}
