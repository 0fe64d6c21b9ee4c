package settings

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"slices"

	"ringkv/hashring/base/machine"
)

// Advertise returns the host:port at which others reach a program that was told to listen at
// listen, and is bound to port. It takes the first of these:
//   - given, the value of -advertise
//   - the host in listen, unless that is a wildcard address
//   - agent, the Consul agent's advertised address, if the agent runs on this host
//   - the host's own address
func Advertise(given, listen, port, agent string) (string, error) {
	if given != "" {
		return given, nil
	}
	host, _, err := net.SplitHostPort(listen)
	if err != nil {
		return "", err
	}
	if ip := net.ParseIP(host); host != "" && (ip == nil || !ip.IsUnspecified()) {
		return net.JoinHostPort(host, port), nil
	}
	up, err := machine.UpAddresses()
	if err != nil {
		return "", fmt.Errorf("find this host's address: %w; give it with -advertise", err)
	}
	var own []string
	for _, a := range up {
		own = append(own, a.IP.String())
	}
	if host = agent; !slices.Contains(own, host) {
		host = hostIP(defaultRouteSource(), own)
	}
	return net.JoinHostPort(host, port), nil
}

// ownAddresses includes the interfaces that are down, since a node may start before its network.
func ownAddresses() ([]string, error) {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("find this host's address: %w; give it with -advertise", err)
	}
	var own []string
	for _, a := range addrs {
		if n, ok := a.(*net.IPNet); ok {
			own = append(own, n.IP.String())
		}
	}
	return own, nil
}

// hostIP returns routed, the source address of the default route, which may be empty. If that is missing or link-local,
// it prefers the first global unicast address in own: an IPv6 pod on EKS has an IPv4 default route from a link-local
// address, at which no other pod reaches it. Loopback is the last resort.
func hostIP(routed string, own []string) string {
	if routed != "" && !net.ParseIP(routed).IsLinkLocalUnicast() {
		return routed
	}
	for _, host := range own {
		if net.ParseIP(host).IsGlobalUnicast() {
			return host
		}
	}
	return cmp.Or(routed, "127.0.0.1")
}

// defaultRouteSource returns the source address of the IPv4 default route, or "" if there is no such route.
func defaultRouteSource() string {
	// Connecting a UDP socket sends nothing; it only makes the kernel choose a source address.
	// 192.0.2.1 is reserved for documentation (RFC 5737).
	conn, err := net.Dial("udp4", "192.0.2.1:9")
	if err != nil {
		return ""
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).IP.String()
}

// Names returns the host names under which clients may address a program: this machine's name, and
// the host of the advertised address.
func Names(advertise string) []string {
	var names []string
	if name, err := os.Hostname(); err == nil { // otherwise clients use another name, or an IP
		names = append(names, name)
	}
	if host, _, err := net.SplitHostPort(advertise); err == nil {
		names = append(names, host)
	}
	return names
}

// InList returns the entry of -nodes that refers to this node: given, the value of -advertise, or
// else the only entry with one of this host's addresses and with port. If there is no such entry,
// the error is a UsageError.
func InList(list []string, given, port string) (string, error) {
	if given != "" {
		if slices.Contains(list, given) {
			return given, nil
		}
		return "", &UsageError{fmt.Sprintf("-advertise %s is none of -nodes: "+
			"name this node there in the same way", given)}
	}
	own, err := ownAddresses()
	if err != nil {
		return "", err
	}
	var mine []string
	for _, entry := range list {
		host, p, err := net.SplitHostPort(entry)
		if err == nil && p == port && isOwn(host, own) {
			mine = append(mine, entry)
		}
	}
	if len(mine) != 1 {
		return "", &UsageError{fmt.Sprintf("-nodes names this node %d times (port %s on this "+
			"host): want once, or say which with -advertise", len(mine), port)}
	}
	return mine[0], nil
}

func isOwn(host string, own []string) bool {
	ips, err := net.LookupIP(host)
	return err == nil && slices.ContainsFunc(ips, func(ip net.IP) bool {
		return ip.IsLoopback() || slices.Contains(own, ip.String())
	})
}
